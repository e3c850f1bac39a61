//! Decodes documents, and converts byte offsets to lines and columns.

use std::borrow::Cow;

use graticule_node_base::encoding::{DecodeError, decode};

use super::diagnostics::{Diagnostics, Location};
use crate::source::Source;

/// The text of a document, with the offsets of its lines.
#[derive(Debug)]
pub struct Text<'s> {
    whole: Cow<'s, str>,
    line_starts: Vec<usize>,
    /// Number of characters before each block of [`BLOCK_BYTES`].
    chars_before: Vec<usize>,
}

impl<'s> Text<'s> {
    /// Decodes the text of `source`. Reports an error and returns `None` if it is unreadable, too large
    /// or not text.
    pub fn of(source: &'s Source, diagnostics: &Diagnostics) -> Option<Self> {
        if let Some(message) = why_unusable(source) {
            diagnostics.error(Location::Document, message);
            return None;
        }
        diagnostics.decode(&source.text).map(Self::of_text)
    }

    /// Creates a text, without the byte order mark that a stored document may have.
    pub fn new(text: &'s str) -> Self {
        Self::of_text(Cow::Borrowed(text.strip_prefix('\u{feff}').unwrap_or(text)))
    }

    fn of_text(text: Cow<'s, str>) -> Self {
        let after_newlines =
            text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at + 1);
        let line_starts = std::iter::once(0).chain(after_newlines).collect();
        let blocks = text.as_bytes().chunks(BLOCK_BYTES);
        let chars_before =
            blocks.scan(0, |sum, block| Some(std::mem::replace(sum, *sum + chars(block)))).collect();
        Self { whole: text, line_starts, chars_before }
    }

    pub fn as_str(&self) -> &str {
        &self.whole
    }

    /// Returns the line that contains the byte at `offset`, without its line ending.
    pub fn line(&self, offset: usize) -> &str {
        let at = self.line_starts.partition_point(|start| *start <= offset).saturating_sub(1);
        let start = self.line_starts.get(at).copied().unwrap_or_default();
        self.whole.get(start..).and_then(|rest| rest.lines().next()).unwrap_or_default()
    }

    /// Returns the line and column of the character at a byte offset. Offsets after the end count as the
    /// end.
    pub fn location(&self, offset: usize) -> Location {
        let line = self.line_starts.partition_point(|start| *start <= offset).saturating_sub(1);
        let start = self.line_starts.get(line).copied().unwrap_or_default();
        let column = self.chars_to(offset).saturating_sub(self.chars_to(start));
        Location::Text { line: line as u32 + 1, column: column as u32 + 1 }
    }

    /// Returns the number of characters before `offset`. Counts one block at most, regardless of the
    /// line's length.
    fn chars_to(&self, offset: usize) -> usize {
        let offset = offset.min(self.whole.len());
        let block = (offset / BLOCK_BYTES).min(self.chars_before.len().saturating_sub(1));
        let before = self.chars_before.get(block).copied().unwrap_or_default();
        before + chars(self.whole.as_bytes().get(block * BLOCK_BYTES..offset).unwrap_or_default())
    }
}

impl Source {
    /// Returns the text, if the document could be read and has a known encoding.
    pub fn decoded(&self) -> Option<String> {
        let diagnostics = Diagnostics::new(&self.name);
        Text::of(self, &diagnostics).map(|text| text.as_str().to_owned())
    }
}

impl Diagnostics {
    /// Decodes the contents of this file, or reports where they are not text.
    pub fn decode<'c>(&self, contents: &'c [u8]) -> Option<Cow<'c, str>> {
        let report = |error: DecodeError| {
            let location = Location::Text { line: error.line as u32, column: error.column as u32 };
            self.error_with(location, error.problem.to_string(), DecodeError::ADVICE);
        };
        decode(contents).map_err(report).ok()
    }
}

/// Returns the error for a source that is unreadable or too large.
fn why_unusable(source: &Source) -> Option<String> {
    if let Some(why) = &source.unread {
        return Some(format!("cannot be read: {why}"));
    }
    let bytes = source.text.len();
    let limit = Source::BYTES_MAX;
    (bytes > limit).then(|| format!("{bytes} bytes are over the limit of {limit} for one document"))
}

fn chars(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| (**byte & 0b1100_0000) != 0b1000_0000).count()
}

const BLOCK_BYTES: usize = 256;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(text: &str, offset: usize) -> Location {
        Text::new(text).location(offset)
    }

    #[test]
    fn lines_and_characters_are_counted_from_one() {
        assert_eq!(at("", 0), Location::Text { line: 1, column: 1 });
        assert_eq!(at("a = 1\nbb = 2\n", 6), Location::Text { line: 2, column: 1 });
        assert_eq!(at("a = 1\nbb = 2\n", 11), Location::Text { line: 2, column: 6 });
        assert_eq!(at("a = 1", 99), Location::Text { line: 1, column: 6 });
    }

    #[test]
    fn character_is_one_column_regardless_of_its_bytes() {
        assert_eq!(at("ö = \"ü\" # x", "ö = \"ü\" ".len()), Location::Text { line: 1, column: 9 });
    }

    #[test]
    fn byte_order_mark_is_not_a_character() {
        assert_eq!(at("\u{feff}a", 0), Location::Text { line: 1, column: 1 });
    }

    #[test]
    fn too_large_or_undecodable_text_is_rejected() {
        let diagnostics = Diagnostics::new("x.toml");
        assert!(Text::of(&Source::new("x.toml", vec![b' '; Source::BYTES_MAX + 1]), &diagnostics).is_none());
        assert!(Text::of(&Source::new("x.toml", b"a = 1\nb = \xff".to_vec()), &diagnostics).is_none());
        let shown: Vec<String> = diagnostics.into_diagnostics().iter().map(ToString::to_string).collect();
        assert_eq!(
            shown,
            [
                "x.toml: error: 1048577 bytes are over the limit of 1048576 for one document",
                "x.toml:2:5: error: not UTF-8\n  help: save the file with the encoding UTF-8",
            ]
        );
    }

    proptest! {
        #[test]
        fn location_agrees_with_a_simple_count(text in "[aö\n]{0,900}", pick in any::<prop::sample::Index>()) {
            let chars: Vec<(usize, char)> = text.char_indices().collect();
            prop_assume!(!chars.is_empty());
            let (offset, _) = chars[pick.index(chars.len())];
            let before = &text[..offset];
            let line = before.matches('\n').count() as u32 + 1;
            let column = before.rsplit('\n').next().unwrap().chars().count() as u32 + 1;
            prop_assert_eq!(at(&text, offset), Location::Text { line, column });
        }
    }
}
