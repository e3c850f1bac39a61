//! Reads header lines from the text of a message.

use super::{ADDED_BYTES, ADDED_LINES, Headers, LINE_END, SEPARATOR, hash};
use crate::headers::kind::Kind;
use crate::text::{HIGH_BITS, ONES, WORD_BYTES, visible_bytes};

impl Headers {
    /// Reads the lines at the beginning of `input`, up to the empty line after them. Returns them with
    /// the number of bytes that they take, including the empty line.
    ///
    /// Returns `None` if there are more than `lines_max` lines, or if they do not have the form in which
    /// nearly all messages are written: `name: value`, with a name of letters, digits and `-`, and a
    /// value in ASCII. `httparse` reads every form, but takes twice as long.
    pub(crate) fn read(input: &[u8], lines_max: usize) -> Option<(Self, usize)> {
        let usual = &input[..input.len().min(USUAL_BYTES_MAX)];
        let mut headers = Self::with_capacity(USUAL_LINES + ADDED_LINES, usual.len() + ADDED_BYTES);
        headers.text.extend_from_slice(usual);
        // The last value is compared in whole words, too.
        headers.text.extend_from_slice(&[0; WORD_BYTES]);
        let mut start = 0;
        while !headers.text[start..].starts_with(LINE_END) {
            let (name_bytes, value_bytes) = read_line(&mut headers.text[start..])?;
            if headers.lines.len() == lines_max {
                return None;
            }
            let name = &headers.text[start..start + name_bytes];
            let hash = hash(name);
            let kind = Kind::of_hashed(name, hash);
            headers.push(start, (name_bytes, value_bytes), (hash, kind, false));
            start += name_bytes + SEPARATOR.len() + value_bytes + LINE_END.len();
        }
        headers.text.truncate(start);
        Some((headers, start + LINE_END.len()))
    }

