//! Tests with messages of correct and of careless senders, split at every position.

use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode, Version};
use proptest::prelude::*;

use super::*;
use crate::headers::Headers;

fn head(text: &str) -> Result<ResponseHead, MessageError> {
    head_after(text, false)
}

fn head_after(text: &str, is_head: bool) -> Result<ResponseHead, MessageError> {
    let mut input = BytesMut::from(text);
    let head = HeadReader::default().read(&mut input, |input| read_response(input, is_head))?;
    Ok(head.expect("the head is complete"))
}

/// Reads a body that arrives in `pieces`. Returns its data, its trailers and what follows it.
fn body<'p>(
    framing: Framing,
    pieces: impl IntoIterator<Item = &'p [u8]>,
) -> Result<(Vec<u8>, Option<Headers>, Bytes), MessageError> {
    let mut decoder = BodyDecoder::new(framing);
    let mut input = BytesMut::new();
    let mut data = Vec::new();
    let mut trailers = None;
    for piece in pieces {
        input.extend_from_slice(piece);
        while let Some(part) = decoder.next(&mut input)? {
            match part {
                BodyPart::Data(part) => data.extend_from_slice(&part),
                BodyPart::Trailers(fields) => trailers = Some(fields),
            }
        }
    }
    assert!(decoder.finish(), "the body is complete");
    Ok((data, trailers, input.freeze()))
}

#[test]
fn head_is_found_wherever_it_is_split() {
    for text in
        ["HTTP/1.1 200 OK\r\na: b\r\n\r\n", "\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", "HTTP/1.1 200 OK\na: b\n\n"]
    {
        for at in 0..text.len() {
            let mut reader = HeadReader::default();
            let mut input = BytesMut::from(&text[..at]);
            assert_eq!(reader.next(&mut input), Ok(None), "{at} bytes of {text:?}");
            input.extend_from_slice(&text.as_bytes()[at..]);
            input.extend_from_slice(b"body");
            let head = reader.next(&mut input).unwrap().unwrap();
            assert_eq!(
                (&head[..], &input[..]),
                (text.trim_start().as_bytes(), &b"body"[..]),
                "split at {at}"
            );
        }
    }
}

#[test]
fn head_over_limit_is_refused_before_it_is_complete() {
    let mut input = BytesMut::from(&vec![b'a'; HEAD_BYTES_MAX][..]);
    assert_eq!(HeadReader::default().next(&mut input), Err(MessageError::TooLarge));
}

#[test]
fn framing_follows_status_method_and_headers() {
    for (text, is_head, expected) in [
        ("200 OK\r\ncontent-length: 5", false, Framing::Length(5)),
        ("200 OK\r\ncontent-length: 5, 5", false, Framing::Length(5)),
        ("200 OK\r\ncontent-length: 5", true, Framing::Length(0)),
        ("200 OK\r\ntransfer-encoding: Chunked", false, Framing::Chunked),
        ("200 OK\r\na: b", false, Framing::UntilClose),
        ("204 No Content\r\na: b", false, Framing::Length(0)),
        ("304 Not Modified\r\ncontent-length: 5", false, Framing::Length(0)),
        ("101 Switching Protocols\r\na: b", false, Framing::Length(0)),
    ] {
        assert_eq!(
            head_after(&format!("HTTP/1.1 {text}\r\n\r\n"), is_head).unwrap().framing,
            expected,
            "{text}"
        );
    }
}

#[test]
fn response_that_recipients_can_read_in_two_ways_is_refused() {
    for (lines, expected) in [
        ("content-length: 2\r\ntransfer-encoding: chunked", MessageError::AmbiguousLength),
        ("content-length: 2\r\ncontent-length: 3", MessageError::AmbiguousLength),
        ("content-length: 2, 3", MessageError::AmbiguousLength),
        ("content-length: +2", MessageError::Syntax),
        ("content-length: ", MessageError::Syntax),
        ("content-length: 99999999999999999999", MessageError::Syntax),
        ("transfer-encoding: gzip, chunked", MessageError::UnsupportedCoding),
        ("no colon", MessageError::Syntax),
    ] {
        assert_eq!(head(&format!("HTTP/1.1 200 OK\r\n{lines}\r\n\r\n")).unwrap_err(), expected, "{lines}");
    }
}

#[test]
fn careless_response_heads_are_accepted() {
    let response =
        head("HTTP/1.1 200\r\nContent-Type : a/b\r\nX-Folded: one\r\n  two\r\ncontent-length: 0\r\n\r\n");
    let response = response.unwrap();
    assert_eq!((response.status, response.headers.get("content-type")), (StatusCode::OK, Some(&b"a/b"[..])));
    let folded = str::from_utf8(response.headers.get("x-folded").unwrap()).unwrap();
    assert_eq!(folded.split_whitespace().collect::<Vec<_>>(), ["one", "two"]);
}

#[test]
fn response_may_have_headers_up_to_limit() {
    for (count, is_accepted) in
        [(HEADERS_BEYOND_STACK, true), (RESPONSE_HEADERS_MAX, true), (RESPONSE_HEADERS_MAX + 1, false)]
    {
        let lines = (0..count).map(|at| format!("x-{at}: 1\r\n")).collect::<Vec<_>>().concat();
        assert_eq!(head(&format!("HTTP/1.1 200 OK\r\n{lines}\r\n")).is_ok(), is_accepted, "{count}");
    }
}

