//! Finds the patterns that the linear engine can compile, within a limit for their memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use jsonschema::{Draft, PatternCache, PatternOptions, Retrieve, ValidationOptions};
use serde_json::{Number, json};

use crate::tree::Metered;

#[derive(Default)]
pub(super) struct Patterns {
    /// Keeps what a trial has compiled.
    cache: PatternCache,
    /// By pattern, and whether it is for names.
    tried: BTreeMap<(String, bool), bool>,
    states: u64,
    states_max: u64,
}

impl Patterns {
    pub(super) fn options(&self) -> ValidationOptions<'static, Arc<dyn Retrieve>, Metered> {
        let engine = PatternOptions::regex().size_limit(PATTERN_BYTES_MAX).dfa_size_limit(DFA_BYTES_MAX);
        jsonschema::options_for::<Metered>()
            .offline()
            .with_draft(Draft::Draft202012)
            .with_pattern_options(engine)
            .with_pattern_cache(self.cache.clone())
            .should_validate_formats(true)
            .with_number_format("int32", |number| is_within(number, 31))
            .with_number_format("int64", |number| is_within(number, 63))
    }

    /// Returns whether `pattern` can be used for strings, or for the names of members.
    pub(super) fn admit(&mut self, pattern: &str, is_for_names: bool) -> bool {
        if pattern.len() > TEXT_BYTES_MAX {
            return false;
        }
        let key = (pattern.to_owned(), is_for_names);
        if let Some(is_usable) = self.tried.get(&key) {
            return *is_usable;
        }
        let schema = if is_for_names {
            json!({ "patternProperties": { pattern: { "type": "null" } } })
        } else {
            json!({ "pattern": pattern })
        };
        let states = estimate_states(pattern);
        // A failure takes time too.
        self.states += STATES_PER_PATTERN_MIN + states;
        let is_usable = self.states <= STATES_MAX && self.options().build(&schema).is_ok();
        if is_usable {
            self.states_max = self.states_max.max(states);
        }
        self.tried.insert(key, is_usable);
        is_usable
    }

    pub(super) fn states_max(&self) -> u64 {
        self.states_max
    }
}

/// Removes the backslash from `\<` and `\>`. In ECMA 262 they are characters, but the engine reads word boundaries.
pub(super) fn unescape_angles(pattern: &str) -> String {
    let mut plain = String::with_capacity(pattern.len());
    let mut is_escaped = false;
    for character in pattern.chars() {
        if is_escaped && matches!(character, '<' | '>') {
            plain.pop();
        }
        plain.push(character);
        is_escaped = !is_escaped && character == '\\';
    }
    plain
}

/// Estimates the size of a pattern once its repetitions are written out.
fn estimate_states(pattern: &str) -> u64 {
    // The sizes of the groups around the current one.
    let mut outer = Vec::new();
    let mut size = 0;
    let mut last = 0;
    let mut rest = pattern;
    while let Some(first) = rest.chars().next() {
        rest = &rest[first.len_utf8()..];
        match first {
            '(' => outer.push(std::mem::take(&mut size)),
            ')' => {
                last = size;
                size += outer.pop().unwrap_or(0);
            }
            '{' => {
                let (counts, after) = rest.split_once('}').unwrap_or((rest, ""));
                let count = counts.split(',').filter_map(|count| count.parse::<u32>().ok()).max();
                size += last * u64::from(count.unwrap_or(0));
                rest = after;
            }
            '\\' if rest.starts_with(['p', 'P']) => {
                last = STATES_PER_PROPERTY;
                size += last;
                rest = &rest[1..];
            }
            _ => {
                // A class is as large as its largest part.
                last = if first == ']' { last.max(1) } else { 1 };
                size += 1;
                if first == '\\' {
                    rest = rest.get(1..).unwrap_or(rest);
                }
            }
        }
        size = size.min(STATES_PER_PATTERN_MAX);
    }
    (size + outer.iter().sum::<u64>()).min(STATES_PER_PATTERN_MAX)
}

/// Returns whether a signed integer with this many further bits has the range for `number`.
fn is_within(number: &Number, bits: u8) -> bool {
    let limit = 1_i128 << bits;
    match number.as_i128() {
        Some(whole) => (-limit..limit).contains(&whole),
        None => number.as_f64().is_some_and(|float| float.abs() < limit as f64),
    }
}

const TEXT_BYTES_MAX: usize = 4 << 10;
const PATTERN_BYTES_MAX: usize = 8 << 20;
const DFA_BYTES_MAX: usize = 256 << 10;
/// For all patterns of a description: about 4,000 ordinary ones.
const STATES_MAX: u64 = 500_000;
const STATES_PER_PATTERN_MIN: u64 = 64;
/// Larger ones exceed [`PATTERN_BYTES_MAX`].
const STATES_PER_PATTERN_MAX: u64 = 20_000;
/// For a class such as `\p{L}`.
const STATES_PER_PROPERTY: u64 = 50;