    /// Returns the headers that `httparse` has found in `head`.
    pub(crate) fn parsed(head: &[u8], fields: &[httparse::Header<'_>]) -> Self {
        let offset = |part: &[u8]| part.as_ptr().addr() - head.as_ptr().addr();
        let Some(first) = fields.first().map(|field| offset(field.name.as_bytes())) else {
            return Self::new();
        };
        let mut headers = Self::with_capacity(fields.len() + ADDED_LINES, head.len() + ADDED_BYTES);
        headers.text.extend_from_slice(&head[first..]);
        for field in fields {
            let (start, name_bytes) = (offset(field.name.as_bytes()), field.name.len());
            let (value, value_end) = (offset(field.value), offset(field.value) + field.value.len());
            let is_canonical = value == start + name_bytes + SEPARATOR.len()
                && head[start + name_bytes + 1] == b' '
                && head[value_end..].starts_with(LINE_END);
            if is_canonical {
                headers.add(start - first, name_bytes, field.value.len());
            } else {
                headers.append(field.name, field.value);
            }
        }
        headers
    }

    /// Creates headers without lines, with `text` from which lines can be [added](Self::add_line).
    /// Reserves capacity for `lines` lines.
    pub(crate) fn with_text(lines: usize, text: &[u8]) -> Self {
        let mut headers = Self::with_capacity(lines, text.len() + ADDED_BYTES);
        headers.text.extend_from_slice(text);
        headers
    }

    /// Returns the name and value at the beginning of `text` if they have these lengths and are written
    /// as a line.
    pub(crate) fn split_line(text: &[u8], name_bytes: usize, value_bytes: usize) -> Option<(&[u8], &[u8])> {
        let (name, rest) = text.split_at_checked(name_bytes)?;
        let (value, rest) = rest.strip_prefix(SEPARATOR)?.split_at_checked(value_bytes)?;
        rest.starts_with(LINE_END).then_some((name, value))
    }

    /// Adds the line with these lengths that begins at `start` in the text, and returns where the next one
    /// begins. Returns `None` unless the name consists of lower-case letters, digits and `-`, and the value
    /// of visible ASCII characters and spaces. [`split_line`](Self::split_line) must accept the line.
    pub(crate) fn add_usual_line(
        &mut self,
        start: usize,
        name_bytes: usize,
        value_bytes: usize,
    ) -> Option<usize> {
        let line = &self.text[start..];
        // The value ends at the line end, which is not visible.
        let is_usual = is_usual_name(line, name_bytes)
            && visible_bytes(&line[name_bytes + SEPARATOR.len()..], b' ') == value_bytes;
        if !is_usual {
            return None;
        }
        let name = &line[..name_bytes];
        let hash = hash(name);
        let kind = Kind::of_hashed(name, hash);
        self.push(start, (name_bytes, value_bytes), (hash, kind, false));
        Some(start + name_bytes + SEPARATOR.len() + value_bytes + LINE_END.len())
    }

    /// Adds the valid line that begins at `start` in the text. Returns where the next one begins.
    pub(crate) fn add_line(&mut self, start: usize, name_bytes: usize, value_bytes: usize) -> usize {
        self.add(start, name_bytes, value_bytes);
        start + name_bytes + SEPARATOR.len() + value_bytes + LINE_END.len()
    }
}

/// Makes the name of the line at the beginning of `text` lower case. Returns the lengths of name and
/// value, or `None` if the line is not complete or does not have the usual form.
fn read_line(text: &mut [u8]) -> Option<(usize, usize)> {
    let name_bytes = read_name(text);
    // Chunks of constant length are compared as numbers.
    let (separator, value) = text.get(name_bytes..)?.split_first_chunk()?;
    let value_bytes = visible_bytes(value, b' ');
    let end = value.get(value_bytes..)?.first_chunk()?;
    // The byte before an empty value is the space of the separator.
    let last = text[name_bytes + SEPARATOR.len() + value_bytes - 1];
    let is_usual = name_bytes > 0 && value[0] != b' ' && last != b' ';
    (is_usual && *separator == *b": " && *end == *b"\r\n").then_some((name_bytes, value_bytes))
}

/// Makes the name at the beginning of `text` lower case, eight bytes at a time, and returns its length.
/// The name ends before the first byte that is neither a letter nor a digit nor `-`.
fn read_name(text: &mut [u8]) -> usize {
    for (at, word) in text.as_chunks_mut::<WORD_BYTES>().0.iter_mut().enumerate() {
        let bytes = u64::from_le_bytes(*word);
        let ends = other_bytes(bytes);
        // All bits before the first end.
        let of_name = ends.wrapping_sub(1) & !ends;
        *word = (bytes | CASE_BITS & of_name).to_le_bytes();
        if ends != 0 {
            return at * WORD_BYTES + ends.trailing_zeros() as usize / 8;
        }
    }
    0
}

/// Returns whether the first `name_bytes` of `text` are lower-case letters, digits and `-`. May return false
/// for the last bytes of a text, because it compares eight at a time.
fn is_usual_name(text: &[u8], name_bytes: usize) -> bool {
    let words = text.as_chunks::<WORD_BYTES>().0.iter().zip((0..name_bytes).step_by(WORD_BYTES));
    let mut checked = 0;
    for (word, at) in words {
        let word = u64::from_le_bytes(*word);
        let unused_bits = (WORD_BYTES - (name_bytes - at).min(WORD_BYTES)) * 8;
        // Of these characters, only upper-case letters do not have the case bit.
        if (other_bytes(word) | (!word & CASE_BITS)) & (u64::MAX >> unused_bits) != 0 {
            return false;
        }
        checked = at + WORD_BYTES;
    }
    name_bytes > 0 && checked >= name_bytes
}

/// Returns a word with 1 in the place of each byte that is neither a letter nor a digit nor `-`.
fn other_bytes(word: u64) -> u64 {
    let ascii = word & !HIGH_BITS;
    // Sets the highest bit of each byte that is at least `first`. Nothing is carried over between bytes
    // below 0x80.
    let from = |word: u64, first: u8| word + ONES * u64::from(0x80 - first);
    let lower = ascii | CASE_BITS;
    let is_letter = from(lower, b'a') & !from(lower, b'z' + 1);
    let is_digit = from(ascii, b'0') & !from(ascii, b'9' + 1);
    let is_hyphen = HIGH_BITS - (ascii ^ (ONES * u64::from(b'-')));
    (!(is_letter | is_digit | is_hyphen) | word) >> 7 & ONES
}

/// Makes the name at the beginning of `text` lower case, eight bytes at a time. Returns whether it
/// contains `_`. The name must be a token (RFC 9110, section 5.6.2).
pub(super) fn make_lower_case(text: &mut [u8], name_bytes: usize) -> bool {
    let mut at = 0;
    while at < name_bytes {
        let word = text.get_mut(at..).and_then(<[u8]>::first_chunk_mut);
        let Some(word) = word else { return make_lower_case_slowly(&mut text[..name_bytes]) };
        let bytes = u64::from_le_bytes(*word);
        let unused_bits = (WORD_BYTES - (name_bytes - at).min(WORD_BYTES)) * 8;
        let of_name = u64::MAX >> unused_bits;
        // Of all characters of tokens, only upper-case letters, `^` and `_` do not have this bit.
        let lower = bytes | CASE_BITS & of_name;
        let is_special = (bytes & !(HIGH_BITS | ONES)) ^ (ONES * u64::from(b'^'));
        if is_special.wrapping_sub(ONES) & !is_special & HIGH_BITS & of_name != 0 {
            return make_lower_case_slowly(&mut text[..name_bytes]);
        }
        *word = lower.to_le_bytes();
        at += WORD_BYTES;
    }
    false
}

/// Like [`make_lower_case`], for short lines at the end of the buffer and names with special characters.
#[cold]
fn make_lower_case_slowly(name: &mut [u8]) -> bool {
    name.make_ascii_lowercase();
    name.contains(&b'_')
}

/// The bit that distinguishes lower-case letters from upper-case ones.
const CASE_BITS: u64 = 0x20 * ONES;
/// Longer heads are read by `httparse`. What follows a head is copied with it, up to this length.
const USUAL_BYTES_MAX: usize = 4 * 1024;
/// The number of received lines for which capacity is reserved.
const USUAL_LINES: usize = 8;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reads header lines with `httparse`. Returns them with their length; `None` if they are invalid or
    /// incomplete.
    fn parsed(head: &[u8]) -> Option<(Headers, usize)> {
        let mut fields = [httparse::EMPTY_HEADER; 8];
        let httparse::Status::Complete((length, fields)) = httparse::parse_headers(head, &mut fields).ok()?
        else {
            return None;
        };
        Some((Headers::parsed(head, fields), length))
    }

