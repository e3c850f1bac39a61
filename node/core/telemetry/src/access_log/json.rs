//! Writes a flat JSON object.

#![expect(clippy::inline_always, reason = "keys are copied without a call only where they are constants")]

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use graticule_node_base::terminal::is_unprintable;
use graticule_node_base::text::{Ipv4Text, is_plain_json};

/// A key with the punctuation around it, as literals: each is copied in one operation of known length.
#[derive(Clone, Copy)]
pub(super) struct Key {
    /// What precedes a number, a list or a constant.
    plain: &'static str,
    /// What precedes the contents of a string.
    quoted: &'static str,
}

impl Key {
    pub(super) const fn new(plain: &'static str, quoted: &'static str) -> Self {
        Self { plain, quoted }
    }
}

macro_rules! key {
    ($name:literal) => {
        const { crate::access_log::json::Key::new(concat!(",\"", $name, "\":"), concat!(",\"", $name, "\":\"")) }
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

    /// Ends the object and its line.
    #[inline(always)]
    pub(super) fn end(mut self) {
        self.raw("}\n");
    }

    /// Writes JSON text as it is.
    #[inline(always)]
    pub(super) fn raw(&mut self, text: impl AsRef<[u8]>) {
        self.0.extend_from_slice(text.as_ref());
    }

    /// Writes a string, with escapes if it needs any.
    #[inline(always)]
    pub(super) fn text(&mut self, key: Key, value: impl AsRef<[u8]>) {
        let value = value.as_ref();
        if is_plain_json(value) {
            self.label(key, value);
        } else {
            self.raw(key.plain);
            escape(value, self.0);
        }
    }

    /// Writes a string that needs no escapes: a name, an id or a label.
    #[inline(always)]
    pub(super) fn label(&mut self, key: Key, value: impl AsRef<[u8]>) {
        self.put_between(key.quoted.as_bytes(), value.as_ref(), b"\"");
    }

    #[inline(always)]
    pub(super) fn optional(&mut self, key: Key, value: Option<impl AsRef<[u8]>>) {
        match value {
            Some(value) => self.label(key, value),
            None => self.null(key),
        }
    }

    #[inline(always)]
    pub(super) fn null(&mut self, key: Key) {
        self.put_between(key.plain.as_bytes(), &[], b"null");
    }

    #[inline(always)]
    pub(super) fn number(&mut self, key: Key, value: u64) {
        self.digits(key.plain, value, &[]);
    }

    pub(super) fn numbers(&mut self, key: Key, values: &[u32]) {
        self.put_between(key.plain.as_bytes(), &[], b"[");
        for (position, value) in values.iter().enumerate() {
            self.digits(if position == 0 { "" } else { "," }, (*value).into(), &[]);
        }
        self.raw("]");
    }

    /// Writes an address followed by `suffix`, which needs no escapes.
    #[inline(always)]
    pub(super) fn network(&mut self, key: Key, address: IpAddr, suffix: &str) {
        let key = key.quoted.as_bytes();
        match address {
            IpAddr::V4(address) => self.put_between(key, Ipv4Text::new(address).as_bytes(), &[]),
            IpAddr::V6(address) => self.put_between(key, address.to_string().as_bytes(), &[]),
        }
        self.put_between(&[], suffix.as_bytes(), b"\"");
    }

    /// Writes the address of a socket.
    #[inline(always)]
    pub(super) fn address(&mut self, key: Key, value: SocketAddr) {
        let SocketAddr::V4(value) = value else { return self.label(key, value.to_string()) };
        self.put_between(key.quoted.as_bytes(), Ipv4Text::new(*value.ip()).as_bytes(), &[]);
        self.digits(":", value.port().into(), b"\"");
    }

    #[inline(always)]
    pub(super) fn boolean(&mut self, key: Key, value: bool) {
        self.put_between(key.plain.as_bytes(), if value { b"true" } else { b"false" }, &[]);
    }

    /// Writes a duration in milliseconds with three decimal places, or `null`.
    #[inline(always)]
    pub(super) fn milliseconds(&mut self, key: Key, value: Option<Duration>) {
        let Some(value) = value else { return self.null(key) };
        let micros = value.as_micros() as u64;
        let [hundreds, tens, ones] = three_digits(micros);
        self.digits(key.plain, micros / 1_000, &[b'.', hundreds, tens, ones]);
    }

    /// Writes a list of those strings that are present, which need no escapes.
    #[inline(always)]
    pub(super) fn labels(&mut self, key: Key, [first, second]: [Option<&str>; 2]) {
        self.put_between(key.plain.as_bytes(), &[], b"[");
        if let Some(first) = first.or(second) {
            self.put_between(b"\"", first.as_bytes(), b"\"");
        }
        if let Some(second) = first.and(second) {
            self.put_between(b",\"", second.as_bytes(), b"\"");
        }
        self.raw("]");
    }

    /// Writes a number in decimal digits, between two constants.
    #[inline(always)]
    fn digits(&mut self, before: &str, value: u64, after: &[u8]) {
        let before = before.as_bytes();
        match value {
            0..10 => self.put_between(before, &[b'0' + value as u8], after),
            10..100 => self.put_between(before, &three_digits(value)[1..], after),
            100..1_000 => self.put_between(before, &three_digits(value), after),
            _ => self.put_between(before, itoa::Buffer::new().format(value).as_bytes(), after),
        }
    }

    #[inline(always)]
    fn put_between(&mut self, before: &[u8], value: &[u8], after: &[u8]) {
        self.raw(before);
        self.raw(value);
        self.raw(after);
    }
}

/// Writes a quoted string, with escapes also for the characters that would control a terminal.
#[cold]
fn escape(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for letter in String::from_utf8_lossy(text).chars() {
        match letter {
            '"' => out.extend_from_slice(b"\\\""),
            '\\' => out.extend_from_slice(b"\\\\"),
            _ if is_unprintable(letter) => out.extend(format!("\\u{:04x}", u32::from(letter)).bytes()),
            _ => out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    out.push(b'"');
}

/// Returns the last three decimal digits of a number.
#[inline]
pub(super) fn three_digits(value: u64) -> [u8; 3] {
    THREE_DIGITS[(value % 1_000) as usize]
}

static THREE_DIGITS: [[u8; 3]; 1_000] = {
    let mut digits = [[0; 3]; 1_000];
    let mut value = 0;
    while value < digits.len() {
        digits[value] = [DIGITS[value / 100], DIGITS[value / 10 % 10], DIGITS[value % 10]];
        value += 1;
    }
    digits
};
const DIGITS: &[u8; 10] = b"0123456789";

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    /// Returns the text of the value that `write` adds with the given key.
    fn written(write: impl FnOnce(&mut Object<'_>, Key)) -> String {
        let mut out = Vec::new();
        let mut object = Object::new(&mut out);
        write(&mut object, key!("a"));
        object.end();
        let line = String::from_utf8(out).unwrap();
        line.strip_prefix(",\"a\":").unwrap().strip_suffix("}\n").unwrap().to_owned()
    }

    /// The search for escapes reads many bytes at a time, so the position and the length matter.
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

    #[test]
    fn characters_that_control_a_terminal_are_escaped() {
        let text = written(|object, key| object.text(key, "/\u{e9}\u{7f}\u{9b}\u{202e}"));
        assert_eq!(text, "\"/\u{e9}\\u007f\\u009b\\u202e\"");
    }

    #[test]
    fn numbers_match_the_standard_library() {
        for number in (0..1_100).chain([u64::MAX]) {
            assert_eq!(written(|object, key| object.number(key, number)), number.to_string());
        }
    }

    #[test]
    fn socket_addresses_have_their_standard_format() {
        for address in ["0.0.0.0:0", "9.10.99.100:80", "255.255.255.255:65535", "[::1]:1", "[fe80::1%7]:443"]
        {
            let text = written(|object, key| object.address(key, address.parse().unwrap()));
            assert_eq!(text, format!(r#""{address}""#));
        }
    }

    #[test]
    fn list_contains_the_values_that_are_present() {
        let list = |values: [Option<&str>; 2]| written(|object, key| object.labels(key, values));
        assert_eq!(list([None, None]), "[]");
        assert_eq!(list([None, Some("b")]), r#"["b"]"#);
        assert_eq!(list([Some("a"), Some("b")]), r#"["a","b"]"#);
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
