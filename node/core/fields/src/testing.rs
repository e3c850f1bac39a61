//! A simple implementation of the rules on parsed JSON, with which tests and the fuzz target compare the editor.

use serde_json::{Value, json};

use crate::editor::Options;
use crate::pointer::Segment;
use crate::rule::{Action, Rule};

pub const OPTIONS: Options<'static> =
    Options { skipped: 0, id: "shop", output_bytes_max: 4 << 20, refuses_similar_names: false };

/// Reads a rule such as `remove /a`, `mask /a 4`, `rename /a b`, `set /a [1]` or `keep /a b,c`.
pub fn rule(text: &str) -> Option<Rule> {
    let mut words = text.splitn(3, ' ');
    let (verb, at, argument) = (words.next()?, words.next()?, words.next().unwrap_or_default());
    let action = match verb {
        "remove" => Action::Remove,
        "mask" => Action::Mask { keep_last: argument.parse().unwrap_or(0) },
        "rename" => Action::Rename(argument.into()),
        "set" => Action::Set(serde_json::from_str::<Value>(argument).ok()?.to_string().into()),
        "keep" => Action::Keep(argument.split(',').map(Into::into).collect()),
        _ => return None,
    };
    Rule::new(at.parse().ok()?, action).ok()
}

/// Applies one rule. Numbers are masked as `serde_json` writes them.
pub fn apply(rule: &Rule, value: &mut Value) {
    let mut segments = rule.at.segments.to_vec();
    apply_at(&segments, &rule.action, value);
    if rule.at.is_deep {
        for _ in 0..levels(value) {
            segments.insert(segments.len() - 1, Segment::Any);
            apply_at(&segments, &rule.action, value);
        }
    }
}

fn levels(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(levels).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(levels).max().unwrap_or(0),
        _ => 0,
    }
}

fn apply_at(segments: &[Segment], action: &Action, value: &mut Value) {
    let Some((segment, rest)) = segments.split_first() else { return change(action, value) };
    match (value, segment, action) {
        (Value::Object(members), Segment::Any, Action::Remove) if rest.is_empty() => members.clear(),
        (Value::Array(items), Segment::Any, Action::Remove) if rest.is_empty() => items.clear(),
        (Value::Object(members), Segment::Any, _) => {
            members.values_mut().for_each(|member| apply_at(rest, action, member));
        }
        (Value::Array(items), Segment::Any, _) => {
            for item in items {
                apply_at(rest, action, item);
            }
        }
        (Value::Object(members), Segment::Named { name, .. }, _) => {
            let leads_through_objects =
                rest.iter().all(|next| matches!(next, Segment::Named { index: None, .. }));
            let is_added = matches!(action, Action::Set(_)) && leads_through_objects;
            let Some(mut member) = members.remove(&**name).or_else(|| is_added.then(|| json!({}))) else {
                return;
            };
            let name = match action {
                Action::Remove if rest.is_empty() => return,
                Action::Rename(new) if rest.is_empty() => new,
                _ => name,
            };
            apply_at(rest, action, &mut member);
            members.insert(name.to_string(), member);
        }
        (Value::Array(items), Segment::Named { index: Some(index), .. }, _)
            if (*index as usize) < items.len() =>
        {
            if rest.is_empty() && *action == Action::Remove {
                items.remove(*index as usize);
            } else {
                apply_at(rest, action, &mut items[*index as usize]);
            }
        }
        _ => {}
    }
}

fn change(action: &Action, value: &mut Value) {
    let masked = |text: &str, keep_last: u8| {
        let count = text.chars().count();
        let hidden = if count > keep_last.into() { count - usize::from(keep_last) } else { count };
        Value::String(std::iter::repeat_n('*', hidden).chain(text.chars().skip(hidden)).collect())
    };
    match (action, &mut *value) {
        (Action::Mask { keep_last }, Value::String(text)) => *value = masked(text, *keep_last),
        (Action::Mask { keep_last }, Value::Number(number)) => {
            *value = masked(&number.to_string(), *keep_last);
        }
        (Action::Mask { .. }, Value::Bool(_) | Value::Array(_) | Value::Object(_)) => *value = json!("****"),
        (Action::Set(json), _) => {
            *value = serde_json::from_str(&json.replace("{id}", OPTIONS.id)).unwrap_or_default();
        }
        (Action::Keep(names), Value::Object(members)) => {
            members.retain(|name, _| names.contains(name.as_str()));
        }
        (Action::Keep(_), Value::Array(items)) => items.iter_mut().for_each(|item| change(action, item)),
        _ => {}
    }
}
