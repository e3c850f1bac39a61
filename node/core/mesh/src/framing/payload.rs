//! Reads and writes the fields of a payload: numbers, and texts preceded by their length.

use bytes::{BufMut, Bytes, BytesMut};

use super::FramingError;

/// Reads the fields of a payload in order.
#[derive(Debug)]
pub(super) struct Payload {
    bytes: Bytes,
    at: usize,
    /// The name of the payload in errors.
    what: &'static str,
}

impl Payload {
    /// Creates a reader. `what` is the name of the payload in errors.
    pub(super) fn new(bytes: Bytes, what: &'static str) -> Self {
        Self { bytes, at: 0, what }
    }

    pub(super) fn u8(&mut self) -> Result<u8, FramingError> {
        self.array().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16, FramingError> {
        self.array().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32, FramingError> {
        self.array().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64, FramingError> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a byte that must be 0 or 1.
    pub(super) fn flag(&mut self) -> Result<bool, FramingError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(self.malformed()),
        }
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], FramingError> {
        let malformed = self.malformed();
        let array = self.bytes.get(self.at..).and_then(|rest| rest.first_chunk::<N>()).ok_or(malformed)?;
        self.at += N;
        Ok(*array)
    }

    /// Reads the next `length` bytes.
    pub(super) fn slice(&mut self, length: usize) -> Result<&[u8], FramingError> {
        let malformed = self.malformed();
        let end = self.at + length;
        let slice = self.bytes.get(self.at..end).ok_or(malformed)?;
        self.at = end;
        Ok(slice)
    }

    /// Reads a name preceded by its length in one byte, and a value preceded by its length in two bytes,
    /// as [`put_short`] and [`put_long`] write them.
    pub(super) fn line(&mut self) -> Result<(&[u8], &[u8]), FramingError> {
        let line = self.bytes.get(self.at..).and_then(|rest| {
            let (length, rest) = rest.split_first()?;
            let (name, rest) = rest.split_at_checked(usize::from(*length))?;
            let (length, rest) = rest.split_first_chunk()?;
            Some((name, rest.get(..usize::from(u16::from_be_bytes(*length)))?))
        });
        let (name, value) = line.ok_or(FramingError::Malformed(self.what))?;
        self.at += 1 + name.len() + 2 + value.len();
        Ok((name, value))
    }

    /// Reads bytes that are preceded by their length in four bytes, without copying them.
    pub(super) fn wide(&mut self) -> Result<Bytes, FramingError> {
        let length = self.u32()? as usize;
        self.shared(length.min(self.left() + 1))
    }

    /// Reads the next `length` bytes without copying them.
    pub(super) fn shared(&mut self, length: usize) -> Result<Bytes, FramingError> {
        let end = self.at + length;
        if end > self.bytes.len() {
            return Err(self.malformed());
        }
        let shared = self.bytes.slice(self.at..end);
        self.at = end;
        Ok(shared)
    }

    /// Reads the next `length` bytes, and everything after them.
    pub(super) fn split_rest(&mut self, length: usize) -> Result<(&[u8], &[u8]), FramingError> {
        let malformed = self.malformed();
        let left = &self.bytes[self.at..];
        self.at = self.bytes.len();
        left.split_at_checked(length).ok_or(malformed)
    }

    /// Returns all remaining bytes.
    pub(super) fn rest(mut self) -> Bytes {
        self.bytes.split_off(self.at)
    }

    /// Returns the number of remaining bytes.
    pub(super) fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    /// Checks that no bytes remain.
    pub(super) fn finish(&self) -> Result<(), FramingError> {
        if self.left() == 0 { Ok(()) } else { Err(self.malformed()) }
    }

    /// Returns the error for a malformed payload.
    pub(super) fn malformed(&self) -> FramingError {
        FramingError::Malformed(self.what)
    }
}

/// Appends `text`, preceded by its length in one byte.
pub(super) fn put_short(text: &[u8], what: &'static str, out: &mut BytesMut) -> Result<(), FramingError> {
    out.put_u8(u8::try_from(text.len()).map_err(|_| FramingError::TooLarge(what))?);
    out.extend_from_slice(text);
    Ok(())
}

/// Appends `text`, preceded by its length in four bytes. The limit of the frame excludes longer ones.
pub(super) fn put_wide(text: &[u8], out: &mut BytesMut) {
    out.put_u32(text.len() as u32);
    out.extend_from_slice(text);
}

/// Appends `text`, preceded by its length in two bytes.
pub(super) fn put_long(text: &[u8], what: &'static str, out: &mut BytesMut) -> Result<(), FramingError> {
    out.put_u16(u16::try_from(text.len()).map_err(|_| FramingError::TooLarge(what))?);
    out.extend_from_slice(text);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_in_order_and_never_past_the_end() {
        let mut payload = Payload::new(Bytes::from_static(&[1, 0, 2, b'a', b'b', 9]), "test");
        assert_eq!(payload.u8(), Ok(1));
        assert_eq!(payload.u16(), Ok(2));
        assert_eq!(payload.shared(2), Ok(Bytes::from_static(b"ab")));
        assert_eq!(payload.finish(), Err(FramingError::Malformed("test")));
        assert_eq!(payload.u64(), Err(FramingError::Malformed("test")));
        assert_eq!(payload.slice(2), Err(FramingError::Malformed("test")));
        assert_eq!(payload.shared(2), Err(FramingError::Malformed("test")));
        assert_eq!(payload.flag(), Err(FramingError::Malformed("test")));
        assert_eq!(payload.left(), 0);
    }

    #[test]
    fn text_that_is_too_long_for_its_length_field_is_rejected() {
        let mut out = BytesMut::new();
        assert_eq!(put_short(&[0; 255], "short", &mut out), Ok(()));
        assert_eq!(put_short(&[0; 256], "short", &mut out), Err(FramingError::TooLarge("short")));
        assert_eq!(put_long(&vec![0; 65_535], "long", &mut out), Ok(()));
        assert_eq!(put_long(&vec![0; 65_536], "long", &mut out), Err(FramingError::TooLarge("long")));
    }
}
