//! Rules for fields accept exactly JSON, write JSON, and have the effect that they have on parsed JSON.
#![cfg_attr(not(test), no_main)]

use graticule_node_fields::testing::{OPTIONS, apply, rule};
use graticule_node_fields::{EditError, Options, RULES_MAX, edit};
use serde_json::Value;
use serde_json::value::RawValue;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The input has one rule in each line, an empty line, and the body.
pub(crate) fn fuzz(input: &[u8]) {
    let Some(end) = input.windows(2).position(|pair| pair == b"\n\n") else { return };
    let (lines, body) = (String::from_utf8_lossy(&input[..end]), &input[end + 2..]);
    let rules: Vec<_> = lines.lines().filter_map(rule).take(RULES_MAX).collect();
    let strict = edit(body, &rules, Options { refuses_similar_names: true, ..OPTIONS });
    let output = match edit(body, &rules, OPTIONS) {
        Ok(output) => output,
        Err(error) => return assert!(error != EditError::Syntax || !is_json(body)),
    };
    assert!(is_json(body) && is_json(&output));
    assert!(strict == Err(EditError::SimilarName) || strict == Ok(output));
    assert_eq!(edit(body, &rules, Options { skipped: u64::MAX, ..OPTIONS }).as_deref(), Ok(body));

    // Parsing merges duplicates, and may change the digits of fractions that a mask counts.
    let Ok(mut value) = serde_json::from_slice::<Value>(body) else { return };
    let mut set_values =
        lines.lines().filter_map(|line| serde_json::from_str(line.splitn(3, ' ').nth(2)?).ok());
    if has_fraction(&value) || set_values.any(|value: Value| has_fraction(&value)) {
        return;
    }
    let output = edit(value.to_string().as_bytes(), &rules, OPTIONS);
    if let Ok(Ok(edited)) = output.map(|output| serde_json::from_slice::<Value>(&output)) {
        for rule in &rules {
            apply(rule, &mut value);
        }
        assert_eq!(edited, value);
    }
}

fn is_json(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| {
        serde_json::from_str::<&RawValue>(text.strip_prefix('\u{feff}').unwrap_or(text)).is_ok()
    })
}

fn has_fraction(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_fraction),
        Value::Object(members) => members.values().any(has_fraction),
        _ => value.is_f64(),
    }
}
