//! Parsing a backend's response does not depend on how it is split, and its body can be forwarded.
#![cfg_attr(not(test), no_main)]

use bytes::BytesMut;
use graticule_node_http::headers::Headers;
use graticule_node_http::http1::{
    BodyDecoder, BodyPart, Framing, HeadReader, read_response, write_chunk_size, write_last_chunk,
};
use http::StatusCode;

/// The result of reading a response up to its end or its first error.
#[derive(Debug, Default, PartialEq)]
struct Response {
    head: Option<(StatusCode, Headers)>,
    data: Vec<u8>,
    trailers: Option<Headers>,
    has_ended: bool,
}

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte says whether the request was HEAD, and how the rest is split.
pub(crate) fn fuzz(input: &[u8]) {
    let Some((first, input)) = input.split_first() else { return };
    let is_head = first & 0x80 != 0;
    let response = read(input, input.len().max(1), is_head);
    assert_eq!(response, read(input, usize::from(first & 0x7f) + 1, is_head));

    let (mut output, trailers) = (BytesMut::new(), response.trailers.unwrap_or_default());
    if !response.data.is_empty() {
        write_chunk_size(&mut output, response.data.len());
        output.extend_from_slice(&response.data);
        output.extend_from_slice(b"\r\n");
    }
    write_last_chunk(&mut output, &trailers);
    let mut sent = Response::default();
    read_body(&mut BodyDecoder::new(Framing::Chunked), &mut output, &mut sent);
    assert!(sent.has_ended && output.is_empty());
    assert_eq!((sent.data, sent.trailers.unwrap_or_default()), (response.data, trailers));
}

fn read(input: &[u8], piece_bytes: usize, is_head: bool) -> Response {
    let (mut response, mut buffer, mut reader) =
        (Response::default(), BytesMut::new(), HeadReader::default());
    let mut body = None;
    for piece in input.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        if body.is_none() {
            match reader.read(&mut buffer, |input| read_response(input, is_head)) {
                Ok(Some(head)) => {
                    body = Some(BodyDecoder::new(head.framing));
                    response.head = Some((head.status, head.headers));
                }
                Ok(None) => continue,
                Err(_) => return response,
            }
        }
        if let Some(body) = &mut body
            && !read_body(body, &mut buffer, &mut response)
        {
            return response;
        }
    }
    response
}

/// Reads what has arrived of a body. Returns whether it is valid.
fn read_body(body: &mut BodyDecoder, buffer: &mut BytesMut, response: &mut Response) -> bool {
    loop {
        match body.next(buffer) {
            Ok(Some(BodyPart::Data(data))) => response.data.extend_from_slice(&data),
            Ok(Some(BodyPart::Trailers(trailers))) => response.trailers = Some(trailers),
            Ok(None) => break response.has_ended = body.has_ended(),
            Err(_) => return false,
        }
    }
    true
}
