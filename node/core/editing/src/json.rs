//! JSON objects that TOML can represent, and merge patches of them.

use serde_json::Value;

use crate::pointer::child;

/// A document or a part of it.
pub type Object = serde_json::Map<String, Value>;

/// A value that no document can contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidValue {
    /// The JSON pointer (RFC 6901) to the value.
    pub pointer: String,
    pub message: String,
    pub help: Option<String>,
}

impl InvalidValue {
    pub(crate) fn new(pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self { pointer: pointer.into(), message: message.into(), help: None }
    }

    pub(crate) fn with_help(self, help: &str) -> Self {
        Self { help: Some(help.to_owned()), ..self }
    }
}

/// Parses the body of a call. Members may be `null`, which stands for their absence.
pub fn parse_object(body: &[u8]) -> Result<Object, InvalidValue> {
    let value = serde_json::from_slice(body)
        .map_err(|error| InvalidValue::new("", format!("the body is not JSON: {error}")))?;
    check(&value, 0)?;
    match value {
        Value::Object(object) => Ok(object),
        _ => Err(InvalidValue::new("", "expected a JSON object")),
    }
}

fn check(value: &Value, depth: usize) -> Result<(), InvalidValue> {
    let within =
        |key: &str, error: InvalidValue| InvalidValue { pointer: child("", key) + &error.pointer, ..error };
    match value {
        _ if depth > DEPTH_MAX => Err(InvalidValue::new("", format!("nested more than {DEPTH_MAX} deep"))),
        Value::Number(number) if number.is_u64() && !number.is_i64() => {
            Err(InvalidValue::new("", "integers are at most 2^63 - 1"))
        }
        Value::Array(items) => items.iter().enumerate().try_for_each(|(at, item)| {
            let checked = match item {
                Value::Null => Err(InvalidValue::new("", "a list cannot contain null")),
                item => check(item, depth + 1),
            };
            checked.map_err(|error| within(&at.to_string(), error))
        }),
        Value::Object(members) => members.iter().try_for_each(|(key, member)| {
            if key.len() > KEY_BYTES_MAX {
                return Err(InvalidValue::new("", format!("keys have at most {KEY_BYTES_MAX} bytes")));
            }
            check(member, depth + 1).map_err(|error| within(key, error))
        }),
        _ => Ok(()),
    }
}

/// Applies a merge patch (RFC 7396).
pub(crate) fn merge(object: &mut Object, patch: &Object) {
    for (key, new) in patch {
        match (object.get_mut(key), new) {
            (_, Value::Null) => drop(object.remove(key)),
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new),
            _ => drop(object.insert(key.clone(), value_without_nulls(new))),
        }
    }
}

/// Returns an object without its members that are `null`, at any depth.
pub(crate) fn without_nulls(object: &Object) -> Object {
    let present = object.iter().filter(|(_, value)| !value.is_null());
    present.map(|(key, value)| (key.clone(), value_without_nulls(value))).collect()
}

fn value_without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(object) => Value::Object(without_nulls(object)),
        Value::Array(items) => items.iter().map(value_without_nulls).collect(),
        other => other.clone(),
    }
}

/// Valid documents are not this deep, and the reader of TOML accepts a few levels more.
const DEPTH_MAX: usize = 10;

/// The headers of tables repeat the keys above them, so long keys would multiply the size of a text.
const KEY_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_toml_lacks_are_refused_with_their_pointer() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(12), "]".repeat(12));
        for (body, pointer) in [
            (r#"{"a/b": {"c~": [1, null]}}"#, "/a~1b/c~0/1"),
            (r#"{"weight": 9223372036854775808}"#, "/weight"),
            (&deep, "/a/0/0/0/0/0/0/0/0/0/0"),
            ("[]", ""),
            ("{", ""),
            ("", ""),
        ] {
            assert_eq!(parse_object(body.as_bytes()).unwrap_err().pointer, pointer, "{body}");
        }
    }

    #[test]
    fn merge_patch_replaces_lists_merges_objects_and_removes_nulls() {
        let mut object = json!({"a": {"b": 1, "c": 2}, "d": [1, 2], "e": 1, "f": 1});
        let patch = json!({"a": {"b": null, "x": 3}, "d": [{"y": null}], "e": {"z": null}, "g": null});
        merge(object.as_object_mut().unwrap(), patch.as_object().unwrap());
        assert_eq!(object, json!({"a": {"c": 2, "x": 3}, "d": [{}], "e": {}, "f": 1}));
    }
}
