//! Ends the text of an answer at a stop sequence, for targets that cannot do so themselves.

use std::mem::take;

use crate::dispensable::is_default;
use crate::json::{Json, Object, escape};

/// Finds the first sequence that a text completes, however the text is split.
pub(crate) struct StopScanner {
    sequences: Vec<String>,
    /// Escaped text that may be the beginning of a sequence.
    held: String,
    /// The index of the sequence that has ended the text.
    found: Option<usize>,
}

impl StopScanner {
    /// Reads a string or a list of them. Returns `None` for other values, and beyond the limits.
    pub(crate) fn new(stop: Json<'_>) -> Option<Self> {
        let written = stop.as_array().unwrap_or_else(|| vec![stop]);
        if written.len() > SEQUENCES_MAX {
            return None;
        }
        let read = |sequence: Json<'_>| {
            serde_json::from_str(sequence.raw()).ok().filter(|text: &String| text.len() <= SEQUENCE_BYTES_MAX)
        };
        let mut sequences: Vec<_> = written.into_iter().map(read).collect::<Option<_>>()?;
        sequences.retain(|sequence| !sequence.is_empty());
        Some(Self { sequences, held: String::new(), found: None })
    }

    /// Reads the `stop` of a chat completion, unless that asks for output which a translation would lose.
    pub(crate) fn of_chat(fields: &Object<'_>) -> Option<Self> {
        let is_unused = |key: &str| fields.get(key).is_null() || is_default(key, fields.get(key));
        let has_custom_tool = || fields.get("tools").objects().any(|tool| tool.get("function").is_null());
        if is_unused("stop") || !UNTRANSLATED_OUTPUT.into_iter().all(is_unused) || has_custom_tool() {
            return None;
        }
        Self::new(fields.get("stop"))
    }

    /// Takes the next piece of escaped text, and returns what is now certain to precede any sequence.
    pub(crate) fn scan(&mut self, escaped: &str) -> String {
        let pending = take(&mut self.held) + escaped;
        let Some((text, half_pair)) = decoded(&pending) else { return pending };
        let matches = self.sequences.iter().enumerate().filter_map(|(index, sequence)| {
            let start = text.find(sequence.as_str())?;
            Some((start + sequence.len(), start, index))
        });
        if let Some((_, start, index)) = matches.min() {
            self.found = Some(index);
            return escape(&text[..start]);
        }
        let begins_sequence = |start: &usize| {
            let begins = |rest: &str| self.sequences.iter().any(|sequence| sequence.starts_with(rest));
            text.get(*start..).is_some_and(begins)
        };
        let mut starts = text.len().saturating_sub(SEQUENCE_BYTES_MAX)..text.len();
        let (passed, held) = text.split_at(starts.find(begins_sequence).unwrap_or(text.len()));
        self.held = escape(held) + half_pair;
        escape(passed)
    }

    /// Returns the escaped text that was held back, once nothing can continue it.
    pub(crate) fn release(&mut self) -> String {
        take(&mut self.held)
    }

    pub(crate) fn found(&self) -> Option<&str> {
        Some(&self.sequences[self.found?])
    }
}

/// Unescapes text, apart from the first half of a surrogate pair at its end. Returns `None` if it is not Unicode.
fn decoded(escaped: &str) -> Option<(String, &str)> {
    [0, r"\ud800".len()].into_iter().find_map(|rest_bytes| {
        let (whole, rest) = escaped.split_at_checked(escaped.len().checked_sub(rest_bytes)?)?;
        Some((serde_json::from_str(&format!("\"{whole}\"")).ok()?, rest))
    })
}

const UNTRANSLATED_OUTPUT: [&str; 6] =
    ["n", "logprobs", "audio", "functions", "moderation", "web_search_options"];
const SEQUENCES_MAX: usize = 32;
const SEQUENCE_BYTES_MAX: usize = 256;