const HEADERS_BEYOND_STACK: usize = 65;

#[test]
fn keep_alive_follows_version_and_connection_options() {
    for (version, line, keep_alive) in [
        ("1.1", "a: b", true),
        ("1.1", "connection: Close", false),
        ("1.1", "connection: x, close", false),
        ("1.0", "a: b", false),
        ("1.0", "connection: Keep-Alive", true),
    ] {
        let text = format!("HTTP/{version} 200 OK\r\n{line}\r\ncontent-length: 0\r\n\r\n");
        assert_eq!(head(&text).unwrap().keep_alive, keep_alive, "{version} {line}");
    }
    assert!(!head("HTTP/1.1 200 OK\r\n\r\n").unwrap().keep_alive, "the body ends with the connection");
}

#[test]
fn chunked_body_is_read_wherever_it_is_split() {
    let text = b"5;name=value\r\nhello\r\n00A \r\n0123456789\r\n0\r\nx-sum: 42\r\n\r\nnext";
    for at in 0..text.len() {
        let (first, second) = text.split_at(at);
        let (data, trailers, rest) = body(Framing::Chunked, [first, second]).unwrap();
        assert_eq!((&data[..], &rest[..]), (&b"hello0123456789"[..], &b"next"[..]), "split at {at}");
        assert_eq!(trailers.unwrap().get("x-sum"), Some(&b"42"[..]));
    }
    assert_eq!(body(Framing::Chunked, [&b"0\r\n\r\n"[..]]).unwrap(), (Vec::new(), None, Bytes::new()));
}

#[test]
fn invalid_chunks_are_refused() {
    for text in [
        "\r\n",
        "g\r\n",
        "-1\r\n",
        "0x5\r\n",
        "5\nhello\r\n",
        "5\r\nhello0\r\n",
        "5\r\nhello\n0\r\n",
        "5 5\r\n",
        "5;a\rb\r\nhello",
        "1000000000000000\r\n",
        "0\r\n\n",
        "0\r\nno colon\r\n\r\n",
    ] {
        assert!(body(Framing::Chunked, [text.as_bytes()]).is_err(), "{text:?}");
    }
    let endless = vec![b'5'; 8 * 1024];
    assert!(body(Framing::Chunked, [&endless[..]]).is_err());
}

#[test]
fn body_that_ends_early_is_incomplete() {
    for (framing, text, is_complete) in [
        (Framing::Length(3), "ab", false),
        (Framing::Length(3), "abc", true),
        (Framing::Chunked, "3\r\nabc\r\n", false),
        (Framing::Chunked, "3\r\nabc\r\n0\r\n\r\n", true),
        (Framing::UntilClose, "abc", true),
    ] {
        let mut decoder = BodyDecoder::new(framing);
        let mut input = BytesMut::from(text);
        while decoder.next(&mut input).unwrap().is_some() {}
        assert_eq!(decoder.finish(), is_complete, "{framing:?} {text:?}");
    }
}

#[test]
fn end_is_known_with_the_last_data_if_it_has_arrived() {
    let mut decoder = BodyDecoder::new(Framing::Chunked);
    let mut input = BytesMut::from("2\r\nok\r\n0\r\n\r\n");
    assert_eq!(decoder.next(&mut input), Ok(Some(BodyPart::Data(Bytes::from("ok")))));
    assert!(decoder.has_ended());
}

#[test]
fn request_head_declares_length_once() {
    let mut headers = Headers::new();
    headers.insert("host", "a.example");
    headers.insert("content-length", "7");
    headers.insert("transfer-encoding", "chunked");
    for (framing, expected) in [
        (None, ""),
        (Some(Framing::Length(3)), "content-length: 3\r\n"),
        (Some(Framing::Chunked), "transfer-encoding: chunked\r\n"),
    ] {
        let mut output = BytesMut::new();
        let line = RequestLine { method: &Method::PUT, target: "/a?b" };
        write_request_head(&mut output, line, &headers, framing, "");
        assert_eq!(output, format!("PUT /a?b HTTP/1.1\r\nhost: a.example\r\n{expected}\r\n"));
    }
}

fn request(text: &str) -> Result<RequestHead, MessageError> {
    read_request(text.as_bytes(), 100).map(|head| head.expect("the head is complete").0)
}

#[test]
fn request_framing_follows_headers() {
    for (lines, expected) in [
        ("a: b", Framing::Length(0)),
        ("content-length: 5", Framing::Length(5)),
        ("content-length: 5\r\ncontent-length: 5", Framing::Length(5)),
        ("transfer-encoding: Chunked", Framing::Chunked),
        ("transfer-encoding: gzip, chunked", Framing::Chunked),
    ] {
        let head = request(&format!("POST / HTTP/1.1\r\n{lines}\r\n\r\n")).unwrap();
        assert_eq!(head.framing, expected, "{lines}");
        assert!(head.headers.get_all("content-length").count() <= 1, "{lines}");
    }
}

