//! Bytes in the arena, which return there when they are dropped.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::arena::{Extent, Memory};

#[derive(Debug, Default)]
pub(crate) struct Block {
    pieces: SmallVec<[Piece; 1]>,
    /// `None` while there are no pieces.
    memory: Option<Arc<dyn Memory>>,
}

#[derive(Debug)]
struct Piece {
    /// The number of bytes in the pieces before it.
    start: usize,
    extent: Extent,
}

impl Block {
    #[inline]
    pub(crate) fn length(&self) -> usize {
        self.pieces.last().map_or(0, |last| last.start + last.extent.written().len())
    }

    pub(crate) fn pieces(&self) -> usize {
        self.pieces.len()
    }

    pub(crate) fn append(&mut self, mut data: &[u8], memory: &Arc<dyn Memory>) {
        while !data.is_empty() {
            let mut extent = self.memory.get_or_insert_with(|| Arc::clone(memory)).take(data.len());
            data = extent.write(data);
            self.pieces.push(Piece { start: self.length(), extent });
        }
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.pieces.shrink_to_fit();
    }

    /// Returns the bytes of a range within the block, piece by piece.
    #[inline]
    pub(crate) fn parts(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let Range { start, end } = range;
        let first = match &*self.pieces {
            [] | [_] => 0,
            pieces => pieces.partition_point(|piece| piece.start <= start) - 1,
        };
        self.pieces[first..].iter().take_while(move |piece| piece.start < end).map(move |piece| {
            let bytes = piece.extent.written();
            &bytes[start.saturating_sub(piece.start)..bytes.len().min(end - piece.start)]
        })
    }

    /// Returns all bytes, which are copied if there are several pieces.
    #[inline]
    pub(crate) fn contiguous(&self) -> Cow<'_, [u8]> {
        match &*self.pieces {
            [only] => only.extent.written().into(),
            pieces => pieces.iter().map(|piece| piece.extent.written()).collect::<Vec<_>>().concat().into(),
        }
    }

    /// Returns its memory, without that of the struct itself.
    pub(crate) fn weight(&self) -> usize {
        let list = if self.pieces.spilled() { self.pieces.capacity() * size_of::<Piece>() } else { 0 };
        allocated(list) + self.pieces.iter().map(|piece| piece.extent.capacity() + HOLE_BYTES).sum::<usize>()
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(memory) = &self.memory {
            for piece in self.pieces.drain(..) {
                memory.give_back(piece.extent);
            }
        }
    }
}

/// Rounds a size up as the allocator does, which has four sizes between two powers of two.
pub(crate) fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(1))
}

/// An extent's share of the arena's tables of holes.
const HOLE_BYTES: usize = 16;
