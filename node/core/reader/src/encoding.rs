//! Decodes a file's bytes to text: UTF-8, or UTF-16 if the file begins with a UTF-16 byte order mark.

use std::borrow::Cow;
use std::str;

/// The error for bytes that cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecodeError<'s> {
    /// The valid text before the first undecodable byte; empty if the error concerns the whole file.
    pub before: &'s str,
    pub problem: &'static str,
}

/// Decodes `bytes` and removes the byte order mark.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError<'_>> {
    let whole = |problem| DecodeError { before: "", problem };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(whole("the text is in UTF-32")),
        [0xff, 0xfe, units @ ..] => from_utf16(units, u16::from_le_bytes).ok_or(whole(INVALID_UTF_16)),
        [0xfe, 0xff, units @ ..] => from_utf16(units, u16::from_be_bytes).ok_or(whole(INVALID_UTF_16)),
        // ASCII text in UTF-16 has a NUL in every second byte, which is valid UTF-8.
        [0, _, ..] | [_, 0, ..] => Err(whole("the text is in UTF-16 without a byte order mark")),
        _ => match str::from_utf8(bytes) {
            Ok(text) => Ok(Cow::Borrowed(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text))),
            Err(error) => {
                let before = str::from_utf8(&bytes[..error.valid_up_to()]).unwrap_or_default();
                Err(DecodeError { before, problem: "not UTF-8" })
            }
        },
    }
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Cow<'static, str>> {
    let (units, []) = bytes.as_chunks::<2>() else { return None };
    let text: Result<String, _> = char::decode_utf16(units.iter().map(|bytes| unit(*bytes))).collect();
    text.ok().map(Cow::Owned)
}

const BYTE_ORDER_MARK: char = '\u{feff}';
const INVALID_UTF_16: &str = "invalid UTF-16 after a UTF-16 byte order mark";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        let text = "host = \"b\u{fc}cher.example\" # \u{1f4da}\r\n";
        let utf8 = format!("\u{feff}{text}").into_bytes();
        for bytes in [utf8, utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn unsupported_encodings_are_identified() {
        let problem = |bytes: &[u8]| decode(bytes).unwrap_err().problem;
        assert_eq!(problem(b"i\0d\0"), "the text is in UTF-16 without a byte order mark");
        assert_eq!(problem(b"\0i\0d"), "the text is in UTF-16 without a byte order mark");
        assert_eq!(problem(b"\xff\xfe\0\0i\0\0\0"), "the text is in UTF-32");
        assert_eq!(problem(b"\xff\xfei"), INVALID_UTF_16);
        assert_eq!(problem(b"\xff\xfe\0\xd8"), INVALID_UTF_16);
        assert_eq!(decode(b"id = \xfc"), Err(DecodeError { before: "id = ", problem: "not UTF-8" }));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let _ = decode(&bytes);
        }
    }
}