    #[test]
    fn received_lines_are_normalized() {
        let head = b"X-Long-NAME_: Value \r\nb:1\r\nC:  2\r\nd: 3\ne:\r\n\r\n";
        let (headers, length) = parsed(head).unwrap();
        let expected = [("x-long-name_", "Value"), ("b", "1"), ("c", "2"), ("d", "3"), ("e", "")];
        assert_eq!((headers, length), (Headers::from_iter(expected), head.len()));
        assert_eq!(Headers::read(head, 8), None);
    }

    #[test]
    fn usual_lines_are_read_up_to_the_empty_line() {
        let head = b"Host: a.example\r\nUser-Agent: a (b; c) d/1\r\n\r\nGET";
        assert_eq!(Headers::read(head, 2), parsed(head));
        assert_eq!(Headers::read(head, 2).unwrap().1, head.len() - 3);
        assert_eq!(Headers::read(head, 1), None);
        assert_eq!(Headers::read(b"\r\n", 0), Some((Headers::new(), 2)));
        for length in 0..head.len() - 3 {
            assert_eq!(Headers::read(&head[..length], 8), None, "{length}");
        }
    }

    proptest! {
        #[test]
        fn lines_that_are_read_are_those_that_httparse_finds(
            lines in prop::collection::vec(("[A-Za-z-]{0,9}[ -~]?", "(: ?)?", "[ -~]{0,20}[\\x00-\\xff]?", "\r?\n?"), 0..5),
        ) {
            let lines = lines.into_iter().map(|(name, separator, value, end)| [name, separator, value, end].concat());
            let head = [lines.collect::<String>(), "\r\n\r\n".to_owned()].concat().into_bytes();
            if let Some(read) = Headers::read(&head, 8) {
                prop_assert_eq!(Some(read), parsed(&head));
            }
        }

        #[test]
        fn lines_in_the_usual_form_are_read(
            lines in prop::collection::vec(("[A-Za-z0-9-]{1,20}", "[!-~]([ -~]{0,30}[!-~])?"), 0..8),
        ) {
            let lines = lines.iter().map(|(name, value)| [name, ": ", value, "\r\n"].concat());
            let head = lines.chain(["\r\n".to_owned()]).collect::<String>();
            let (headers, length) = Headers::read(head.as_bytes(), 8).unwrap();
            prop_assert_eq!(length, head.len());
            prop_assert_eq!(Some((headers, length)), parsed(head.as_bytes()));
        }

        #[test]
        fn usual_lines_are_added_like_others(name in "[a-z0-9-]{1,20}[!A-Z_]?", value in "[ -~]{0,20}[\\x00-\\xff]?") {
            let text = [&name, ": ", &value, "\r\n", "next-line: 1\r\n"].concat();
            let [mut usual, mut other] = [(); 2].map(|()| Headers::with_text(1, text.as_bytes()));
            let next = usual.add_usual_line(0, name.len(), value.len());
            let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
            let is_usual = name.bytes().all(is_name) && value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
            prop_assert_eq!(next.is_some(), is_usual);
            if is_usual {
                prop_assert_eq!(next, Some(other.add_line(0, name.len(), value.len())));
                prop_assert_eq!(usual, other);
            }
        }

        #[test]
        fn make_lower_case_matches_the_standard_library(name in "[!#$%&'*+.^_`|~0-9A-Za-z-]{0,40}", more in "[ -~]{0,12}") {
            let mut text = [&name[..], &more].concat().into_bytes();
            let has_underscore = make_lower_case(&mut text, name.len());
            prop_assert_eq!(has_underscore, name.contains('_'));
            prop_assert_eq!(text, [name.to_ascii_lowercase(), more].concat().into_bytes());
        }
    }
}
