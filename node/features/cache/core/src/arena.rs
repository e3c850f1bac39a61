//! The memory of stored responses, which any worker can reuse for a response of any size.
//!
//! The allocator cannot do that. It returns freed memory to the thread that has allocated it, and keeps it for one size,
//! so a cache whose entries move between workers or sizes would need a multiple of its limit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::BytesMut;

/// Divides slabs into extents by best fit, and merges free neighbours. It grows only while little of it is free;
/// otherwise data is split over several extents.
#[derive(Debug, Default)]
pub struct Arena {
    /// By position.
    holes: BTreeMap<usize, Hole>,
    /// The length and position of each hole.
    sizes: BTreeSet<(usize, usize)>,
    free_bytes: usize,
    capacity_bytes: usize,
    /// The position of the next slab. There are gaps between slabs, so that their holes are no neighbours.
    end: usize,
    /// Whether anything was given back since the last wipe began.
    needs_wipe: bool,
}

/// An [`Arena`] that threads share.
pub trait Memory: Debug + Send + Sync {
    /// See [`Arena::take`].
    fn take(&self, bytes: usize) -> Extent;

    /// See [`Arena::give_back`].
    fn give_back(&self, extent: Extent);
}

/// A part of a slab. Only what was written to it can be read, never what an earlier owner has left.
#[derive(Debug)]
pub struct Extent {
    position: usize,
    bytes: BytesMut,
}

#[derive(Debug)]
struct Hole {
    /// Its length is its capacity, which merging requires.
    bytes: BytesMut,
    /// Whether it may still contain a response.
    is_dirty: bool,
}

impl Arena {
    /// Returns an empty extent for `bytes`, or for a part of them. It must be given back.
    pub fn take(&mut self, bytes: usize) -> Extent {
        let wanted = bytes.clamp(1, SLAB_BYTES).next_multiple_of(GRAIN_BYTES);
        let may_grow = self.free_bytes < SLAB_BYTES + self.capacity_bytes / SLACK_DIVISOR;
        let found = match self.sizes.range((wanted, 0)..).next() {
            None if !may_grow => self.sizes.last(),
            fitting => fitting,
        };
        let position = found.map(|(_, position)| *position);
        let found = position.and_then(|position| Some((position, self.remove(position)?)));
        let (position, Hole { mut bytes, is_dirty }) = found.unwrap_or_else(|| self.grow());
        if bytes.len() >= wanted + HOLE_BYTES_MIN {
            self.insert(position + wanted, Hole { bytes: bytes.split_off(wanted), is_dirty });
        }
        bytes.clear();
        Extent { position, bytes }
    }

    /// Frees an extent of this arena.
    pub fn give_back(&mut self, extent: Extent) {
        let Extent { mut position, mut bytes } = extent;
        bytes.resize(bytes.capacity(), 0);
        if let Some(next) = self.remove(position + bytes.len()) {
            bytes.unsplit(next.bytes);
        }
        if let Some((&start, hole)) = self.holes.range(..position).next_back()
            && start + hole.bytes.len() == position
            && let Some(mut previous) = self.remove(start)
        {
            previous.bytes.unsplit(bytes);
            bytes = previous.bytes;
            position = start;
        }
        self.insert(position, Hole { bytes, is_dirty: true });
        self.needs_wipe = true;
    }

    /// Returns unused slabs to the allocator while much more than `spare_bytes` is free. The margin keeps it from freeing
    /// what it would soon allocate again, on another thread.
    pub fn trim(&mut self, spare_bytes: usize) {
        let margin = 4 * SLAB_BYTES + self.capacity_bytes / SLACK_DIVISOR;
        while self.free_bytes > spare_bytes.saturating_add(margin)
            && let Some(&(SLAB_BYTES, position)) = self.sizes.last()
        {
            self.remove(position);
            self.capacity_bytes -= SLAB_BYTES;
        }
    }

    /// Takes a short step in overwriting free memory, beginning with the position 0. Returns the position to continue at.
    pub fn wipe(&mut self, from: usize) -> Option<usize> {
        if from == 0 && !std::mem::take(&mut self.needs_wipe) {
            return None;
        }
        // The hole at `from` may have been merged with the one before it.
        let from = self.holes.range(..=from).next_back().map_or(from, |(position, _)| *position);
        let mut wiped_bytes = 0;
        for (count, (position, hole)) in self.holes.range_mut(from..).enumerate() {
            if count == STEP_HOLES_MAX || wiped_bytes >= SLAB_BYTES {
                return Some(*position);
            }
            wiped_bytes += hole.wipe();
        }
        None
    }

    fn grow(&mut self) -> (usize, Hole) {
        let position = self.end;
        self.end += SLAB_BYTES + GRAIN_BYTES;
        self.capacity_bytes += SLAB_BYTES;
        (position, Hole { bytes: BytesMut::zeroed(SLAB_BYTES), is_dirty: false })
    }

    fn insert(&mut self, position: usize, hole: Hole) {
        self.free_bytes += hole.bytes.len();
        self.sizes.insert((hole.bytes.len(), position));
        self.holes.insert(position, hole);
    }

    fn remove(&mut self, position: usize) -> Option<Hole> {
        let hole = self.holes.remove(&position)?;
        self.free_bytes -= hole.bytes.len();
        self.sizes.remove(&(hole.bytes.len(), position));
        Some(hole)
    }
}

impl Extent {
    /// Appends as much of `data` as fits, and returns the rest.
    pub(crate) fn write<'d>(&mut self, data: &'d [u8]) -> &'d [u8] {
        let (part, rest) = data.split_at(data.len().min(self.bytes.capacity() - self.bytes.len()));
        self.bytes.extend_from_slice(part);
        rest
    }

    #[inline]
    pub(crate) fn written(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }
}

impl Hole {
    /// Returns the number of bytes that had to be overwritten.
    fn wipe(&mut self) -> usize {
        if !std::mem::take(&mut self.is_dirty) {
            return 0;
        }
        self.bytes.fill(0);
        self.bytes.len()
    }
}

const SLAB_BYTES: usize = 512 * 1024;
const GRAIN_BYTES: usize = 16;
/// A smaller rest stays with its extent, because the tables would need more memory than it has.
const HOLE_BYTES_MIN: usize = 128;
/// The arena grows until one part in this many is free. With less, more bodies are split.
const SLACK_DIVISOR: usize = 32;
const STEP_HOLES_MAX: usize = 1_024;

#[cfg(test)]
mod tests;
