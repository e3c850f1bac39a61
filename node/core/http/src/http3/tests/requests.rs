//! Tests of request streams. Codes are written as the numbers of the RFCs.

use bytes::Bytes;
use http::Uri;
use proptest::prelude::*;

use super::{frame, headers_frame, hex, integers, seeded};
use crate::headers::Headers;
use crate::http3::Scope::{self, Connection, Stream};
use crate::http3::request::IDLE_FRAMES_MAX;
use crate::http3::{RequestPart, RequestReader};

const LIMIT: usize = 4096;
const POST: [(&str, &str); 4] =
    [(":method", "POST"), (":scheme", "https"), (":authority", "a.example"), (":path", "/")];
const MALFORMED: Option<(Scope, u32)> = Some((Stream, 0x10e));
const TOO_LARGE: Option<(Scope, u32)> = Some((Stream, 0x107));
const UNEXPECTED: Option<(Scope, u32)> = Some((Connection, 0x105));

#[derive(Debug, Default, PartialEq)]
struct Request {
    line: String,
    protocol: Option<String>,
    headers: Headers,
    body: Vec<u8>,
    trailers: Option<Headers>,
    error: Option<(Scope, u32)>,
}

fn read_in_pieces(input: &[u8], piece_bytes: usize) -> Request {
    let mut reader = RequestReader::new(LIMIT);
    let mut request = Request::default();
    let result = input.chunks(piece_bytes).map(Bytes::copy_from_slice).try_for_each(|mut piece| {
        while let Some(part) = reader.read(&mut piece)? {
            match part {
                RequestPart::Head(head) => {
                    request.line = format!("{} {}", head.method, Uri::from_parts(head.target).unwrap());
                    request.protocol = head.protocol;
                    request.headers = head.headers;
                }
                RequestPart::Data(data) => request.body.extend_from_slice(&data),
                RequestPart::Trailers(trailers) => request.trailers = Some(trailers),
            }
        }
        assert!(piece.is_empty());
        Ok(())
    });
    request.error = result.and_then(|()| reader.finish()).err().map(|error| (error.scope, error.code.0));
    request
}

/// Reads a whole stream, and checks that reading it byte by byte has the same result.
fn read(frames: &[Vec<u8>]) -> Request {
    let input = frames.concat();
    let request = read_in_pieces(&input, usize::MAX);
    assert_eq!(request, read_in_pieces(&input, 1));
    request
}

fn post(lines: &[(&str, &str)]) -> Vec<u8> {
    headers_frame(&[&POST, lines].concat())
}

fn data(text: &str) -> Vec<u8> {
    frame(0, text.as_bytes())
}

#[test]
fn examples_of_the_rfcs_are_decoded() {
    // `:path` is from RFC 9204, appendix B.1, and the strings in Huffman code from RFC 7541, appendix C.4.
    let section = "0000 d1 d7 510b 2f69 6e64 6578 2e68 746d 6c 508c f1e3 c2e5 f23a 6ba0 ab90 f4ff \
                   2f01 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf dd ff23";
    let request = read(&[frame(1, &hex(section))]);
    assert_eq!((&*request.line, request.error), ("GET https://www.example.com/index.html", None));
    let expected = [("custom-key", "custom-value"), ("accept", "*/*"), ("x-frame-options", "sameorigin")];
    assert_eq!(request.headers, Headers::from_iter(expected));
}

#[test]
fn long_string_in_huffman_code_is_decoded() {
    // The code of `0` consists of five zeros.
    let section = [hex("0000 d1 d7 c1 5001 61 55 fff5 02"), vec![0; 500]].concat();
    assert_eq!(read(&[frame(1, &section)]).headers.get("cookie"), Some(&[b'0'; 800][..]));
}

#[test]
fn body_and_trailers_are_read_between_unknown_frames() {
    let grease = frame(0x21 + 0x1f * 1000, b"ignored");
    let head = post(&[("te", "trailers"), ("cookie", "a=1"), ("cookie", " b=2\t")]);
    let trailers = headers_frame(&[("x-sum", "1")]);
    let request =
        read(&[grease.clone(), head, data("he"), data(""), grease.clone(), data("llo"), trailers, grease]);
    let expected = Request {
        line: "POST https://a.example/".to_owned(),
        headers: Headers::from_iter([("te", "trailers"), ("cookie", "a=1"), ("cookie", "b=2")]),
        body: b"hello".to_vec(),
        trailers: Some(Headers::from_iter([("x-sum", "1")])),
        ..Request::default()
    };
    assert_eq!(request, expected);
}

