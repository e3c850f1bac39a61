//! The positions of a list's items by their keys, and the search for the keys of a request.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use strum::EnumCount;

use super::{Key, Kind};
use crate::prefix_match::visit_prefix_hashes;

pub(super) type Positions = SmallVec<[u32; 8]>;

#[derive(Default)]
pub(super) struct Table {
    /// The hash of a key, and the position of an item that is filed under it, in ascending order.
    entries: Vec<(u64, u32)>,
    /// The items without a key.
    unfiled: Positions,
    /// For each kind, a bit for each size that its keys have. This spares most hashes and searches.
    sizes: [u64; Kind::COUNT],
    /// The number of segments of the longest path.
    depth_max: usize,
}

/// Collects the candidates for one request.
pub(crate) struct Search<'t> {
    table: &'t Table,
    found: Positions,
}

impl Table {
    /// Files each item under that of its keys which the fewest others have, so it has at most one entry.
    pub(super) fn new(items: &[Vec<Key>]) -> Self {
        let mut counts = BTreeMap::<u64, usize>::new();
        for key in items.iter().flatten() {
            *counts.entry(key.hash).or_default() += 1;
        }
        let mut table = Self { entries: Vec::with_capacity(items.len()), ..Self::default() };
        for (position, keys) in (0..).zip(items) {
            let Some(key) = keys.iter().min_by_key(|key| counts.get(&key.hash)) else {
                table.unfiled.push(position);
                continue;
            };
            table.entries.push((key.hash, position));
            table.sizes[key.kind as usize] |= size_bit(key.size);
            if key.kind == Kind::Path {
                table.depth_max = table.depth_max.max(key.size);
            }
        }
        table.entries.sort_unstable();
        table
    }

    #[inline(never)]
    pub(super) fn search(&self, look_up: impl FnOnce(&mut Search<'_>)) -> Positions {
        let mut search = Search { table: self, found: Positions::from_slice(&self.unfiled) };
        look_up(&mut search);
        search.found.sort_unstable();
        search.found
    }
}

impl Search<'_> {
    /// Adds the prefixes of a normalized path.
    pub(crate) fn add_path(&mut self, path: &str) {
        let depths = self.sizes(Kind::Path);
        visit_prefix_hashes(path, self.table.depth_max, |depth, hash| {
            if depths & size_bit(depth) != 0 {
                self.add(hash);
            }
        });
    }

    pub(crate) fn add_named(&mut self, kind: Kind, name: &[u8], value: &[u8]) {
        if self.sizes(kind) & size_bit(name.len()) != 0 {
            self.add(Key::named(kind, name, value).hash);
        }
    }

    /// Returns whether any item is filed under a key of this kind.
    pub(crate) fn needs(&self, kind: Kind) -> bool {
        self.sizes(kind) != 0
    }

    fn add(&mut self, hash: u64) {
        let entries = &self.table.entries;
        let from_first = &entries[entries.partition_point(|(other, _)| *other < hash)..];
        let mut filed =
            from_first.iter().take_while(|(other, _)| *other == hash).map(|(_, at)| *at).peekable();
        // A request can have a key many times.
        if filed.peek().is_some_and(|first| !self.found.contains(first)) {
            self.found.extend(filed);
        }
    }

    fn sizes(&self, kind: Kind) -> u64 {
        self.table.sizes[kind as usize]
    }
}

fn size_bit(size: usize) -> u64 {
    1 << (size % 64)
}
