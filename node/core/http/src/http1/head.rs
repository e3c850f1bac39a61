//! Finds the end of a message head, however the head is split over packets.

use bytes::{Buf, Bytes, BytesMut};

use super::body::take;
use super::{HEAD_BYTES_MAX, MessageError};

/// Searches a growing buffer for a complete message head. No byte is searched more than once.
#[derive(Debug)]
pub struct HeadReader {
    /// The number of bytes that contain no end of the head.
    searched: usize,
    bytes_max: usize,
}

impl Default for HeadReader {
    fn default() -> Self {
        Self::new(HEAD_BYTES_MAX)
    }
}

impl HeadReader {
    /// Creates a reader of heads with at most `bytes_max` bytes.
    #[inline]
    pub fn new(bytes_max: usize) -> Self {
        Self { searched: 0, bytes_max }
    }

    /// Reads a complete head from the beginning of `input` and removes it. Returns `None` if more input
    /// is needed. `read` returns the head with its length, or `None` if it is not complete.
    ///
    /// Most heads arrive in one piece, and are read without a search for their end. Others are read when
    /// their end has arrived, so that a sender of many small pieces causes little work.
    #[inline]
    pub fn read<T>(
        &mut self,
        input: &mut BytesMut,
        read: impl FnOnce(&[u8]) -> Result<Option<(T, usize)>, MessageError>,
    ) -> Result<Option<T>, MessageError> {
        if input.is_empty() {
            return Ok(None);
        }
        self.skip_empty_lines(input);
        if input.is_empty() || self.searched > 0 && self.find_end(input)?.is_none() {
            return Ok(None);
        }
        let Some((head, length)) = read(input)? else { return self.find_end(input).map(|_| None) };
        if length > self.bytes_max {
            return Err(MessageError::TooLarge);
        }
        input.advance(length);
        self.searched = 0;
        Ok(Some(head))
    }

    /// Like [`read`](Self::read), for the first bytes that arrive. Returns the head with the number of
    /// bytes that it takes.
    pub fn read_first<T>(
        &self,
        input: &[u8],
        read: impl FnOnce(&[u8]) -> Result<Option<(T, usize)>, MessageError>,
    ) -> Result<Option<(T, usize)>, MessageError> {
        let empty_lines = empty_lines(input);
        let Some((head, length)) = read(&input[empty_lines..])? else { return Ok(None) };
        if length > self.bytes_max {
            Err(MessageError::TooLarge)
        } else {
            Ok(Some((head, empty_lines + length)))
        }
    }

    /// Removes a complete head from the beginning of `input`, with the empty line at its end. Returns
    /// `None` if more input is needed.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, MessageError> {
        self.skip_empty_lines(input);
        let Some(end) = self.find_end(input)? else { return Ok(None) };
        self.searched = 0;
        Ok(Some(take(input, end)))
    }

    /// Removes empty lines before a head (RFC 9112, section 2.2).
    fn skip_empty_lines(&self, input: &mut BytesMut) {
        if self.searched == 0 && matches!(input.first(), Some(b'\r' | b'\n')) {
            input.advance(empty_lines(input));
        }
    }

    /// Returns the length of the head at the beginning of `input`; `None` if it is not complete.
    fn find_end(&mut self, input: &[u8]) -> Result<Option<usize>, MessageError> {
        while let Some(at) = memchr::memchr(b'\n', &input[self.searched..]) {
            let after = self.searched + at + 1;
            let end = match &input[after..] {
                [b'\n', ..] => after + 1,
                [b'\r', b'\n', ..] => after + 2,
                // The next byte decides, so this line end is searched again.
                [] | [b'\r'] => return self.incomplete(after - 1),
                _ => {
                    self.searched = after;
                    continue;
                }
            };
            return if end <= self.bytes_max { Ok(Some(end)) } else { Err(MessageError::TooLarge) };
        }
        self.incomplete(input.len())
    }

    fn incomplete(&mut self, searched: usize) -> Result<Option<usize>, MessageError> {
        self.searched = searched;
        if searched < self.bytes_max { Ok(None) } else { Err(MessageError::TooLarge) }
    }
}

/// Returns the length of a head that `httparse` has read; `None` if it is not complete.
#[inline]
pub(super) fn parsed_length(parsed: httparse::Result<usize>) -> Result<Option<usize>, MessageError> {
    match parsed {
        Ok(httparse::Status::Complete(length)) => Ok(Some(length)),
        Ok(httparse::Status::Partial) => Ok(None),
        Err(httparse::Error::TooManyHeaders) => Err(MessageError::TooLarge),
        Err(_) => Err(MessageError::Syntax),
    }
}

/// Returns the length of the empty lines at the beginning of `input`.
fn empty_lines(input: &[u8]) -> usize {
    input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const HEAD: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    /// Returns the length of a head that ends with an empty line.
    fn length(input: &[u8]) -> Option<((), usize)> {
        memchr::memmem::find(input, b"\r\n\r\n").map(|at| ((), at + 4))
    }

    #[test]
    fn limit_is_exact_for_every_way_of_reading() {
        for (bytes_max, expected) in [(HEAD.len(), Ok(true)), (HEAD.len() - 1, Err(MessageError::TooLarge))] {
            let reader = || HeadReader::new(bytes_max);
            assert_eq!(reader().next(&mut HEAD.into()).map(|head| head.is_some()), expected);
            assert_eq!(
                reader().read(&mut HEAD.into(), |input| Ok(length(input))).map(|head| head.is_some()),
                expected
            );
            assert_eq!(
                reader().read_first(HEAD, |input| Ok(length(input))).map(|head| head.is_some()),
                expected
            );
        }
    }

    #[test]
    fn empty_lines_before_a_head_are_consumed_and_do_not_count_towards_the_limit() {
        let input = [b"\r\n\n", HEAD, b"body"].concat();
        let mut reader = HeadReader::new(HEAD.len());
        assert_eq!(reader.read_first(&input, |input| Ok(length(input))), Ok(Some(((), 3 + HEAD.len()))));
        let mut input = BytesMut::from(&input[..]);
        assert_eq!(reader.read(&mut input, |input| Ok(length(input))), Ok(Some(())));
        assert_eq!(input, "body");
    }

    #[test]
    fn head_that_arrives_byte_by_byte_is_parsed_only_twice() {
        let mut reader = HeadReader::default();
        let mut input = BytesMut::new();
        let calls = Cell::new(0);
        for (at, byte) in HEAD.iter().enumerate() {
            input.extend_from_slice(&[*byte]);
            let head = reader.read(&mut input, |input| {
                calls.set(calls.get() + 1);
                Ok(length(input))
            });
            assert_eq!(head, Ok((at + 1 == HEAD.len()).then_some(())));
        }
        assert_eq!(calls.get(), 2);
    }

    #[test]
    fn pipelined_heads_are_read_one_after_another() {
        let mut reader = HeadReader::new(HEAD.len());
        let mut input = BytesMut::from(&HEAD[..20]);
        assert_eq!(reader.next(&mut input), Ok(None));
        input.extend_from_slice(&[&HEAD[20..], b"GET /\r\n\r\n", HEAD].concat());
        for expected in [HEAD, b"GET /\r\n\r\n", HEAD] {
            assert_eq!(reader.next(&mut input), Ok(Some(Bytes::from_static(expected))));
        }
        assert_eq!(reader.next(&mut input), Ok(None));
    }
}
