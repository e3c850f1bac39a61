//! Finds the bounds, patterns and formats that the receiver's schema demands of a value, and the sender's schema does not
//! guarantee.

use super::change::Difference;
use super::variant::Variant;
use crate::invalid::Fault;
use crate::tree::Json;

/// Compares the constraints that apply to values of the type `kind`.
pub(super) fn compare(kind: &str, sent: &Variant<'_>, expected: &Variant<'_>) -> Vec<Difference> {
    let keywords: &[&'static str] = match kind {
        "integer" | "number" => &["minimum", "maximum", "multipleOf", "format"],
        "string" => &["minLength", "maxLength", "pattern", "format"],
        "array" => &["minItems", "maxItems", "uniqueItems"],
        "object" => &["minProperties", "maxProperties"],
        _ => &[],
    };
    let compare = |keyword: &&'static str| {
        if keyword.starts_with("min") || keyword.starts_with("max") {
            compare_bound(kind, keyword, sent, expected)
        } else {
            compare_other(keyword, sent, expected)
        }
    };
    let rules = expected.rules.difference(&sent.rules).map(|(keyword, _)| Difference::Rule(keyword));
    keywords.iter().filter_map(compare).chain(rules).collect()
}

/// An upper or lower limit.
struct Bound {
    /// The nearest value that is permitted, negated for an upper limit, so that more is stricter.
    strictness: f64,
    text: String,
}

fn compare_bound(
    kind: &str,
    keyword: &'static str,
    sent: &Variant<'_>,
    expected: &Variant<'_>,
) -> Option<Difference> {
    let expected = strictest(kind, keyword, expected)?;
    let own = strictest(kind, keyword, sent);
    let is_lower_count = keyword.starts_with("min") && keyword != "minimum";
    let unlimited = if is_lower_count { 0.0 } else { f64::NEG_INFINITY };
    let is_weaker = own.as_ref().map_or(unlimited, |own| own.strictness) < expected.strictness;
    let is_beyond = |(text, own): (&String, &&str)| {
        *own == kind && measure(text).is_none_or(|size| size * sign(keyword) < expected.strictness)
    };
    let is_broken = is_weaker && sent.values.as_ref().is_none_or(|values| values.iter().any(is_beyond));
    is_broken.then(|| Difference::Constraint { sent: own.map(|own| own.text), expected: expected.text })
}

fn strictest(kind: &str, keyword: &'static str, variant: &Variant<'_>) -> Option<Bound> {
    let exclusive = match keyword {
        "minimum" => Some("exclusiveMinimum"),
        "maximum" => Some("exclusiveMaximum"),
        _ => None,
    };
    let bound = |name: &str, limit: &Json| {
        let limit = limit.as_f64()?;
        let signed = limit * sign(keyword);
        let nearest = if name == keyword { signed } else { signed.next_up() };
        let strictness = if kind == "integer" { nearest.ceil() } else { nearest };
        Some(Bound { strictness, text: Fault::excerpt(&format!("{name}: {limit}")) })
    };
    let bounds = variant.schemas.iter().flat_map(|schema| match exclusive {
        // In 3.0 it is a flag.
        Some(name) if schema[name].is_true() => [bound(name, &schema[keyword]), None],
        Some(name) => [bound(keyword, &schema[keyword]), bound(name, &schema[name])],
        None => [bound(keyword, &schema[keyword]), None],
    });
    bounds.flatten().max_by(|one, other| one.strictness.total_cmp(&other.strictness))
}

fn sign(keyword: &str) -> f64 {
    if keyword.starts_with("min") { 1.0 } else { -1.0 }
}

/// Returns the number that a JSON text is, or the length of its string.
fn measure(text: &str) -> Option<f64> {
    match serde_json::from_str::<Json>(text).ok()? {
        Json::String(text) => Some(text.chars().count() as f64),
        other => other.as_f64(),
    }
}

fn compare_other(keyword: &'static str, sent: &Variant<'_>, expected: &Variant<'_>) -> Option<Difference> {
    let text = |value: &Json| match (keyword, value) {
        // These constrain nothing.
        ("format", Json::String(name)) if &**name == "password" => None,
        ("pattern", Json::String(pattern)) if matches!(&**pattern, "" | ".*") => None,
        ("format" | "pattern", Json::String(text)) => Some(Fault::excerpt(&format!("{keyword}: {text}"))),
        (_, Json::Number(_) | Json::Bool(true)) => Some(format!("{keyword}: {value}")),
        _ => None,
    };
    expected.keyword(keyword).find_map(|value| {
        let expected = text(value)?;
        let is_kept = sent.keyword(keyword).any(|own| implies(own, value));
        (!is_kept).then(|| Difference::Constraint { sent: sent.keyword(keyword).find_map(text), expected })
    })
}

fn implies(sent: &Json, expected: &Json) -> bool {
    if let Some((sent, expected)) = sent.as_f64().zip(expected.as_f64()) {
        let factor = sent / expected;
        return factor.is_nan() || (factor - factor.round()).abs() <= factor.abs() * ROUNDING_ERROR_MAX;
    }
    sent == expected || sent.as_str().zip(expected.as_str()).is_some_and(|pair| WIDER_FORMATS.contains(&pair))
}

/// The second of each pair includes the first.
const WIDER_FORMATS: [(&str, &str); 4] =
    [("int32", "int64"), ("int32", "double"), ("float", "double"), ("uri", "uri-reference")];
const ROUNDING_ERROR_MAX: f64 = 1e-12;