#[test]
fn data_is_passed_on_without_a_copy_before_its_frame_is_complete() {
    let mut input =
        Bytes::from([post(&[("content-length", "1000")]), integers(&[0, 1000]), b"abc".to_vec()].concat());
    let place = input[input.len() - 3..].as_ptr();
    let mut reader = RequestReader::new(LIMIT);
    assert!(matches!(reader.read(&mut input), Ok(Some(RequestPart::Head(_)))));
    assert!(matches!(reader.read(&mut input), Ok(Some(RequestPart::Data(data))) if data.as_ptr() == place));
    assert_eq!(reader.remaining_length(), Some(997));
}

#[test]
fn body_must_have_its_declared_length() {
    let head = || post(&[("content-length", "5")]);
    assert_eq!(read(&[head(), data("he"), data("llo")]).error, None);
    assert_eq!(read(&[head(), data("hell")]).error, MALFORMED);
    let long = read(&[head(), data("he"), data("llo!")]);
    assert_eq!((&*long.body, long.error), (&b"he"[..], MALFORMED));
    let short = read(&[head(), data("hell"), headers_frame(&[("a", "b")])]);
    assert_eq!((short.trailers, short.error), (None, MALFORMED));
}

#[test]
fn invalid_headers_make_a_request_malformed() {
    for line in [
        ("Accept", "a"),
        ("", "a"),
        ("a b", "a"),
        ("a:", "a"),
        ("a", "1\r\nb: 2"),
        ("a", "\0"),
        ("a", "\x7f"),
        ("connection", "close"),
        ("keep-alive", "1"),
        ("proxy-connection", "close"),
        ("transfer-encoding", "chunked"),
        ("upgrade", "websocket"),
        ("te", "gzip"),
        ("content-length", "+0"),
        ("content-length", "0, 0"),
        ("host", "b.example"),
        ("host", ""),
        (":path", "/"),
        (":status", "200"),
        (":other", "a"),
        (":protocol", "websocket"),
    ] {
        assert_eq!(read(&[post(&[line])]), Request { error: MALFORMED, ..Request::default() }, "{line:?}");
    }
    assert_eq!(read(&[post(&[("content-length", "0"), ("content-length", "1")])]).error, MALFORMED);
    assert_eq!(read(&[headers_frame(&[&[("a", "b")], &POST[..]].concat())]).error, MALFORMED);
    for line in [(":path", "/"), ("connection", "close"), ("a", "\n")] {
        assert_eq!(read(&[post(&[]), headers_frame(&[line])]).error, MALFORMED, "{line:?}");
    }
}

#[test]
fn each_pseudo_header_must_be_present_and_valid() {
    let invalid: [&[&str]; 4] = [
        &["", "G T"],
        &["", "a b"],
        &["", "user@a.example", "a/b"],
        &["", "a", "?a", "*", "/a b", "/a#b", "/\r\n"],
    ];
    for (at, values) in invalid.into_iter().enumerate() {
        let mut lines = POST.to_vec();
        for value in values {
            lines[at].1 = value;
            assert_eq!(read(&[headers_frame(&lines)]).error, MALFORMED, "{lines:?}");
        }
        lines.remove(at);
        assert_eq!(read(&[headers_frame(&lines)]).error, MALFORMED, "{lines:?}");
    }
}

#[test]
fn host_can_replace_or_repeat_the_authority() {
    let request =
        read(&[headers_frame(&[(":method", "OPTIONS"), POST[1], (":path", "*"), ("host", "a.example")])]);
    assert_eq!((&*request.line, request.error), ("OPTIONS *", None));
    assert_eq!(read(&[post(&[("host", "A.example:443")])]).error, None);
    assert_eq!(read(&[post(&[("host", "a.example"), ("host", "b.example")])]).error, MALFORMED);
}

#[test]
fn connect_has_its_own_pseudo_headers_and_only_data() {
    let connect = (":method", "CONNECT");
    assert_eq!(read(&[headers_frame(&[connect, (":authority", "a.example:1")])]).line, "CONNECT a.example:1");
    assert_eq!(read(&[headers_frame(&[connect, POST[1], POST[2], POST[3]])]).error, MALFORMED);
    assert_eq!(read(&[headers_frame(&[connect, (":protocol", "websocket"), POST[2]])]).error, MALFORMED);
    let head = headers_frame(&[
        connect,
        (":protocol", "websocket"),
        POST[1],
        POST[2],
        POST[3],
        ("content-length", "0"),
    ]);
    let request = read(&[head.clone(), data("ping")]);
    assert_eq!(
        (request.protocol.as_deref(), &*request.body, request.error),
        (Some("websocket"), &b"ping"[..], None)
    );
    assert_eq!(read(&[head, headers_frame(&[])]).error, UNEXPECTED);
}

