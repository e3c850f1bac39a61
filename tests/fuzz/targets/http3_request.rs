//! Reading an HTTP/3 request does not depend on how it is split, and what is accepted is safe to write as HTTP/1.1.
#![cfg_attr(not(test), no_main)]

use bytes::{Bytes, BytesMut};
use graticule_node_http::headers::Headers;
use graticule_node_http::http3::{Error, RequestPart, RequestReader, write_trailers};
use http::{HeaderName, HeaderValue, Method, Uri};

/// The result of reading a request up to its end or its first error.
#[derive(Debug, Default, PartialEq)]
struct Request {
    line: Option<(Method, Uri)>,
    headers: Headers,
    content_length: Option<u64>,
    data: Vec<u8>,
    trailers: Headers,
    error: Option<Error>,
}

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte says how the rest is split.
pub(crate) fn fuzz(input: &[u8]) {
    let Some((first, input)) = input.split_first() else { return };
    let request = read(input, usize::MAX, HEAD_BYTES_MAX);
    assert_eq!(request, read(input, usize::from(*first) + 1, HEAD_BYTES_MAX));

    if let Some(length) = request.content_length {
        assert!(request.data.len() as u64 <= length);
        assert!(request.error.is_some() || request.data.len() as u64 == length);
    }
    for mut lines in [request.headers, request.trailers] {
        assert!(
            lines.iter().map(|(name, value)| name.len() + value.len() + 32).sum::<usize>() <= HEAD_BYTES_MAX
        );
        for (name, value) in lines.iter() {
            assert_eq!(HeaderName::from_bytes(name).unwrap().as_str().as_bytes(), name);
            assert!(HeaderValue::from_bytes(value).is_ok());
        }
        assert!(!lines.contains("transfer-encoding") && !lines.contains("connection"));

        lines.remove("te");
        let mut output = BytesMut::from(GET);
        write_trailers(&mut output, &lines);
        let written = read(&output, usize::MAX, usize::MAX);
        assert_eq!((written.trailers, written.error), (lines, None));
    }
}

fn read(input: &[u8], piece_bytes: usize, head_bytes_max: usize) -> Request {
    let mut request = Request::default();
    let mut reader = RequestReader::new(head_bytes_max);
    let result = input.chunks(piece_bytes).map(Bytes::copy_from_slice).try_for_each(|mut piece| {
        while let Some(part) = reader.read(&mut piece)? {
            match part {
                RequestPart::Head(head) => {
                    assert!(request.line.is_none());
                    request.line = Some((head.method, Uri::from_parts(head.target).unwrap()));
                    request.headers = head.headers;
                    request.content_length = head.content_length;
                }
                RequestPart::Data(data) => {
                    assert!(request.line.is_some() && !data.is_empty());
                    request.data.extend_from_slice(&data);
                }
                RequestPart::Trailers(trailers) => request.trailers = trailers,
            }
        }
        assert!(piece.is_empty());
        Ok(())
    });
    request.error = result.and_then(|()| reader.finish()).err();
    request
}

const HEAD_BYTES_MAX: usize = 4096;
/// The head of `GET https://a/`.
const GET: &[u8] = b"\x01\x08\0\0\xd1\xd7\xc1\x50\x01a";
