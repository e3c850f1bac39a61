//! A read buffer whose size depends on the traffic of its connection.

use bytes::{Bytes, BytesMut};

/// A read buffer that is small while little data arrives, and larger while much does.
#[derive(Debug)]
pub struct AdaptiveBuffer {
    buffer: BytesMut,
    room: usize,
}

impl Default for AdaptiveBuffer {
    fn default() -> Self {
        Self { buffer: BytesMut::new(), room: ROOM_BYTES_MIN }
    }
}

impl AdaptiveBuffer {
    /// Returns the buffer for the next read.
    pub fn room(&mut self) -> &mut BytesMut {
        self.buffer.reserve(self.room);
        &mut self.buffer
    }

    /// Returns the data that has been read.
    pub fn take(&mut self) -> Bytes {
        self.room = if self.buffer.len() < ROOM_BYTES_MIN { ROOM_BYTES_MIN } else { ROOM_BYTES_MAX };
        self.buffer.split().freeze()
    }
}

/// The space for one read on a quiet connection, and on a busy one.
const ROOM_BYTES_MIN: usize = 2 * 1024;
const ROOM_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_grows_with_traffic_and_shrinks_on_a_quiet_connection() {
        let mut buffer = AdaptiveBuffer::default();
        assert!(buffer.room().capacity() < ROOM_BYTES_MAX);
        buffer.room().extend_from_slice(&[7; ROOM_BYTES_MIN]);
        assert_eq!(buffer.take().len(), ROOM_BYTES_MIN);
        assert!(buffer.room().capacity() >= ROOM_BYTES_MAX);
        buffer.room().extend_from_slice(b"x");
        assert_eq!(&buffer.take()[..], b"x");
        assert_eq!(buffer.room, ROOM_BYTES_MIN);
    }
}
