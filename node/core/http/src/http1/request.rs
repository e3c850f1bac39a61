//! Reads and writes the head of a request.

use std::mem::MaybeUninit;

use bytes::{BufMut, BytesMut};
use graticule_node_base::text::visible_bytes;
use http::uri::{self, PathAndQuery};
use http::{Method, Uri, Version};
use httparse::{Header, ParserConfig, Request};

use super::fields::{is_persistent, single_content_length, write_field, write_fields};
use super::head::parsed_length;
use super::{Framing, MessageError};
use crate::headers::Headers;

#[derive(Debug)]
pub struct RequestHead {
    pub method: Method,
    /// The target, in any form.
    pub target: uri::Parts,
    /// HTTP/1.0 or HTTP/1.1.
    pub version: Version,
    /// All headers, including those that concern only the connection.
    pub headers: Headers,
    /// How the end of the body is found.
    pub framing: Framing,
    /// Whether the client may send another request on the connection.
    pub keep_alive: bool,
}

/// Reads a request head with at most `headers_max` headers from the beginning of `input`. Returns it
/// with its length, or `None` if it is not complete.
pub fn read_request(input: &[u8], headers_max: usize) -> Result<Option<(RequestHead, usize)>, MessageError> {
    if let Some((line, line_bytes)) = read_line(input)
        && let Some((headers, lines_bytes)) = Headers::read(&input[line_bytes..], headers_max)
    {
        return finish(line, headers).map(|head| Some((head, line_bytes + lines_bytes)));
    }
    // Most requests have few headers. Only for others, memory is allocated.
    let mut fields = [const { MaybeUninit::uninit() }; HEADERS_EXPECTED];
    match parse(input, &mut fields[..headers_max.min(HEADERS_EXPECTED)]) {
        Err(MessageError::TooLarge) if headers_max > HEADERS_EXPECTED => {
            parse(input, &mut vec![MaybeUninit::uninit(); headers_max])
        }
        result => result,
    }
}

/// Returns [`MessageError::TargetTooLong`] if that is why the head at the beginning of `input` cannot be read within
/// `head_bytes_max`, otherwise `error`.
#[cold]
pub fn blame_target(error: MessageError, input: &[u8], head_bytes_max: usize) -> MessageError {
    let line = input.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default();
    let target = line.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
    let fills_head = error == MessageError::TooLarge && !target.is_empty() && line.len() >= head_bytes_max;
    if fills_head || target.len() > TARGET_BYTES_MAX { MessageError::TargetTooLong } else { error }
}

/// The parts of a request line.
struct ReceivedLine {
    method: Method,
    target: uri::Parts,
    version: Version,
}

/// Reads a request line in the form that nearly all requests have: HTTP/1.1, and a target that begins
/// with `/`. Returns it with its length, or `None` if it has another form or is not complete.
fn read_line(input: &[u8]) -> Option<(ReceivedLine, usize)> {
    let method = &input[..visible_bytes(input, b'!')];
    let target = input[method.len()..].strip_prefix(b" ")?;
    let target = &target[..visible_bytes(target, b'!')];
    let length = method.len() + 1 + target.len() + LINE_REST.len();
    let is_usual = target.starts_with(b"/") && input.get(..length)?.ends_with(LINE_REST);
    // Parsing removes a fragment.
    let is_whole = |parsed: &PathAndQuery| parsed.as_str().len() == target.len();
    let mut parts = uri::Parts::default();
    parts.path_and_query =
        Some(PathAndQuery::try_from(target).ok().filter(|parsed| is_usual && is_whole(parsed))?);
    let method = Method::from_bytes(method).ok()?;
    Some((ReceivedLine { method, target: parts, version: Version::HTTP_11 }, length))
}

