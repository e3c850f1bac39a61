//! Decodes a field section into its lines (RFC 9204, section 4.5).

use smallvec::SmallVec;

use super::static_table::ENTRIES;
use super::{huffman, integer};
use crate::http3::error::{Code, Error};

/// Passes the name and value of each line to `accept`, until their size exceeds `bytes_max`.
#[inline]
pub(in crate::http3) fn decode(
    mut input: &[u8],
    bytes_max: usize,
    mut accept: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    read_prefix(&mut input)?;
    let mut name_buffer = Buffer::new();
    let mut value_buffer = Buffer::new();
    let mut bytes_left = bytes_max;
    while let Some(first) = input.first() {
        let (name, value) = match first >> 4 {
            0b1100..=0b1111 => read_entry(&mut input, 6)?,
            0b0101 | 0b0111 => (read_entry(&mut input, 4)?.0, read_string(&mut input, 7, &mut value_buffer)?),
            0b0010 | 0b0011 => (
                read_string(&mut input, 3, &mut name_buffer)?,
                read_string(&mut input, 7, &mut value_buffer)?,
            ),
            _ => return Err(DYNAMIC_REFERENCE),
        };
        bytes_left =
            bytes_left.checked_sub(name.len() + value.len() + LINE_OVERHEAD_BYTES).ok_or(Error::TOO_LARGE)?;
        accept(name, value)?;
    }
    Ok(())
}

/// The memory for a string in Huffman code. Only long cookies and tokens need an allocation.
type Buffer = SmallVec<[u8; 256]>;

fn read_prefix(input: &mut &[u8]) -> Result<(), Error> {
    let required_insert_count = read_integer(input, 8)?;
    let is_base_negative = input.first().is_some_and(|byte| *byte >= 0x80);
    read_integer(input, 7)?;
    if required_insert_count > 0 || is_base_negative { Err(DYNAMIC_REFERENCE) } else { Ok(()) }
}

#[inline]
fn read_entry(input: &mut &[u8], bits: u32) -> Result<(&'static [u8], &'static [u8]), Error> {
    let entry = ENTRIES.get(read_integer(input, bits)?).ok_or(failed("index is outside the static table"))?;
    Ok((entry.0.as_bytes(), entry.1.as_bytes()))
}

/// Removes a string whose length has a prefix of `bits` bits. The bit above them says whether it is in Huffman code.
fn read_string<'a, 'i: 'a>(
    input: &mut &'i [u8],
    bits: u32,
    buffer: &'a mut Buffer,
) -> Result<&'a [u8], Error> {
    let is_huffman = input.first().is_some_and(|byte| byte & (1 << bits) != 0);
    let length = read_integer(input, bits)?;
    let text = input.split_off(..length).ok_or(failed("truncated string"))?;
    if !is_huffman {
        return Ok(text);
    }
    let bytes_max = huffman::decoded_bytes_max(length);
    if buffer.len() < bytes_max {
        *buffer = if bytes_max <= buffer.inline_size() {
            Buffer::from_buf([0; _])
        } else {
            vec![0; bytes_max].into()
        };
    }
    let length = huffman::decode(text, buffer).ok_or(failed("invalid Huffman code"))?;
    Ok(&buffer[..length])
}

#[inline]
fn read_integer(input: &mut &[u8], bits: u32) -> Result<usize, Error> {
    let value = integer::read(input, bits).and_then(|value| usize::try_from(value).ok());
    value.ok_or(failed("truncated or oversized integer"))
}

const fn failed(reason: &'static str) -> Error {
    Error::connection(Code::QPACK_DECOMPRESSION_FAILED, reason)
}

const DYNAMIC_REFERENCE: Error = failed("reference to the dynamic table, which has the capacity 0");
/// What each line counts in addition to its name and value (RFC 9114, section 4.2.2).
const LINE_OVERHEAD_BYTES: usize = 32;
