//! Reads and writes the variable-length integers of QUIC (RFC 9000, section 16).

use bytes::{Buf, BufMut, BytesMut};

/// Reads integers that may be split over several pieces of input.
#[derive(Debug, Default)]
pub(super) struct Reader {
    value: u64,
    missing_bytes: u8,
}

impl Reader {
    /// Removes an integer from `input`. Returns `None` if `input` ends before it does.
    #[inline]
    pub(super) fn read(&mut self, input: &mut impl Buf) -> Option<u64> {
        if self.missing_bytes == 0 {
            let first = input.try_get_u8().ok()?;
            self.value = u64::from(first & 0x3f);
            self.missing_bytes = (1 << (first >> 6)) - 1;
        }
        while self.missing_bytes > 0 {
            self.value = self.value << 8 | u64::from(input.try_get_u8().ok()?);
            self.missing_bytes -= 1;
        }
        Some(self.value)
    }

    /// Returns whether a part of an integer has been read.
    pub(super) fn has_begun(&self) -> bool {
        self.missing_bytes > 0
    }
}

/// Removes an integer from complete input. Returns `None` if it is truncated.
pub(super) fn read(input: &mut &[u8]) -> Option<u64> {
    Reader::default().read(input)
}

/// Appends the shortest form of `value`, or of [`MAX`] if that is less.
#[inline]
pub(super) fn write(output: &mut BytesMut, value: u64) {
    match value {
        0..0x40 => output.put_u8(value as u8),
        0x40..0x4000 => output.put_u16(0x4000 | value as u16),
        0x4000..0x4000_0000 => output.put_u32(0x8000_0000 | value as u32),
        _ => output.put_u64(0b11 << 62 | value.min(MAX)),
    }
}

pub(super) const MAX: u64 = (1 << 62) - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_of_rfc_9000_are_read_byte_by_byte_and_written() {
        for (bytes, value) in [
            (&b"\xc2\x19\x7c\x5e\xff\x14\xe8\x8c"[..], 151_288_809_941_952_652),
            (b"\x9d\x7f\x3e\x7d", 494_878_333),
            (b"\x7b\xbd", 15_293),
            (b"\x25", 37),
        ] {
            let mut reader = Reader::default();
            let results: Vec<_> = bytes.chunks(1).map(|mut byte| reader.read(&mut byte)).collect();
            assert_eq!(results, [vec![None; bytes.len() - 1], vec![Some(value)]].concat());
            let mut output = BytesMut::new();
            write(&mut output, value);
            assert_eq!(output, bytes);
        }
        assert_eq!(read(&mut &b"\x40\x25"[..]), Some(37));
    }

    #[test]
    fn each_length_is_used_up_to_its_largest_value() {
        for (value, length) in
            [(63, 1), (64, 2), (16_383, 2), (16_384, 4), ((1 << 30) - 1, 4), (1 << 30, 8), (MAX, 8)]
        {
            let mut output = BytesMut::new();
            write(&mut output, value);
            assert_eq!((output.len(), read(&mut &output[..])), (length, Some(value)));
        }
    }
}
