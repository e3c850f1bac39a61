//! Compares declared keys with their readers, by trying values in samples.
//!
//! Readers are functions, so their errors are their only description: they list the keys of a table and the words of
//! an enumeration, and they reject a wrong type or range in the same words as a date.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use graticule_node_reader::diagnostics::Cause;
use graticule_node_reader::value_readers::parse_duration;
use serde_json::{Value, json};

use super::slot::Slot;
use crate::schema::FileKind;
use crate::schema::shape::{Shape, Tables};

pub(super) struct Comparison<'t> {
    tables: &'t Tables,
    /// The occurrences of each table in the samples.
    slots: BTreeMap<&'t str, Vec<Slot>>,
}

impl<'t> Comparison<'t> {
    pub(super) fn new(tables: &'t Tables) -> Self {
        let mut comparison = Self { tables, slots: BTreeMap::new() };
        for sample in Slot::samples() {
            assert_eq!(sample.errors(), [], "{:?}", sample.value());
            let is_node = sample.keys().contains(&"node");
            for kind in
                FileKind::value_variants().iter().filter(|kind| (kind.into_str() == "node") == is_node)
            {
                comparison.add_table(kind.into_str(), &sample.child(kind.into_str()));
            }
        }
        comparison
    }

    fn add_table(&mut self, table: &'t str, slot: &Slot) {
        if slot.value().is_some_and(Value::is_object) {
            self.slots.entry(table).or_default().push(slot.clone());
            let tables = self.tables;
            for (key, shape) in tables.keys(table) {
                self.add(shape, &slot.child(key));
            }
        }
    }

    fn add(&mut self, shape: &'t Shape, slot: &Slot) {
        if let Some(item) = &shape.list {
            for slot in slot.items() {
                self.add(item, &slot);
            }
        }
        if let Some(table) = &shape.table {
            self.add_table(table, slot);
        } else if let Some(value) = &shape.map {
            for key in slot.keys() {
                self.add(value, &slot.child(key));
            }
        }
    }

    pub(super) fn all_differences(&self) -> Vec<String> {
        self.slots.keys().flat_map(|table| self.differences(table)).collect()
    }

    /// Returns how the declaration of a table differs from its reader.
    pub(super) fn differences(&self, table: &str) -> Vec<String> {
        let mut all: Vec<_> = self.slots[table].iter().flat_map(|slot| self.keys(table, slot)).collect();
        all.dedup();
        for (key, shape) in self.tables.keys(table) {
            let slots: Vec<_> = self.slots[table].iter().map(|slot| slot.child(key)).collect();
            let distinct = distinct(&slots);
            let mut found = self.values(shape, &distinct);
            found.extend(default(shape, &slots, &distinct[0]));
            if shape.required != slots.iter().all(|slot| !slot.without().errors().is_empty()) {
                found.push(format!("the samples contradict `required = {}`", shape.required));
            }
            if shape.about.is_none() {
                found.push("`about` is missing".to_owned());
            }
            all.extend(found.iter().map(|difference| format!("[{table}] {key}: {difference}")));
        }
        all
    }

    /// Compares the keys of `table` with those that are read in `slot`.
    fn keys(&self, table: &str, slot: &Slot) -> Vec<String> {
        let declared = self.tables.keys(table);
        let errors = |key: &str| slot.child(key).with(&Value::Null).errors();
        let unknown = errors("?????").into_iter().find(|error| error.cause == Cause::UnknownKey);
        let Some(help) = unknown.and_then(|error| error.help) else {
            return vec![format!("[{table}] is not read with fixed keys")];
        };
        // Plans list the keys of a tenant, and header values list only the key that they have.
        let is_read = |key: &str| {
            let refusal = format!("a plan cannot have `{key}`");
            self.slots[table].iter().any(|sample| sample.keys().contains(&key))
                || errors(key)
                    .iter()
                    .all(|error| error.cause != Cause::UnknownKey && error.message != refusal)
        };
        let listed: BTreeSet<&str> = quoted(&help).collect();
        let names: BTreeSet<&str> = declared.keys().copied().collect();
        let odd = listed.symmetric_difference(&names).filter(|key| is_read(key) != names.contains(**key));
        odd.map(|key| format!("[{table}] {key}: only one side has this key")).collect()
    }

