//! Tests of what the server writes.

use bytes::BytesMut;
use http::StatusCode;

use super::hex;
use crate::headers::Headers;
use crate::http3::{
    GOAWAY_ID_MAX, qpack, varint, write_control_preface, write_data_header, write_goaway,
    write_response_head, write_trailers,
};

fn written(write: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
    let mut output = BytesMut::from("earlier");
    write(&mut output);
    output.strip_prefix(b"earlier").unwrap().to_vec()
}

fn lines(mut frame: &[u8]) -> Vec<String> {
    assert_eq!(varint::read(&mut frame), Some(1));
    assert_eq!(varint::read(&mut frame), Some(frame.len() as u64));
    let mut lines = Vec::new();
    let accept = |name: &[u8], value: &[u8]| {
        lines.push(format!("{} {}", name.escape_ascii(), value.escape_ascii()));
        Ok(())
    };
    qpack::decode(frame, usize::MAX, accept).unwrap();
    lines
}

#[test]
fn head_refers_to_the_static_table_where_it_can() {
    let headers = Headers::from_iter([("content-type", "text/plain"), ("etag", "a"), ("x-a", "b")]);
    assert_eq!(
        written(|output| write_response_head(output, StatusCode::OK, &headers, Some(12))),
        hex("01 8000 0011 0000 d9 f5 5701 61 2378 2d61 0162 5402 3132")
    );
}

#[test]
fn every_status_is_written() {
    for status in 100..1000 {
        let code = StatusCode::from_u16(status).unwrap();
        let head = written(|output| write_response_head(output, code, &Headers::new(), None));
        assert_eq!(lines(&head), [format!(":status {status}")]);
    }
}

#[test]
fn length_is_declared_once() {
    let declared = |headers: &Headers, length| {
        lines(&written(|output| write_response_head(output, StatusCode::OK, headers, Some(length))))
            .split_off(1)
    };
    for length in [0, 10, u64::MAX] {
        assert_eq!(declared(&Headers::new(), length), [format!("content-length {length}")]);
    }
    assert_eq!(declared(&Headers::from_iter([("content-length", "7")]), 0), ["content-length 7"]);
}

#[test]
fn headers_of_a_connection_are_left_out_and_long_ones_are_kept() {
    let long = "x".repeat(70_000);
    let trailers =
        Headers::from_iter([("connection", "close"), ("a", &*long), ("transfer-encoding", "chunked")]);
    assert_eq!(lines(&written(|output| write_trailers(output, &trailers))), [format!("a {long}")]);
}

#[test]
fn data_and_control_frames_have_the_layout_of_the_rfc() {
    assert_eq!(written(|output| write_data_header(output, 15_293)), hex("00 7bbd"));
    assert!(written(|output| write_data_header(output, usize::MAX)).len() <= 9);
    assert_eq!(
        written(|output| write_control_preface(output, 32_768)),
        hex("00 0409 0680 0080 00 0801 2100")
    );
    assert_eq!(written(|output| write_goaway(output, 8)), hex("0701 08"));
    assert_eq!(written(|output| write_goaway(output, GOAWAY_ID_MAX)), hex("0708 ffff ffff ffff fffc"));
}