fn parse<'h>(
    input: &'h [u8],
    fields: &mut [MaybeUninit<Header<'h>>],
) -> Result<Option<(RequestHead, usize)>, MessageError> {
    let mut request = Request::new(&mut []);
    let parsed = ParserConfig::default().parse_request_with_uninit_headers(&mut request, input, fields);
    let Some(length) = parsed_length(parsed)? else { return Ok(None) };
    let (Some(method), Some(target)) = (request.method, request.path) else {
        return Err(MessageError::Syntax);
    };
    // A target has no fragment (RFC 9112, section 3.2), and servers disagree on whether `#` ends it.
    if target.contains('#') {
        return Err(MessageError::Syntax);
    }
    let method = Method::from_bytes(method.as_bytes()).map_err(|_| MessageError::Syntax)?;
    let version = if request.version == Some(0) { Version::HTTP_10 } else { Version::HTTP_11 };
    let target = read_target(target).or_else(|()| read_target(&with_encoded_query(target)));
    let target = target.map_err(|()| MessageError::Syntax)?;
    let headers = Headers::parsed(&input[..length], request.headers);
    finish(ReceivedLine { method, target, version }, headers).map(|head| Some((head, length)))
}

/// Determines what the headers say about the request itself.
#[inline]
fn finish(line: ReceivedLine, mut headers: Headers) -> Result<RequestHead, MessageError> {
    let ReceivedLine { method, target, version } = line;
    let framing = framing(version, &mut headers)?;
    let keep_alive = is_persistent(version, &headers);
    Ok(RequestHead { method, target, version, headers, framing, keep_alive })
}

fn read_target(target: &str) -> Result<uri::Parts, ()> {
    if !target.starts_with('/') {
        return Uri::try_from(target).map(Uri::into_parts).map_err(drop);
    }
    let mut parts = uri::Parts::default();
    parts.path_and_query = Some(PathAndQuery::try_from(target).map_err(drop)?);
    Ok(parts)
}

/// Encodes characters that some clients send in queries as they are, although RFC 3986 does not allow
/// them there.
fn with_encoded_query(target: &str) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = query.replace('"', "%22").replace('<', "%3C").replace('>', "%3E");
    format!("{path}?{query}")
}

/// Determines how the end of a request's body is found (RFC 9112, section 6.3). A request that
/// recipients could read in two ways is refused, because it can hide another request.
fn framing(version: Version, headers: &mut Headers) -> Result<Framing, MessageError> {
    if !headers.contains("transfer-encoding") {
        return single_content_length(headers).map(|length| Framing::Length(length.unwrap_or_default()));
    }
    if headers.contains("content-length") {
        return Err(MessageError::AmbiguousLength);
    }
    let codings = headers.get_all("transfer-encoding").next_back().unwrap_or_default();
    let last = codings.rsplit(|byte| *byte == b',').next().unwrap_or_default();
    let is_chunked = last.trim_ascii().eq_ignore_ascii_case(b"chunked");
    // HTTP/1.0 has no transfer codings, so its recipients would ignore this one.
    if is_chunked && version == Version::HTTP_11 { Ok(Framing::Chunked) } else { Err(MessageError::Syntax) }
}

/// The first line of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestLine<'a> {
    pub method: &'a Method,
    /// The path and query, or another form of the target.
    pub target: &'a str,
}

/// Appends a request head to `output`. `framing` replaces the headers that declare the length of the
/// body; with `None`, the request has neither a body nor such a header. `options` are those of the
/// connection; empty if there are none.
pub fn write_request_head(
    output: &mut BytesMut,
    line: RequestLine<'_>,
    headers: &Headers,
    framing: Option<Framing>,
    options: &str,
) {
    output.reserve(HEAD_BYTES_EXPECTED);
    output.put_slice(line.method.as_str().as_bytes());
    output.put_u8(b' ');
    output.put_slice(line.target.as_bytes());
    output.put_slice(b" HTTP/1.1\r\n");
    if !options.is_empty() {
        write_field(output, "connection", options.as_bytes());
    }
    write_fields(output, headers, framing, false);
}

