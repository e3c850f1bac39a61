//! The body of a stored response, which can be read while it grows.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use graticule_node_policy::policy::Encoding;

use crate::arena::Memory;
use crate::block::Block;

mod encoded;

pub use encoded::{Effort, Encoded};

/// A body that moves to the arena chunk by chunk, because its length may be unknown.
#[derive(Debug, Default)]
pub struct Body {
    stored: Block,
    /// The chunk that is being filled.
    tail: Vec<u8>,
    is_sealed: bool,
    /// Allocated when the body is first sent in any encoding.
    encoded: OnceLock<Box<[Encoded; Encoding::NAMES.len()]>>,
}

/// Bytes within one piece of a body, which keep it from being recycled.
struct Part {
    body: Arc<Body>,
    range: Range<usize>,
}

impl Body {
    pub const CHUNK_BYTES: usize = 128 * 1024;

    #[inline]
    pub fn length(&self) -> usize {
        self.stored.length() + self.tail.len()
    }

    /// Copies `data`, which may be a small part of a large buffer of a connection.
    pub fn push(&mut self, mut data: &[u8], memory: &Arc<dyn Memory>) {
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(Self::CHUNK_BYTES - self.tail.len()));
            let capacity = Self::capacity_for(self.length() + part.len()).min(Self::CHUNK_BYTES);
            self.tail.reserve_exact(capacity - self.tail.len());
            self.tail.extend_from_slice(part);
            if self.tail.len() == Self::CHUNK_BYTES {
                self.stored.append(&self.tail, memory);
                self.tail.clear();
            }
            data = rest;
        }
    }

    /// Frees the spare capacity. Nothing may be pushed afterwards.
    pub fn seal(&mut self, memory: &Arc<dyn Memory>) {
        self.stored.append(&std::mem::take(&mut self.tail), memory);
        self.stored.shrink_to_fit();
        self.is_sealed = true;
    }

    /// Returns the first bytes of a range within the body, at most a chunk. They share the body only if it is sealed.
    pub fn read(self: &Arc<Self>, range: Range<usize>) -> Bytes {
        let Range { start, end } = range;
        let stored = self.stored.length();
        if start >= stored {
            return Bytes::copy_from_slice(&self.tail[start - stored..end - stored]);
        }
        let end = end.min(stored).min(start + Self::CHUNK_BYTES);
        let mut parts = self.stored.parts(start..end);
        let Some(first) = parts.next().filter(|first| !first.is_empty()) else { return Bytes::new() };
        if first.len() < (end - start).min(SHARED_BYTES_MIN) {
            let short = parts.take_while(|part| part.len() < SHARED_BYTES_MIN);
            std::iter::once(first).chain(short).collect::<Vec<_>>().concat().into()
        } else if self.is_sealed {
            Bytes::from_owner(Part { body: Arc::clone(self), range: start..start + first.len() })
        } else {
            Bytes::copy_from_slice(first)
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

    pub fn encoded(&self, encoding: Encoding) -> &Encoded {
        &self.encoded.get_or_init(Box::default)[encoding as usize]
    }

    /// Returns its compressed copies.
    pub(crate) fn copies(&self) -> impl Iterator<Item = Arc<Self>> {
        self.encoded.get().into_iter().flat_map(|encoded| encoded.iter().filter_map(Encoded::copy))
    }

    /// Returns the number of extents that it and its copies have in the arena.
    pub(crate) fn pieces(&self) -> usize {
        self.stored.pieces() + self.copies().map(|copy| copy.stored.pieces()).sum::<usize>()
    }

    /// Returns the memory of a sealed body, without its copies.
    pub(crate) fn weight(&self) -> usize {
        self.stored.weight()
    }
}

impl AsRef<[u8]> for Part {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self.body.stored.parts(self.range.clone()).next().unwrap_or_default()
    }
}

/// Shorter pieces are joined, because copying them costs less than sending each.
const SHARED_BYTES_MIN: usize = 8 * 1024;
