//! Reads and writes the headers that concern the message itself.

use bytes::{BufMut, BytesMut};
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
pub(super) fn single_content_length(headers: &mut Headers) -> Result<Option<u64>, MessageError> {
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
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| u64::from(byte - b'0'));
    let append = |number: u64, byte| number.checked_mul(10)?.checked_add(digit(byte)?);
    let length = digits.iter().try_fold(0, append).filter(|_| !digits.is_empty())?;
    (length <= LENGTH_MAX).then_some(length)
}

/// Recipients with signed numbers would read longer bodies as negative.
const LENGTH_MAX: u64 = i64::MAX as u64;
