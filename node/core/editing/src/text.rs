//! Converts documents between JSON and TOML. Every string and key is escaped, so no text of a caller becomes syntax.
//!
//! The layout is a stored format, which the serializer of `toml` does not produce: `graticule apply` writes an exported
//! file again to find out whether it was edited, also if an earlier release has exported it.

use graticule_node_reader::source::{MANAGED_MARK, is_managed};
use serde_json::Value;

use crate::json::Object;

/// Returns a text without the line that marks it as managed by the tenant API.
pub fn unmanaged(text: &str) -> &str {
    if is_managed(text.as_bytes()) { text.split_once('\n').map_or("", |(_, rest)| rest) } else { text }
}

/// Returns the text of a managed document. `document` contains neither `id` nor `version`, and no `null`.
pub fn to_toml(id: &str, version: u64, document: &Object) -> String {
    let mut text = format!("{MANAGED_MARK}; `graticule apply` leaves it alone.\nversion = {version}\nid = ");
    write_string(&mut text, id);
    text.push('\n');
    write_table(&mut text, "", 0, document);
    text
}

/// Returns the keys of a document, without `id` and `version`. Dates become strings.
pub fn from_toml(text: &str) -> Result<Object, String> {
    // A stored document may begin with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| error.message().to_owned())?;
    let members = table.into_iter().filter(|(key, _)| key != "id" && key != "version");
    Ok(members.map(|(key, value)| (key, to_json(value))).collect())
}

fn to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(value) => value.into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.into_iter().map(to_json).collect(),
        toml::Value::Table(table) => {
            Value::Object(table.into_iter().map(|(key, value)| (key, to_json(value))).collect())
        }
    }
}

/// Writes the plain values of a table, and then its tables under headers that begin with `prefix`.
fn write_table(text: &mut String, prefix: &str, depth: usize, table: &Object) {
    for (key, value) in table.iter().filter(|(_, value)| !has_header(value, depth)) {
        write_key(text, key);
        text.push_str(" = ");
        match value {
            // One item a line keeps the differences between texts short.
            Value::Array(items) if items.iter().any(Value::is_object) => {
                text.push_str("[\n");
                for item in items {
                    text.push_str("    ");
                    write_inline(text, item);
                    text.push_str(",\n");
                }
                text.push(']');
            }
            value => write_inline(text, value),
        }
        text.push('\n');
    }
    for (key, value) in table.iter().filter(|(_, value)| has_header(value, depth)) {
        let Value::Object(inner) = value else { continue };
        let mut header = prefix.to_owned();
        write_key(&mut header, key);
        if inner.values().any(|value| !has_header(value, depth + 1)) {
            text.extend(["\n[", &header, "]\n"]);
        }
        header.push('.');
        write_table(text, &header, depth + 1, inner);
    }
}

/// Returns whether a value is written as a table with a header.
fn has_header(value: &Value, depth: usize) -> bool {
    depth < HEADER_KEYS_MAX && value.as_object().is_some_and(|table| !table.is_empty())
}

fn write_inline(text: &mut String, value: &Value) {
    match value {
        Value::String(string) => write_string(text, string),
        Value::Array(items) => {
            text.push('[');
            for (at, item) in items.iter().enumerate() {
                text.push_str(if at == 0 { "" } else { ", " });
                write_inline(text, item);
            }
            text.push(']');
        }
        Value::Object(table) if table.is_empty() => text.push_str("{}"),
        Value::Object(table) => {
            for (at, (key, value)) in table.iter().enumerate() {
                text.push_str(if at == 0 { "{ " } else { ", " });
                write_key(text, key);
                text.push_str(" = ");
                write_inline(text, value);
            }
            text.push_str(" }");
        }
        // Numbers and booleans have the same syntax in both formats.
        Value::Number(_) | Value::Bool(_) | Value::Null => text.push_str(&value.to_string()),
    }
}

fn write_key(text: &mut String, key: &str) {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !key.is_empty() && key.bytes().all(is_bare) { text.push_str(key) } else { write_string(text, key) }
}

/// Also escapes invisible characters that TOML permits, because operators read these texts in terminals.
fn write_string(text: &mut String, string: &str) {
    text.push('"');
    for letter in string.chars() {
        match letter {
            '"' | '\\' => text.extend(['\\', letter]),
            '\n' => text.push_str("\\n"),
            ' '..='~' => text.push(letter),
            _ if letter.is_alphanumeric() => text.push(letter),
            '\0'..='\u{ffff}' => text.extend(["\\u", &format!("{:04X}", u32::from(letter))]),
            _ => text.extend(["\\U", &format!("{:08X}", u32::from(letter))]),
        }
    }
    text.push('"');
}

/// The maximum number of keys in the header of a table.
const HEADER_KEYS_MAX: usize = 2;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn document_is_written_as_people_write_it() {
        let document = json!({
            "consumers": {"a.b": {"keys": [{"name": "ci", "digest": "00"}]}, "empty": {}},
            "plan": "pro",
            "residency": {"allow": ["set:EU"]},
        });
        let text = to_toml("acme", 3, document.as_object().unwrap());
        let expected = "version = 3\nid = \"acme\"\nplan = \"pro\"\n\n[consumers]\nempty = {}\n\n\
            [consumers.\"a.b\"]\nkeys = [\n    { digest = \"00\", name = \"ci\" },\n]\n\n\
            [residency]\nallow = [\"set:EU\"]\n";
        assert_eq!(unmanaged(&text), expected);
        assert!(is_managed(text.as_bytes()) && !is_managed(expected.as_bytes()));
        assert_eq!(unmanaged(expected), expected);
    }

    #[test]
    fn toml_syntax_in_strings_and_keys_stays_text() {
        let syntax = "x\"\n[pools.eu]\nbackends = ['''\\\u{1b}\u{7f}\u{202e}\u{1f600}\r# ";
        let document = json!({"plan": syntax, syntax: {syntax: {syntax: [syntax]}}});
        let text = to_toml("acme", 1, document.as_object().unwrap());
        assert_eq!(Value::Object(from_toml(&text).unwrap()), document);
        assert!(text.chars().all(|letter| letter == '\n' || (' '..='~').contains(&letter)), "{text}");
    }

    #[test]
    fn dates_of_handwritten_documents_become_strings() {
        let document = from_toml("id = 'a'\nversion = 1\nsunset = 2027-01-01T00:00:00Z").unwrap();
        assert_eq!(Value::Object(document), json!({"sunset": "2027-01-01T00:00:00Z"}));
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            proptest::num::f64::NORMAL.prop_map(Value::from),
            string().prop_map(Value::from),
        ];
        leaf.prop_recursive(5, 40, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::vec((string(), inner), 0..4).prop_map(Value::from_iter),
            ]
        })
    }

    fn string() -> impl Strategy<Value = String> {
        proptest::collection::vec(any::<char>(), 0..6).prop_map(String::from_iter)
    }

    proptest! {
        #[test]
        fn every_document_survives_the_conversion(members in proptest::collection::vec((string(), value()), 0..5)) {
            let document: Object = members.into_iter().filter(|(key, _)| key != "id").collect();
            prop_assert_eq!(from_toml(&to_toml("acme", 1, &document)), Ok(document));
        }
    }
}
