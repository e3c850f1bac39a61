//! Writes a flat JSON object directly into the output buffer.

use std::net::SocketAddr;
use std::time::Duration;

use crate::text::{HIGH_BITS, Ipv4Text, ONES};

/// A key with the punctuation around it, as literals: each is copied in one operation of known length.
#[derive(Clone, Copy)]
pub(super) struct Key {
    /// What precedes a number, a list or a constant.
    pub(super) plain: &'static str,
    /// What precedes the contents of a string.
    pub(super) quoted: &'static str,
}

macro_rules! key {
    ($name:literal) => {
        crate::access_log::json::Key {
            plain: concat!(",\"", $name, "\":"),
            quoted: concat!(",\"", $name, "\":\""),
        }
    };
}

pub(super) use key;

/// A JSON object under construction. Its keys are created with [`key!`].
pub(super) struct Object<'o>(&'o mut Vec<u8>);

impl<'o> Object<'o> {
    /// Begins an object. The literal of the first key must include the opening brace.
    pub(super) fn new(out: &'o mut Vec<u8>) -> Self {
        Self(out)
    }

    pub(super) fn end(self) {
        self.0.push(b'}');
    }

    /// Writes a text of known length. The caller writes what follows.
    #[inline]
    pub(super) fn raw(&mut self, text: &'static str) -> &mut Vec<u8> {
        self.0.extend_from_slice(text.as_bytes());
        self.0
    }

    /// Writes a string, with escapes if it needs any.
    pub(super) fn text(&mut self, key: Key, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        if needs_escapes(value) {
            escape(value, self.raw(key.plain));
        } else {
            self.word(key, value);
        }
    }

    /// Writes a string that needs no escapes: a name, an id or a label.
    #[inline]
    pub(super) fn word(&mut self, key: Key, value: impl AsRef<[u8]>) {
        let out = self.raw(key.quoted);
        out.extend_from_slice(value.as_ref());
        out.push(b'"');
    }

    #[inline]
    pub(super) fn optional(&mut self, key: Key, value: Option<impl AsRef<[u8]>>) {
        match value {
            Some(value) => self.word(key, value),
            None => self.null(key),
        }
    }

    #[inline]
    pub(super) fn null(&mut self, key: Key) {
        self.raw(key.plain).extend_from_slice(b"null");
    }

    #[inline]
    pub(super) fn number(&mut self, key: Key, value: u64) {
        push_number(value, self.raw(key.plain));
    }

    /// Writes the address of a socket.
    pub(super) fn address(&mut self, key: Key, value: SocketAddr) {
        let out = self.raw(key.quoted);
        match value {
            SocketAddr::V4(value) => {
                out.extend_from_slice(Ipv4Text::new(*value.ip()).as_bytes());
                out.push(b':');
                push_number(value.port().into(), out);
            }
            SocketAddr::V6(value) => out.extend_from_slice(value.to_string().as_bytes()),
        }
        out.push(b'"');
    }

    #[inline]
    pub(super) fn boolean(&mut self, key: Key, value: bool) {
        self.raw(key.plain).extend_from_slice(if value { b"true" } else { b"false" });
    }

    /// Writes a duration in milliseconds with three decimal places, or `null`.
    #[inline]
    pub(super) fn milliseconds(&mut self, key: Key, value: Option<Duration>) {
        let out = self.raw(key.plain);
        let Some(value) = value else { return out.extend_from_slice(b"null") };
        let micros = value.as_micros() as u64;
        push_number(micros / 1_000, out);
        let [hundreds, tens, ones] = three_digits(micros % 1_000);
        out.extend_from_slice(&[b'.', hundreds, tens, ones]);
    }

    pub(super) fn words<'v>(&mut self, key: Key, values: impl Iterator<Item = &'v str>) {
        let out = self.raw(key.plain);
        out.push(b'[');
        for (at, value) in values.enumerate() {
            if at > 0 {
                out.push(b',');
            }
            out.push(b'"');
            out.extend_from_slice(value.as_bytes());
            out.push(b'"');
        }
        out.push(b']');
    }
}

const fn must_be_escaped(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

/// Returns whether a text may contain characters that must be escaped. Checks eight bytes at a time.
fn needs_escapes(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<8>() else {
        return text.iter().any(|byte| must_be_escaped(*byte));
    };
    // For each byte, the highest bit of the result is set if the byte is less than `limit`, or greater
    // than 0x7f.
    let is_less = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) | word;
    let is_dirty = |word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word);
        let [quote, backslash] = [b'"', b'\\'].map(|byte| word ^ (ONES * u64::from(byte)));
        (is_less(word, b' ') | is_less(quote, 1) | is_less(backslash, 1)) & HIGH_BITS != 0
    };
    text.as_chunks().0.iter().any(is_dirty) || is_dirty(last)
}

/// Writes a quoted string with escapes.
fn escape(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.iter().copied() {
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            control if must_be_escaped(control) => {
                let digits = [control >> 4, control & 15].map(|nibble| HEX[usize::from(nibble)]);
                out.extend_from_slice(b"\\u00");
                out.extend_from_slice(&digits);
            }
            byte => out.push(byte),
        }
    }
    out.push(b'"');
}

/// Appends a number in decimal digits.
pub(super) fn push_number(value: u64, out: &mut Vec<u8>) {
    if value < 10 {
        return out.push(b'0' + value as u8);
    }
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Returns the three decimal digits of a number below 1000.
#[inline]
pub(super) fn three_digits(value: u64) -> [u8; 3] {
    let value = value as u32;
    [value / 100, value / 10 % 10, value % 10].map(|digit| b'0' + digit as u8)
}

const HEX: &[u8; 16] = b"0123456789abcdef";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::seeded;

    /// Returns the text of the value that `write` adds with the given key.
    fn written(write: impl FnOnce(&mut Object<'_>, Key)) -> String {
        let mut out = Vec::new();
        write(&mut Object::new(&mut out), key!("a"));
        String::from_utf8(out).unwrap().strip_prefix(",\"a\":").unwrap().to_owned()
    }

    /// The search for escapes reads eight bytes at a time, so the position and the length matter.
    #[test]
    fn every_ascii_character_survives_at_every_position() {
        for (length, at) in (1..=17).flat_map(|length| (0..length).map(move |at| (length, at))) {
            for byte in 0..=127 {
                let mut text = vec![b'a'; length];
                text[at] = byte;
                let parsed: String =
                    serde_json::from_str(&written(|object, key| object.text(key, &text))).unwrap();
                assert_eq!(parsed.as_bytes(), text);
            }
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn duration_has_three_decimal_places_and_is_rounded_down(nanos in prop_oneof![0..20_000_000_u64, any::<u64>()]) {
            let text = written(|object, key| object.milliseconds(key, Some(Duration::from_nanos(nanos))));
            prop_assert_eq!(text, format!("{}.{:03}", nanos / 1_000_000, nanos / 1_000 % 1_000));
        }
    }
}
