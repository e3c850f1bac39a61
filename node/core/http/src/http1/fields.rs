//! Reads and writes the headers that concern the message itself.

use bytes::{BufMut, BytesMut};
use graticule_node_base::text::parse_decimal;
use http::{StatusCode, Version};

use super::{Framing, MessageError};
use crate::headers::{Headers, Kind, KindSet};

/// Returns the value of `content-length` if it has one line with a single number, as in nearly all
/// messages.
pub(super) fn plain_content_length(headers: &Headers) -> Option<u64> {
    headers.only(Kind::Length).and_then(decimal)
}

/// Returns the value of `content-length`, which may be repeated if all values are equal (RFC 9110,
/// section 8.6).
pub(super) fn content_length(headers: &Headers) -> Result<Option<u64>, MessageError> {
    let mut length = None;
    for line in headers.get_all("content-length") {
        for value in line.split(|byte| *byte == b',') {
            let value = decimal(value.trim_ascii()).ok_or(MessageError::Syntax)?;
            if length.replace(value).is_some_and(|before| before != value) {
                return Err(MessageError::AmbiguousLength);
            }
        }
    }
    Ok(length)
}

/// Returns the value of `content-length` in a request, which must not be a list. Removes repeated lines.
pub(crate) fn single_content_length(headers: &mut Headers) -> Result<Option<u64>, MessageError> {
    if !headers.may_have(Kind::Length) {
        return Ok(None);
    }
    let Some(first) = headers.get("content-length") else { return Ok(None) };
    let length = decimal(first).ok_or(MessageError::Syntax)?;
    let is_repeated = headers.get_all("content-length").nth(1).is_some();
    if is_repeated {
        if headers.get_all("content-length").any(|line| decimal(line) != Some(length)) {
            return Err(MessageError::AmbiguousLength);
        }
        headers.insert("content-length", length.to_string());
    }
    Ok(Some(length))
}

/// Makes the `content-length` of a response valid: some backends repeat it, or send it with a status
/// that has no content.
pub fn correct_content_length(status: StatusCode, headers: &mut Headers) {
    if !has_content_length(status) {
        return headers.remove("content-length");
    }
    let Some(line) = headers.get("content-length") else { return };
    if headers.get_only("content-length").is_none_or(|line| line.contains(&b',')) {
        // Lengths that contradict each other have been refused.
        let first = line.split(|byte| *byte == b',').next().unwrap_or_default().trim_ascii().to_vec();
        headers.insert("content-length", first);
    }
}

/// Returns whether responses with this status may have a `content-length` (RFC 9110, section 8.6).
pub(super) fn has_content_length(status: StatusCode) -> bool {
    !status.is_informational() && status != StatusCode::NO_CONTENT
}

/// Returns whether a connection stays open after a message (RFC 9112, section 9.3).
pub(super) fn is_persistent(version: Version, headers: &Headers) -> bool {
    match headers.only(Kind::Connection) {
        None if !headers.contains("connection") => return version != Version::HTTP_10,
        Some(b"keep-alive") => return true,
        _ => {}
    }
    !headers.has_element("connection", "close")
        && (version != Version::HTTP_10 || headers.has_element("connection", "keep-alive"))
}

/// Appends all header lines and the empty line after them. `framing` replaces the headers that declare
/// the length of the body. Without it, `content-length` is written only if `keeps_length` is set.
pub(super) fn write_fields(
    output: &mut BytesMut,
    headers: &Headers,
    framing: Option<Framing>,
    keeps_length: bool,
) {
    let is_unchanged = match framing {
        Some(Framing::Length(length)) => plain_content_length(headers) == Some(length),
        Some(Framing::Chunked | Framing::UntilClose) => false,
        None => keeps_length,
    };
    let skipped = KindSet::EMPTY.with(Kind::Coding);
    headers.write_except(output, if is_unchanged { skipped } else { skipped.with(Kind::Length) });
    match framing {
        Some(Framing::Length(length)) if !is_unchanged => {
            write_field(output, "content-length", length.to_string().as_bytes());
        }
        Some(Framing::Chunked) => write_field(output, "transfer-encoding", b"chunked"),
        _ => {}
    }
    output.put_slice(b"\r\n");
}

/// Appends one header line.
pub(super) fn write_field(output: &mut BytesMut, name: &str, value: &[u8]) {
    output.put_slice(name.as_bytes());
    output.put_slice(b": ");
    output.put_slice(value);
    output.put_slice(b"\r\n");
}

fn decimal(digits: &[u8]) -> Option<u64> {
    parse_decimal(digits).filter(|length| *length <= LENGTH_MAX)
}

/// Recipients with signed numbers would read longer bodies as negative.
const LENGTH_MAX: u64 = i64::MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    fn lengths(lines: &[&str]) -> Headers {
        lines.iter().map(|line| ("content-length", *line)).collect()
    }

    #[test]
    fn length_has_only_digits_and_fits_into_a_signed_number() {
        assert_eq!(decimal(b"9223372036854775807"), Some(i64::MAX.unsigned_abs()));
        assert_eq!(decimal(b"000000000000000000000007"), Some(7));
        for text in ["9223372036854775808", "18446744073709551617", "", "-0", "0x1", "1 0", "1.0", "1e3", "٣"]
        {
            assert_eq!(decimal(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn repeated_lengths_are_compared_as_numbers() {
        assert_eq!(content_length(&lengths(&["7, 07", "007"])), Ok(Some(7)));
        let mut request = lengths(&["07", "7"]);
        assert_eq!(single_content_length(&mut request), Ok(Some(7)));
        assert_eq!(request, lengths(&["7"]));
    }

    #[test]
    fn invalid_value_beside_a_valid_length_is_not_ignored() {
        for lines in [&["7,"][..], &[",7"], &["7", ""], &["7", "x"]] {
            assert!(content_length(&lengths(lines)).is_err(), "{lines:?}");
            assert!(single_content_length(&mut lengths(lines)).is_err(), "{lines:?}");
        }
    }

    #[test]
    fn close_outweighs_keep_alive_in_any_line() {
        for lines in [&["keep-alive, close"][..], &["keep-alive", "close"], &["CLOSE", "keep-alive"]] {
            let headers: Headers = lines.iter().map(|line| ("connection", *line)).collect();
            assert!(
                !is_persistent(Version::HTTP_11, &headers) && !is_persistent(Version::HTTP_10, &headers),
                "{lines:?}"
            );
        }
        assert!(is_persistent(Version::HTTP_11, &Headers::from_iter([("connection", "closed, x-close")])));
    }

    #[test]
    fn correct_length_keeps_its_place_and_a_repeated_one_is_written_once() {
        let written = |mut headers: Headers| {
            headers.append("a", "b");
            let mut output = BytesMut::new();
            write_fields(&mut output, &headers, Some(Framing::Length(7)), false);
            output
        };
        assert_eq!(written(lengths(&["7"])), "content-length: 7\r\na: b\r\n\r\n");
        assert_eq!(written(lengths(&["7", "7"])), "a: b\r\ncontent-length: 7\r\n\r\n");
    }
}
