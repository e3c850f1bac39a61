//! Reads and writes the head of a response.

use std::mem::MaybeUninit;

use bytes::{BufMut, BytesMut};
use graticule_node_base::text::visible_bytes;
use http::{StatusCode, Version};
use httparse::{Header, ParserConfig, Response};

use super::fields::{
    content_length, correct_content_length, has_content_length, is_persistent, plain_content_length,
    write_fields,
};
use super::head::parsed_length;
use super::request::HEAD_BYTES_EXPECTED;
use super::{Framing, MessageError, RESPONSE_HEADERS_MAX};
use crate::headers::{Headers, has_ambiguous_length, has_unsupported_coding};

#[derive(Debug)]
pub struct ResponseHead {
    pub status: StatusCode,
    /// All headers, including those that concern only the connection.
    pub headers: Headers,
    /// How the end of the body is found.
    pub framing: Framing,
    /// Whether the connection can be used for another request after the body.
    pub keep_alive: bool,
}

/// Reads a response head from the beginning of `input`. Returns it with its length, or `None` if it is
/// not complete. `is_head` must be set if the request's method was HEAD, because its response has no
/// body.
pub fn read_response(input: &[u8], is_head: bool) -> Result<Option<(ResponseHead, usize)>, MessageError> {
    if let Some((status, line_bytes)) = read_line(input)
        && let Some((headers, lines_bytes)) = Headers::read(&input[line_bytes..], RESPONSE_HEADERS_MAX)
    {
        let head = finish(Version::HTTP_11, status, headers, is_head)?;
        return Ok(Some((head, line_bytes + lines_bytes)));
    }
    // Most responses have few headers. Only for others, memory is allocated.
    let mut fields = [const { MaybeUninit::uninit() }; HEADERS_EXPECTED];
    match parse(input, &mut fields, is_head) {
        Err(MessageError::TooLarge) => {
            parse(input, &mut vec![MaybeUninit::uninit(); RESPONSE_HEADERS_MAX], is_head)
        }
        result => result,
    }
}

/// Reads a status line in the form that nearly all responses have. Returns its status and length, or
/// `None` if it has another form or is not complete.
fn read_line(input: &[u8]) -> Option<(StatusCode, usize)> {
    let (code, rest) = input.strip_prefix(LINE_START)?.split_first_chunk::<CODE_BYTES>()?;
    let reason_bytes = visible_bytes(rest, b' ');
    let is_usual = rest.starts_with(b" ") && rest[reason_bytes..].starts_with(b"\r\n");
    let status = StatusCode::from_bytes(code).ok().filter(|_| is_usual)?;
    Some((status, LINE_START.len() + CODE_BYTES + reason_bytes + 2))
}

fn parse<'h>(
    input: &'h [u8],
    fields: &mut [MaybeUninit<Header<'h>>],
    is_head: bool,
) -> Result<Option<(ResponseHead, usize)>, MessageError> {
    let mut response = Response::new(&mut []);
    let strict = ParserConfig::default().parse_response_with_uninit_headers(&mut response, input, fields);
    let mut length = parsed_length(strict);
    let is_lenient = length == Err(MessageError::Syntax);
    if is_lenient {
        response = Response::new(&mut []);
        length = parsed_length(lenient().parse_response_with_uninit_headers(&mut response, input, fields));
    }
    let Some(length) = length? else { return Ok(None) };
    let status =
        response.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(MessageError::Syntax)?;
    let version = if response.version == Some(0) { Version::HTTP_10 } else { Version::HTTP_11 };
    let headers = if is_lenient {
        response.headers.iter().map(|field| (field.name, field.value)).collect()
    } else {
        Headers::parsed(&input[..length], response.headers)
    };
    let mut head = finish(version, status, headers, is_head)?;
    // HTTP/1.0 has no transfer codings, so the sender may not have framed the body as declared (RFC 9112,
    // section 6.1).
    head.keep_alive &= version != Version::HTTP_10 || !head.headers.contains("transfer-encoding");
    Ok(Some((head, length)))
}

/// Determines what the headers say about the response itself.
#[inline]
fn finish(
    version: Version,
    status: StatusCode,
    mut headers: Headers,
    is_head: bool,
) -> Result<ResponseHead, MessageError> {
    let length = plain_content_length(&headers);
    let framing = framing(status, &headers, length, is_head)?;
    if length.is_none() || !has_content_length(status) {
        correct_content_length(status, &mut headers);
    }
    let keep_alive = framing != Framing::UntilClose && is_persistent(version, &headers);
    Ok(ResponseHead { status, headers, framing, keep_alive })
}

/// Accepts spaces before the colon, and values that are folded over several lines. A proxy removes the
/// spaces, and joins the lines (RFC 9112, sections 5.1 and 5.2).
fn lenient() -> ParserConfig {
    let mut config = ParserConfig::default();
    config.allow_spaces_after_header_name_in_responses(true);
    config.allow_obsolete_multiline_headers_in_responses(true);
    config
}