/// The maximum length of path and query.
pub const TARGET_BYTES_MAX: usize = 16 * 1024;
/// What follows the target in nearly all request lines.
const LINE_REST: &[u8] = b" HTTP/1.1\r\n";
/// Enough for most heads, so that the buffer seldom grows.
pub(super) const HEAD_BYTES_EXPECTED: usize = 1024;
/// The number of headers up to which reading a request allocates no memory for them.
const HEADERS_EXPECTED: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> RequestHead {
        read_request(text.as_bytes(), 100).unwrap().unwrap().0
    }

    #[test]
    fn all_four_forms_of_a_target_are_read() {
        // The examples of RFC 9112, section 3.2.
        for (line, authority, path) in [
            ("GET /where?q=now", None, Some("/where?q=now")),
            (
                "GET http://www.example.org/pub/WWW/TheProject.html",
                Some("www.example.org"),
                Some("/pub/WWW/TheProject.html"),
            ),
            ("CONNECT www.example.com:80", Some("www.example.com:80"), None),
            ("OPTIONS *", None, Some("*")),
        ] {
            let target = read(&format!("{line} HTTP/1.1\r\n\r\n")).target;
            assert_eq!(target.authority.as_ref().map(uri::Authority::as_str), authority);
            assert_eq!(target.path_and_query.as_ref().map(PathAndQuery::as_str), path);
        }
    }

    #[test]
    fn limit_of_headers_is_exact_in_the_usual_and_in_other_forms() {
        for line in ["a: b\r\n", "a:b\n"] {
            for headers_max in [1, HEADERS_EXPECTED, HEADERS_EXPECTED + 1, 200] {
                let count = |lines| {
                    let text = format!("GET / HTTP/1.1\r\n{}\r\n", line.repeat(lines));
                    read_request(text.as_bytes(), headers_max).map(|head| head.unwrap().0.headers.len())
                };
                assert_eq!(count(headers_max), Ok(headers_max));
                assert_eq!(count(headers_max + 1), Err(MessageError::TooLarge));
            }
        }
    }

    #[test]
    fn head_is_incomplete_until_its_empty_line_and_ends_there() {
        for head in ["PUT /a HTTP/1.1\r\ncontent-length: 4\r\n\r\n", "PUT /a HTTP/1.0\nContent-Length:4\n\n"]
        {
            let text = format!("{head}body");
            let length = |received: usize| {
                read_request(&text.as_bytes()[..received], 100).unwrap().map(|(_, length)| length)
            };
            assert!((0..head.len()).all(|received| length(received).is_none()), "{head:?}");
            assert_eq!([head.len(), text.len()].map(length), [Some(head.len()); 2]);
        }
    }

    #[test]
    fn client_of_http_1_0_must_ask_to_keep_its_connection() {
        let keeps = |rest: &str| read(&format!("GET / HTTP/{rest}\r\n\r\n")).keep_alive;
        assert_eq!(["1.0", "1.0\r\nconnection: keep-alive"].map(keeps), [false, true]);
        assert_eq!(["1.1", "1.1\r\nconnection: close"].map(keeps), [true, false]);
    }

    #[test]
    fn written_head_is_read_again_with_the_options_of_its_connection() {
        let mut output = BytesMut::new();
        let method = Method::from_bytes(b"PURGE").unwrap();
        let headers = Headers::from_iter([("host", "a.example"), ("upgrade", "websocket")]);
        write_request_head(
            &mut output,
            RequestLine { method: &method, target: "/a%2f?b" },
            &headers,
            None,
            "upgrade",
        );
        let (mut head, length) = read_request(&output, 100).unwrap().unwrap();
        assert_eq!((head.method, head.framing, length), (method, Framing::Length(0), output.len()));
        assert_eq!(head.target.path_and_query.unwrap(), "/a%2f?b");
        assert_eq!(head.headers.get("connection"), Some(&b"upgrade"[..]));
        head.headers.remove("connection");
        assert_eq!(head.headers, headers);
    }
}
