//! Reads and writes integers that begin in the low bits of a byte (RFC 7541, section 5.1).

use bytes::{BufMut, BytesMut};

/// Removes an integer with a prefix of `bits` bits from `input`. Returns `None` if it is truncated or too long.
#[inline]
pub(super) fn read(input: &mut &[u8], bits: u32) -> Option<u64> {
    let mask = u8::MAX >> (8 - bits);
    let prefix = *input.split_off_first()? & mask;
    let mut value = u64::from(prefix);
    if prefix < mask {
        return Some(value);
    }
    for at in 0..CONTINUATION_BYTES_MAX {
        let byte = *input.split_off_first()?;
        value += u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Appends an integer with a prefix of `bits` bits. `flags` are the bits above the prefix.
#[inline]
pub(super) fn write(output: &mut BytesMut, flags: u8, bits: u32, value: usize) {
    let mask = u8::MAX >> (8 - bits);
    let Some(mut rest) = value.checked_sub(usize::from(mask)) else {
        return output.extend_from_slice(&[flags | value as u8]);
    };
    output.put_u8(flags | mask);
    while rest >= 0x80 {
        output.put_u8(0x80 | rest as u8);
        rest >>= 7;
    }
    output.put_u8(rest as u8);
}

/// Enough for the 62 bits that a decoder must accept (RFC 9204, section 4.1.1).
pub(super) const CONTINUATION_BYTES_MAX: u8 = 9;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_of_rfc_7541_are_read_and_written() {
        for (value, bits, bytes) in [(10, 5, &b"\x0a"[..]), (1337, 5, b"\x1f\x9a\x0a"), (42, 8, b"\x2a")] {
            let mut output = BytesMut::new();
            write(&mut output, 0, bits, value);
            assert_eq!(output, bytes);
            assert_eq!(read(&mut &output[..], bits), Some(value as u64));
        }
    }

    #[test]
    fn integer_of_62_bits_is_read_and_an_endless_one_is_not() {
        let mut output = BytesMut::new();
        write(&mut output, 0, 3, usize::MAX >> 2);
        assert_eq!(read(&mut &output[..], 3), Some((usize::MAX >> 2) as u64));
        assert_eq!(read(&mut &[0xff; 100][..], 8), None);
    }
}