#[test]
fn request_that_can_hide_another_is_refused() {
    for text in [
        "POST / HTTP/1.1\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n",
        "POST / HTTP/1.1\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n",
        "POST / HTTP/1.1\r\ncontent-length: 5, 5\r\n\r\n",
        "POST / HTTP/1.1\r\ntransfer-encoding: chunked, gzip\r\n\r\n",
        "POST / HTTP/1.0\r\ntransfer-encoding: chunked\r\n\r\n",
        "POST / HTTP/1.1\r\nhost : a\r\n\r\n",
        "POST / HTTP/1.1\r\na: b\r\n c\r\n\r\n",
        "POST  / HTTP/1.1\r\n\r\n",
        "POST / HTTP/2.0\r\n\r\n",
        "POST / HTTP/1.1 x\r\n\r\n",
    ] {
        assert!(request(text).is_err(), "{text:?}");
    }
}

#[test]
fn characters_that_browsers_encode_in_queries_are_encoded() {
    let head = request("GET /a?filter={\"id\":<3>} HTTP/1.1\r\n\r\n").unwrap();
    assert_eq!(
        head.target.path_and_query.as_ref().and_then(|target| target.query()),
        Some("filter={%22id%22:%3C3%3E}")
    );
    assert!(request("GET /a<b HTTP/1.1\r\n\r\n").is_err());
}

#[test]
fn response_head_declares_length_where_it_may() {
    let mut headers = Headers::new();
    headers.insert("content-length", "7");
    for (version, status, framing, expected) in [
        (Version::HTTP_11, 200, Some(Framing::Length(3)), "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n"),
        (
            Version::HTTP_11,
            200,
            Some(Framing::Chunked),
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
        ),
        (Version::HTTP_10, 200, Some(Framing::UntilClose), "HTTP/1.0 200 OK\r\n\r\n"),
        (Version::HTTP_11, 304, None, "HTTP/1.1 304 Not Modified\r\ncontent-length: 7\r\n\r\n"),
        (Version::HTTP_11, 204, None, "HTTP/1.1 204 No Content\r\n\r\n"),
        (Version::HTTP_11, 299, None, "HTTP/1.1 299 \r\ncontent-length: 7\r\n\r\n"),
    ] {
        let mut output = BytesMut::new();
        let status = StatusCode::from_u16(status).unwrap();
        write_response_head(&mut output, version, status, &headers, framing);
        assert_eq!(output, expected);
    }
}

#[test]
fn content_length_of_response_is_kept_once_and_only_with_content() {
    for (status, lines, expected) in [
        (200, &["2"][..], Some("2")),
        (200, &["2, 2"], Some("2")),
        (200, &["2", "2"], Some("2")),
        (304, &["2"], Some("2")),
        (204, &["0"], None),
        (200, &[], None),
    ] {
        let lines =
            lines.iter().map(|line| format!("content-length: {line}\r\n")).collect::<Vec<_>>().concat();
        let response = head(&format!("HTTP/1.1 {status} x\r\n{lines}\r\n")).unwrap();
        let remaining: Vec<_> = response.headers.get_all("content-length").collect();
        assert_eq!(remaining, expected.map(str::as_bytes).as_slice(), "{status} with {lines:?}");
    }
}

proptest! {
    #[test]
    fn written_chunks_are_read_again(
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..300), 0..8),
        piece_bytes in 1..200_usize,
        has_trailers in any::<bool>(),
    ) {
        let mut output = BytesMut::new();
        let mut trailers = Headers::new();
        for chunk in &chunks {
            write_chunk_size(&mut output, chunk.len());
            output.extend_from_slice(chunk);
            output.extend_from_slice(b"\r\n");
        }
        if has_trailers {
            trailers.insert("x-sum", "1");
        }
        write_last_chunk(&mut output, &trailers);
        let (data, read, rest) = body(Framing::Chunked, output.chunks(piece_bytes)).unwrap();
        prop_assert_eq!(data, chunks.concat());
        prop_assert_eq!(read.unwrap_or_default(), trailers);
        prop_assert!(rest.is_empty());
    }

    #[test]
    fn body_does_not_depend_on_how_the_bytes_are_split(
        bytes in prop::collection::vec(prop::sample::select(b"01aF;: \r\n\0x".to_vec()), 0..60),
        is_chunked in any::<bool>(),
    ) {
        let framing = if is_chunked { Framing::Chunked } else { Framing::Length(20) };
        let read = |piece_bytes| {
            let mut decoder = BodyDecoder::new(framing);
            let mut input = BytesMut::new();
            let mut data = Vec::new();
            for piece in bytes.chunks(piece_bytes) {
                input.extend_from_slice(piece);
                loop {
                    match decoder.next(&mut input) {
                        Ok(Some(BodyPart::Data(part))) => data.extend_from_slice(&part),
                        Ok(Some(BodyPart::Trailers(_))) => {}
                        Ok(None) => break,
                        Err(_) => return (data, None),
                    }
                }
            }
            (data, Some(decoder.has_ended()))
        };
        prop_assert_eq!(read(1), read(60));
    }
}
