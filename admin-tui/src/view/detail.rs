//! The details of one row.

use std::fmt::Display;

use ratatui::widgets::Paragraph;
use serde_json::Value;

use super::framed;
use crate::state::State;

/// Draws every field of the row with this key, from the line `first` on.
pub(super) fn draw(state: &State, key: &str, first: u16) -> Paragraph<'static> {
    let value = (state.screen().detail)(state.shown(), key);
    let text = value.map_or_else(|| "This row has been removed.".to_owned(), |value| fields(&value));
    framed(text, format!(" {} {key} ", state.screen().name)).scroll((first, 0))
}

/// Formats a JSON value with one line for each field, which begins with the field's path.
fn fields(value: &Value) -> String {
    let mut lines = Vec::new();
    let mut pending = vec![(String::new(), value)];
    while let Some((name, value)) = pending.pop() {
        let child = |part: &dyn Display| {
            if name.is_empty() { part.to_string() } else { format!("{name}.{part}") }
        };
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                pending.extend(fields.iter().rev().map(|(field, value)| (child(field), value)));
            }
            Value::Array(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
                pending.extend(items.iter().enumerate().rev().map(|(at, value)| (child(&at), value)));
            }
            Value::Array(items) => {
                let items: Vec<_> = items.iter().map(plain).collect();
                lines.push(format!("{name}: {}", items.join(", ")));
            }
            value => lines.push(format!("{name}: {}", plain(value))),
        }
    }
    lines.join("\n")
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        // Three decimal places are enough.
        Value::Number(number) if number.is_f64() => {
            let number = (number.as_f64().unwrap_or_default() * 1_000.0).round() / 1_000.0;
            number.to_string()
        }
        value => value.to_string(),
    }
}
