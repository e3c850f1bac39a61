//! The body of a stored response, which can be read while it grows.

use std::ops::Range;

use bytes::Bytes;

/// A body in chunks of one size, so that the memory of an evicted body fits any other.
#[derive(Debug, Default)]
pub struct Body {
    chunks: Vec<Bytes>,
    /// The chunk that is being filled.
    tail: Vec<u8>,
    length: usize,
}

impl Body {
    pub const CHUNK_BYTES: usize = 128 * 1024;

    pub fn length(&self) -> usize {
        self.length
    }

    /// Copies `data`, which may be a small part of a large buffer of a connection.
    pub fn push(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(Self::CHUNK_BYTES - self.tail.len()));
            self.length += part.len();
            self.tail.reserve_exact(Self::capacity_for(self.length).min(Self::CHUNK_BYTES) - self.tail.len());
            self.tail.extend_from_slice(part);
            if self.tail.len() == Self::CHUNK_BYTES {
                self.chunks.push(std::mem::take(&mut self.tail).into());
            }
            data = rest;
        }
    }

    /// Frees the spare capacity. Nothing may be pushed afterwards.
    pub fn seal(&mut self) {
        if !self.tail.is_empty() {
            self.chunks.reserve_exact(1);
            self.chunks.push(Bytes::copy_from_slice(&std::mem::take(&mut self.tail)));
        }
    }

    /// Returns the first bytes of a range within the body, up to the end of their chunk.
    pub fn read(&self, range: Range<usize>) -> Bytes {
        let start = range.start % Self::CHUNK_BYTES;
        let within = start..Self::CHUNK_BYTES.min(start + range.len());
        match self.chunks.get(range.start / Self::CHUNK_BYTES) {
            Some(chunk) => chunk.slice(within),
            None => Bytes::copy_from_slice(&self.tail[within]),
        }
    }

    /// Returns the memory of a body of this length until it is sealed.
    pub fn capacity_for(length: usize) -> usize {
        if length < Self::CHUNK_BYTES {
            length.next_power_of_two()
        } else {
            length.next_multiple_of(Self::CHUNK_BYTES)
        }
    }

    /// Returns the memory of a sealed body.
    pub(crate) fn weight(&self) -> usize {
        let last = self.length % Self::CHUNK_BYTES;
        self.length - last + allocated(last)
    }
}

/// Rounds a size up as the allocator does, which has four sizes between two powers of two.
pub(crate) fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(1))
}