/// Determines how the end of a response's body is found (RFC 9112, section 6.3). `length` is the
/// `content-length` if it is a single number.
fn framing(
    status: StatusCode,
    headers: &Headers,
    length: Option<u64>,
    is_head: bool,
) -> Result<Framing, MessageError> {
    let has_coding = headers.contains("transfer-encoding");
    if has_ambiguous_length(headers) {
        return Err(MessageError::AmbiguousLength);
    }
    if has_coding && has_unsupported_coding(headers) {
        return Err(MessageError::UnsupportedCoding);
    }
    let length = if length.is_some() { length } else { content_length(headers)? };
    Ok(if is_head || !has_body(status) {
        Framing::Length(0)
    } else if has_coding {
        Framing::Chunked
    } else {
        length.map_or(Framing::UntilClose, Framing::Length)
    })
}

/// Returns whether responses with this status have a body, even if it is empty (RFC 9112, section 6.3).
#[inline]
pub fn has_body(status: StatusCode) -> bool {
    !status.is_informational() && !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

/// Appends a response head to `output`. `framing` replaces the headers that declare the length of the
/// body; with `None`, the response has no body, and `content-length` is the length that it would have
/// with another method or status.
pub fn write_response_head(
    output: &mut BytesMut,
    version: Version,
    status: StatusCode,
    headers: &Headers,
    framing: Option<Framing>,
) {
    output.reserve(HEAD_BYTES_EXPECTED);
    if version == Version::HTTP_11 && status == StatusCode::OK {
        // The usual line takes one copy instead of five.
        output.put_slice(b"HTTP/1.1 200 OK\r\n");
    } else {
        output.put_slice(if version == Version::HTTP_10 { b"HTTP/1.0 " } else { b"HTTP/1.1 " });
        output.put_slice(status.as_str().as_bytes());
        output.put_u8(b' ');
        output.put_slice(status.canonical_reason().unwrap_or_default().as_bytes());
        output.put_slice(b"\r\n");
    }
    write_fields(output, headers, framing, has_content_length(status));
}

/// The beginning of nearly all status lines, and the number of digits after it.
const LINE_START: &[u8] = b"HTTP/1.1 ";
const CODE_BYTES: usize = 3;
/// The number of headers up to which reading a response allocates no memory for them.
const HEADERS_EXPECTED: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Option<(ResponseHead, usize)>, MessageError> {
        read_response(text.as_bytes(), false)
    }

    #[test]
    fn status_has_three_digits_after_a_version_of_http_1() {
        for line in [
            "HTTP/1.1 20 OK",
            "HTTP/1.1 2000 OK",
            "HTTP/1.1 099 OK",
            "HTTP/1.1 2x0 OK",
            "HTTP/2 200 OK",
            "ICY 200 OK",
        ] {
            assert_eq!(read(&format!("{line}\r\n\r\n")).unwrap_err(), MessageError::Syntax, "{line}");
        }
    }

    #[test]
    fn reason_phrase_may_be_empty_or_contain_tabs_and_other_than_ascii() {
        for reason in ["", "Not\tFound", "Página não encontrada"] {
            let text = format!("HTTP/1.1 404 {reason}\r\n\r\n");
            let (head, length) = read(&text).unwrap().unwrap();
            assert_eq!((head.status, length), (StatusCode::NOT_FOUND, text.len()), "{reason}");
        }
    }

    #[test]
    fn careless_head_is_incomplete_until_its_empty_line_and_has_the_same_limit() {
        let text = "HTTP/1.1 200 OK\r\na : b\r\n c\r\n\r\n";
        assert!((0..text.len()).all(|received| read(&text[..received]).unwrap().is_none()));
        let with_lines =
            |count| read(&format!("HTTP/1.1 200 OK\r\n{}\r\n", "a : b\r\n".repeat(count))).map(drop);
        assert_eq!(with_lines(RESPONSE_HEADERS_MAX), Ok(()));
        assert_eq!(with_lines(RESPONSE_HEADERS_MAX + 1), Err(MessageError::TooLarge));
    }

    #[test]
    fn space_before_the_colon_hides_no_second_length() {
        let text = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\ntransfer-encoding : chunked\r\n\r\n";
        assert_eq!(read(text).unwrap_err(), MessageError::AmbiguousLength);
    }

    #[test]
    fn connection_is_closed_after_a_response_of_http_1_0_with_a_transfer_coding() {
        let keeps = |version: &str| {
            let text = format!(
                "HTTP/{version} 200 OK\r\nconnection: keep-alive\r\ntransfer-encoding: chunked\r\n\r\n"
            );
            read(&text).unwrap().unwrap().0.keep_alive
        };
        assert_eq!(["1.0", "1.1"].map(keeps), [false, true]);
    }
}
