//! Tests of HTTP/3 streams, and the means to write them as a client does.

use bytes::BytesMut;
use proptest::test_runner::{Config, RngSeed};

use super::{qpack, varint};

mod requests;
mod responses;
mod unidirectional;

pub(super) fn seeded() -> Config {
    Config { rng_seed: RngSeed::Fixed(9114), ..Config::default() }
}

pub(super) fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn integers(values: &[u64]) -> Vec<u8> {
    let mut output = BytesMut::new();
    for value in values {
        varint::write(&mut output, *value);
    }
    output.to_vec()
}

fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    [&integers(&[kind, payload.len() as u64]), payload].concat()
}

fn headers_frame(lines: &[(&str, &str)]) -> Vec<u8> {
    let mut section = BytesMut::from(&qpack::SECTION_PREFIX[..]);
    for (name, value) in lines {
        qpack::write_line(&mut section, name.as_bytes(), value.as_bytes());
    }
    frame(1, &section)
}
