//! Encodes field lines with the static table (RFC 9204, section 4.5).
//!
//! Strings are copied as they are. Huffman code would save a quarter of a head, which fits into one packet anyway.

use bytes::BytesMut;
use http::StatusCode;

use super::integer;
use super::static_table::{Match, STATUS_200, find};

pub(in crate::http3) fn write_status(output: &mut BytesMut, status: StatusCode) {
    if status == StatusCode::OK {
        integer::write(output, INDEXED, 6, STATUS_200);
    } else {
        write_line(output, b":status", status.as_str().as_bytes());
    }
}

/// Appends a line. `name` must be in lower case.
pub(in crate::http3) fn write_line(output: &mut BytesMut, name: &[u8], value: &[u8]) {
    match find(name, value) {
        Some(Match::Line(index)) => return integer::write(output, INDEXED, 6, index),
        Some(Match::Name(index)) => integer::write(output, NAME_REFERENCE, 4, index),
        None => {
            integer::write(output, LITERAL_NAME, 3, name.len());
            output.extend_from_slice(name);
        }
    }
    integer::write(output, 0, 7, value.len());
    output.extend_from_slice(value);
}

/// The beginning of a field section that does not refer to the dynamic table.
pub(in crate::http3) const SECTION_PREFIX: [u8; 2] = [0, 0];

const INDEXED: u8 = 0b1100_0000;
const NAME_REFERENCE: u8 = 0b0101_0000;
const LITERAL_NAME: u8 = 0b0010_0000;