#[test]
fn misplaced_frames_end_the_connection() {
    assert_eq!(read(&[data("")]).error, UNEXPECTED);
    for last in [data("a"), headers_frame(&[])] {
        assert_eq!(read(&[post(&[]), headers_frame(&[]), last]).error, UNEXPECTED);
    }
    for kind in [2, 3, 4, 5, 6, 7, 8, 9, 0x0d, 0xf_0700, 0xf_0701] {
        assert_eq!(read(&[frame(kind, &[0])]).error, UNEXPECTED, "{kind}");
        assert_eq!(read(&[post(&[]), frame(kind, &[0])]).error, UNEXPECTED, "{kind}");
    }
}

#[test]
fn stream_may_only_end_between_frames_and_after_the_head() {
    assert_eq!(read(&[]).error, Some((Stream, 0x10d)));
    assert_eq!(read(&[frame(0x21, b"")]).error, Some((Stream, 0x10d)));
    for last in [data("hello"), headers_frame(&[("a", "b")]), frame(0x4021, &[0; 70])] {
        for length in 1..last.len() {
            assert_eq!(read(&[post(&[]), last[..length].to_vec()]).error, Some((Connection, 0x106)));
        }
    }
}

#[test]
fn oversized_head_is_refused_before_its_payload_arrives() {
    assert_eq!(read(&[integers(&[1, LIMIT as u64 + 1])]).error, TOO_LARGE);
    assert_eq!(read(&[post(&[]), integers(&[1, 1 << 60])]).error, TOO_LARGE);
}

#[test]
fn limit_of_the_decoded_head_is_exact() {
    let used: usize =
        POST.iter().chain(&[("a", "")]).map(|(name, value)| name.len() + value.len() + 32).sum();
    assert_eq!(read(&[post(&[("a", &"x".repeat(LIMIT - used))])]).error, None);
    assert_eq!(read(&[post(&[("a", &"x".repeat(LIMIT - used + 1))])]).error, TOO_LARGE);
    assert_eq!(
        read(&[post(&[("accept", "*/*"); 200])]).error,
        TOO_LARGE,
        "each of these lines is sent in one byte"
    );
}

#[test]
fn flood_of_frames_without_content_ends_the_connection() {
    for idle in [data(""), frame(0x21, b"a")] {
        let most = idle.repeat(IDLE_FRAMES_MAX as usize);
        assert_eq!(read(&[post(&[]), most.clone(), data("a"), most.clone()]).error, None);
        assert_eq!(read(&[post(&[]), most, idle]).error, Some((Connection, 0x107)));
    }
}

#[test]
fn undecodable_section_ends_the_connection() {
    for (section, fault) in [
        ("", "no prefix"),
        ("00", "no base"),
        ("0381 1011", "required inserts, from RFC 9204, appendix B.2"),
        ("0080", "negative base"),
        ("0000 80", "dynamic index"),
        ("0000 10", "post-base index"),
        ("0000 4000", "dynamic name"),
        ("0000 0000", "post-base name"),
        ("0000 ff24", "index 99"),
        ("0000 51", "no value"),
        ("0000 5102 2f", "truncated value"),
        ("0000 517f ffff ffff ffff ffff 7f", "huge value"),
        ("0000 ffff ffff ffff ffff ffff ffff 01", "endless integer"),
        ("0000 5181 ff", "invalid padding"),
    ] {
        assert_eq!(read(&[frame(1, &hex(section))]).error, Some((Connection, 0x200)), "{fault}");
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn request_is_read_as_it_was_written(
        lines in prop::collection::vec(("x-[a-z]{1,12}|accept|cookie", "[!-~]{0,200}"), 0..8),
        pieces in prop::collection::vec("[a-z]{0,100}", 0..6),
        piece_bytes in 1..200_usize,
    ) {
        let lines: Vec<_> = lines.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let body = pieces.iter().flat_map(|piece| data(piece)).collect();
        let request = read_in_pieces(&[post(&lines), body, headers_frame(&lines)].concat(), piece_bytes);
        prop_assert_eq!(request.error, None);
        prop_assert_eq!(request.body, pieces.concat().into_bytes());
        prop_assert_eq!(request.trailers.as_ref(), Some(&request.headers));
        prop_assert_eq!(request.headers, Headers::from_iter(lines));
    }

    #[test]
    fn damaged_request_has_the_same_result_however_it_is_split(
        damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
        piece_bytes in 1..20_usize,
    ) {
        let mut input = [post(&[("content-length", "5")]), data("hello"), headers_frame(&[("a", "b")])].concat();
        for (index, byte) in damage {
            *index.get_mut(&mut input) = byte;
        }
        prop_assert_eq!(read_in_pieces(&input, piece_bytes), read_in_pieces(&input, usize::MAX));
    }
}
