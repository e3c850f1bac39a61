//! Replaces a value by a string of `*`.

use crate::name::{characters, unquoted};

/// The masks of all rules that select one value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mask {
    keep_last: usize,
    /// A value with no more characters is masked whole.
    short_max: usize,
}

impl Mask {
    /// Returns the effect of a mask after the `earlier` ones.
    pub(crate) fn after(earlier: Option<Self>, keep_last: u8) -> Self {
        let keep_last = usize::from(keep_last);
        Self {
            keep_last: earlier.map_or(keep_last, |earlier| earlier.keep_last.min(keep_last)),
            short_max: earlier.map_or(keep_last, |earlier| earlier.short_max.max(keep_last)),
        }
    }

    /// Writes the replacement of a valid JSON value. `null` has nothing to hide.
    pub(crate) fn write(self, value: &str, output: &mut Vec<u8>) {
        let text = match value.as_bytes().first() {
            Some(b'n') => return output.extend_from_slice(b"null"),
            // The length would tell `true` from `false`.
            Some(b't' | b'f' | b'{' | b'[') => return output.extend_from_slice(b"\"****\""),
            Some(b'"') => unquoted(value),
            _ => value,
        };
        let is_plain = text.is_ascii() && !text.contains('\\');
        let count = if is_plain { text.len() } else { characters(text).count() };
        let hidden = if count > self.short_max { count - self.keep_last } else { count };
        let hidden_bytes =
            if is_plain { hidden } else { characters(text).take(hidden).map(|(_, bytes)| bytes).sum() };
        output.push(b'"');
        output.resize(output.len() + hidden, b'*');
        output.extend_from_slice(&text.as_bytes()[hidden_bytes..]);
        output.push(b'"');
    }
}