    /// Compares types, words, ranges and lengths. A value counts as read if it is in any of the slots.
    fn values(&self, shape: &Shape, slots: &[Slot]) -> Vec<String> {
        let mut found: Vec<String> = Vec::new();
        let mut object = if shape.types.contains("object") { json!({ "a": 1 }) } else { json!({}) };
        if let Some(table) = &shape.table {
            let Some(samples) = self.slots.get(table.as_str()) else {
                return vec![format!("no sample has the table [{table}]")];
            };
            object.clone_from(samples[0].value().unwrap());
            found.extend(self.keys(table, &slots[0].with(&object)));
        }
        let mismatches: Vec<_> = slots.iter().map(mismatch).collect();
        for (value, is_permitted) in trials(shape, slots, object) {
            let is_read = slots.iter().zip(&mismatches).any(|(slot, mismatch)| {
                let is_refusal = |message: &String| {
                    message == mismatch
                        || begins_with(message, UNKNOWN_WORDS)
                        || begins_with(message, WRONG_TYPES)
                };
                !slot.with(&value).messages().iter().any(is_refusal)
            });
            if is_read != is_permitted {
                found.push(format!("only the {} accepts {value}", if is_read { "reader" } else { "schema" }));
            }
        }
        if shape.range().is_none() && shape.duration.is_none() {
            found.extend(mismatches.iter().find(|message| begins_with(message, RANGES)).cloned());
        }
        found.extend(self.members(shape, slots));
        found
    }

    /// Compares the members of a list or a map, and their greatest number.
    fn members(&self, shape: &Shape, slots: &[Slot]) -> Vec<String> {
        let Some(member) = shape.list.as_ref().or(shape.map.as_ref()) else { return Vec::new() };
        let length = shape.max.unwrap_or(LENGTH_MAX) + 1;
        let mut members: Vec<Slot> = Vec::new();
        let too_long: Value = if shape.list.is_some() {
            members.extend(slots.iter().flat_map(Slot::items));
            if members.is_empty() {
                members = slots[0].with(&json!([null])).items();
            }
            // Invalid items of `values.networks` would crowd out the error about their number.
            vec!["10.0.0.1"; length].into()
        } else {
            members.extend(slots.iter().flat_map(|slot| slot.keys().into_iter().map(|key| slot.child(key))));
            // Beside a table, the keys are methods. Elsewhere, a status is also a valid name.
            members.push(slots[0].with(&json!({})).child(if shape.table.is_some() { "*" } else { "404" }));
            (0..length).map(|index| (format!("K{index}"), Value::Null)).collect()
        };
        let mut found = self.values(member, &distinct(&members));
        let messages = slots[0].with(&too_long).messages();
        let mut limits = messages.iter().filter(|message| !message.contains("diagnostics"));
        let max: Option<usize> =
            limits.find_map(|message| message.strip_prefix("more than ")?.split(' ').next()?.parse().ok());
        if max != shape.max {
            found.push(format!("with {length} members, the reader names the limit {max:?}"));
        }
        found
    }
}

/// Returns a slot for each value that the samples have, or else the first.
fn distinct(slots: &[Slot]) -> Vec<Slot> {
    let mut seen = BTreeSet::new();
    let is_new = |slot: &&Slot| slot.value().is_some_and(|value| seen.insert(value.to_string()));
    let written: Vec<_> = slots.iter().filter(is_new).cloned().collect();
    if written.is_empty() { slots[..1].to_vec() } else { written }
}

/// Returns the message with which the reader rejects a wrong type.
fn mismatch(slot: &Slot) -> String {
    let messages = slot.with(&Value::Null).messages();
    messages
        .iter()
        .find(|message| message.starts_with("expected"))
        .or(messages.first())
        .cloned()
        .unwrap_or_default()
}

