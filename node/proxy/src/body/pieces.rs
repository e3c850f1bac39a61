//! A read buffer whose size depends on the traffic of its connection.

use bytes::{Bytes, BytesMut};

/// A read buffer that is small while little data arrives, and larger while much does.
#[derive(Debug)]
pub struct AdaptiveBuffer {
    buffer: BytesMut,
    read_bytes: usize,
}

impl Default for AdaptiveBuffer {
    fn default() -> Self {
        Self { buffer: BytesMut::new(), read_bytes: READ_BYTES_MIN }
    }
}

impl AdaptiveBuffer {
    /// Returns the buffer for the next read.
    pub fn read_buffer(&mut self) -> &mut BytesMut {
        self.buffer.reserve(self.read_bytes);
        &mut self.buffer
    }

    /// Returns the data that has been read.
    pub fn take(&mut self) -> Bytes {
        self.read_bytes = if self.buffer.len() < READ_BYTES_MIN { READ_BYTES_MIN } else { READ_BYTES_MAX };
        self.buffer.split().freeze()
    }
}

/// The space for one read on a quiet connection, and on a busy one.
const READ_BYTES_MIN: usize = 2 * 1024;
const READ_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_grows_with_traffic_and_shrinks_on_a_quiet_connection() {
        let mut buffer = AdaptiveBuffer::default();
        assert!(buffer.read_buffer().capacity() < READ_BYTES_MAX);
        buffer.read_buffer().extend_from_slice(&[7; READ_BYTES_MIN]);
        assert_eq!(buffer.take().len(), READ_BYTES_MIN);
        assert!(buffer.read_buffer().capacity() >= READ_BYTES_MAX);
        buffer.read_buffer().extend_from_slice(b"x");
        assert_eq!(&buffer.take()[..], b"x");
        assert_eq!(buffer.read_bytes, READ_BYTES_MIN);
    }
}
