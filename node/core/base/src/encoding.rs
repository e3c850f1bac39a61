//! Turns the bytes of a text file into text. Bodies of requests and responses have their own rules.

use std::borrow::Cow;
use std::io;

use encoding_rs::UTF_8;

/// Why a file is not text, and where. It has nothing of the contents, which may be secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}; {}", Self::ADVICE)]
pub struct DecodeError {
    pub problem: EncodingProblem,
    /// Counts from 1.
    pub line: usize,
    /// Counts characters from 1.
    pub column: usize,
    /// Counts the bytes of the decoded text from 0.
    pub offset: usize,
}

/// What a file has in place of text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodingProblem {
    #[error("not UTF-8")]
    InvalidUtf8,
    #[error("invalid UTF-16 after a UTF-16 byte order mark")]
    InvalidUtf16,
    #[error("a NUL character, as in UTF-32 or in UTF-16 without a byte order mark")]
    Nul,
}

/// Decodes UTF-8, or UTF-16 if a byte order mark selects it. Removes the mark, and keeps the line ends.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let malformed = if is_malformed { text.find(char::REPLACEMENT_CHARACTER) } else { None };
    // Stored documents and secrets may have a NUL further on.
    let nul =
        text.char_indices().take(2).find_map(|(offset, character)| (character == '\0').then_some(offset));
    let (offset, problem) = match (nul, malformed) {
        (None, None) => return Ok(text),
        (Some(offset), _) => (offset, EncodingProblem::Nul),
        (None, Some(offset)) if encoding == UTF_8 => (offset, EncodingProblem::InvalidUtf8),
        (None, Some(offset)) => (offset, EncodingProblem::InvalidUtf16),
    };
    let before = &text[..offset];
    let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
    Err(DecodeError { problem, line: before.matches('\n').count() + 1, column, offset })
}

/// For formats that allow any bytes: returns [decoded](decode) text in UTF-8, and other contents unchanged.
pub fn utf8_if_text(bytes: &[u8]) -> Vec<u8> {
    decode(bytes).map_or_else(|_| bytes.to_vec(), |text| text.into_owned().into_bytes())
}

/// For PEM, in which only ASCII matters and any bytes may surround the blocks: returns a text with all ASCII characters of
/// the file but NUL. Those of UTF-16 are among them, so a file may also mix both encodings.
pub fn ascii_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace('\0', "")
}

impl DecodeError {
    pub const ADVICE: &'static str = "save the file with the encoding UTF-8";
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::saved_forms;

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        let text = "host = \"b\u{fc}cher.example\" # \u{1f4da} \u{fffd}\n";
        for (form, bytes) in saved_forms(text) {
            assert_eq!(decode(&bytes).unwrap().trim_end(), text.trim_end(), "{form}");
        }
    }

    #[test]
    fn later_nul_is_kept() {
        assert_eq!(decode(b"# note\0").as_deref(), Ok("# note\0"));
    }

    #[test]
    fn other_contents_are_refused_with_cause_and_place() {
        for (bytes, problem, line, column) in [
            (&b"i\0d\0"[..], EncodingProblem::Nul, 1, 2),
            (b"\0i\0d", EncodingProblem::Nul, 1, 1),
            (b"\xff\xfe\0\0i\0\0\0", EncodingProblem::Nul, 1, 1),
            (b"\0\0\xfe\xff\0\0\0i", EncodingProblem::Nul, 1, 1),
            (b"\xff\xfei", EncodingProblem::InvalidUtf16, 1, 1),
            (b"\xff\xfe\n\0\0\xd8", EncodingProblem::InvalidUtf16, 2, 1),
            (b"\xef\xbb\xbfa\r\n\xc3\xb6 = \xfc", EncodingProblem::InvalidUtf8, 2, 5),
        ] {
            let error = decode(bytes).unwrap_err();
            assert_eq!((error.problem, error.line, error.column), (problem, line, column), "{bytes:?}");
            assert_eq!(utf8_if_text(bytes), bytes);
        }
        assert_eq!(
            decode(b"secret\xfc").unwrap_err().to_string(),
            "line 1, column 7: not UTF-8; save the file with the encoding UTF-8"
        );
    }

    proptest! {
        #[test]
        fn decoding_loses_nothing(bytes in prop::collection::vec(any::<u8>(), 0..8)) {
            if let (Ok(text), None) = (decode(&bytes), encoding_rs::Encoding::for_bom(&bytes)) {
                prop_assert_eq!(text.as_bytes(), &bytes[..]);
            }
        }
    }
}