/// Returns values of every type and around every bound, each with whether the shape permits it.
fn trials(shape: &Shape, slots: &[Slot], object: Value) -> Vec<(Value, bool)> {
    let types = shape.open_types();
    let mut trials = vec![
        (Value::Null, false),
        (json!([]), types.contains("array")),
        (object, types.contains("object")),
        (json!(1.5), types.contains("number")),
    ];
    for value in [json!(true), json!(false)] {
        let is_permitted = types.contains("boolean") || shape.values.contains(&value);
        trials.push((value, is_permitted));
    }
    trials.extend(extremes(shape).into_iter().map(|value| (value, true)));
    if let Some([least, most]) = shape.range() {
        trials.push((json!(least - 1), false));
        trials.extend(most.checked_add(1).map(|beyond| (json!(beyond), false)));
        trials.push((json!(format!("{most}B")), shape.size.is_some()));
    } else {
        trials.push((json!(1), types.contains("integer") || types.contains("number")));
    }
    if let Some(bounds) = &shape.duration {
        let [least, most] = bounds.each_ref().map(|bound| parse_duration(bound).unwrap().as_millis());
        let beyond = least.checked_sub(1).into_iter().chain([most + 1]);
        trials.extend(beyond.map(|millis| (json!(format!("{millis}ms")), false)));
    }
    let any_string = json!("?");
    for error in slots.iter().flat_map(|slot| slot.with(&any_string).errors()) {
        if begins_with(&error.message, UNKNOWN_WORDS) {
            let text = error.to_string();
            let words = quoted(&text).map(Value::from).filter(|word| !shape.values.contains(word));
            trials.extend(words.map(|word| (word, false)));
        }
    }
    if shape.types.contains("string") {
        let sample = slots.iter().filter_map(Slot::value).find(|value| value.is_string());
        trials.push((sample.unwrap_or(&any_string).clone(), true));
    } else {
        trials.push((any_string, false));
    }
    trials
}

/// Returns the bounds and the words of a shape.
fn extremes(shape: &Shape) -> Vec<Value> {
    let mut values: Vec<_> = shape.values.iter().filter(|value| value.is_string()).cloned().collect();
    values.extend(shape.range().into_iter().flatten().map(Value::from));
    values.extend(shape.duration.iter().flatten().map(|bound| json!(bound)));
    if shape.types == "boolean" {
        values.extend([json!(true), json!(false)]);
    }
    values
}

/// Checks that a declared default means the same as a missing key, or else that no likely value does.
fn default(shape: &Shape, slots: &[Slot], example: &Slot) -> Option<String> {
    let mut values = extremes(shape);
    values.extend(example.value().filter(|value| value.is_string()).cloned());
    if let Some(default) = &shape.default {
        let confirms = |slot: &Slot| {
            let missing = slot.without().meaning();
            let differs = |value: &Value| slot.with(value).meaning() != missing;
            // A sample in which no value has an effect proves nothing.
            missing.is_some() && !differs(default) && (values.is_empty() || values.iter().any(differs))
        };
        return (!slots.iter().any(confirms)).then(|| format!("no sample confirms the default {default}"));
    }
    if shape.otherwise.is_some() {
        return None;
    }
    let missing = example.without().meaning()?;
    let meaning = |value: &Value| example.with(value).meaning();
    // The first word that a value changes is probably the default.
    let changed = values.iter().filter_map(meaning).find(|words| *words != missing)?;
    let (word, _) = missing.iter().zip(&changed).find(|(before, after)| before != after)?;
    values.push(serde_json::from_str(word).unwrap_or_else(|_| json!(word)));
    let default = values.iter().find(|value| meaning(value).as_ref() == Some(&missing))?;
    Some(format!("only the reader has the default {default}"))
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn begins_with(message: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| message.starts_with(beginning))
}

/// Errors that list the words of an enumeration.
const UNKNOWN_WORDS: &[&str] = &["expected one of", "unknown protection"];

/// Errors that reject a type in other words than a date.
const WRONG_TYPES: &[&str] =
    &["expected `true`", "expected prices", "expected the keys of a model", "a rule cannot turn"];

const RANGES: &[&str] = &["expected an integer from", "expected a number from", "expected a duration from"];

/// No reader has a higher limit.
const LENGTH_MAX: usize = 10_000;
