//! The type of a scalar without quotes, by the core schema of YAML 1.2, in which `no` and dates are strings.

use graticule_node_openapi::Json;
use serde_json::Number;

pub(super) fn plain(text: &str) -> Json {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Json::Null,
        "true" | "True" | "TRUE" => Json::Bool(true),
        "false" | "False" | "FALSE" => Json::Bool(false),
        _ => number(text).map_or_else(|| Json::String(text.into()), Json::Number),
    }
}

fn number(text: &str) -> Option<Number> {
    for (prefix, radix) in [("0x", 16), ("0o", 8)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return u64::from_str_radix(digits, radix).ok().map(Number::from);
        }
    }
    // A leading zero marks a code, such as `007`, whose digits matter.
    if let [b'0', b'0'..=b'9', ..] = text.as_bytes() {
        return None;
    }
    let integer = text.parse::<i64>().map(Number::from).or_else(|_| text.parse::<u64>().map(Number::from));
    // JSON has no infinity and no NaN, so these stay strings.
    integer.ok().or_else(|| Number::from_f64(text.parse().ok()?))
}
