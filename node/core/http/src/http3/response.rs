//! Writes the frames of a response.

use bytes::{BufMut, BytesMut};
use http::StatusCode;

use super::fields::is_connection_specific;
use super::frame::{DATA, HEADERS};
use super::{qpack, varint};
use crate::headers::Headers;

/// Appends the head of a final or informational response. It declares `length` unless `headers` declare one.
pub fn write_response_head(
    output: &mut BytesMut,
    status: StatusCode,
    headers: &Headers,
    length: Option<u64>,
) {
    write_headers_frame(output, |output| {
        qpack::write_status(output, status);
        write_lines(output, headers);
        if let Some(length) = length
            && !headers.contains("content-length")
        {
            qpack::write_line(output, b"content-length", decimal(length, &mut [0; _]));
        }
    });
}

/// Appends the trailers of a response.
pub fn write_trailers(output: &mut BytesMut, trailers: &Headers) {
    write_headers_frame(output, |output| write_lines(output, trailers));
}

/// Appends what precedes a piece of the body with this length.
#[inline]
pub fn write_data_header(output: &mut BytesMut, payload_bytes: usize) {
    varint::write(output, DATA);
    varint::write(output, payload_bytes as u64);
}

fn write_headers_frame(output: &mut BytesMut, write_lines: impl FnOnce(&mut BytesMut)) {
    varint::write(output, HEADERS);
    // The length is known only afterwards, so it always takes four bytes. Heads are far below the 1 GiB that fit.
    output.put_u32(0);
    let start = output.len();
    output.put_slice(&qpack::SECTION_PREFIX);
    write_lines(output);
    let length = 0x8000_0000 | (output.len() - start) as u32;
    output[start - size_of::<u32>()..start].copy_from_slice(&length.to_be_bytes());
}

fn write_lines(output: &mut BytesMut, headers: &Headers) {
    for (name, value) in headers.iter() {
        if !is_connection_specific(name) {
            qpack::write_line(output, name, value.trim_ascii());
        }
    }
}

/// Returns the digits of `number`, which it writes to the end of `buffer`.
fn decimal(mut number: u64, buffer: &mut [u8; 20]) -> &[u8] {
    let mut start = buffer.len();
    loop {
        start -= 1;
        buffer[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &buffer[start..];
        }
    }
}
