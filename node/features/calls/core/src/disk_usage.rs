//! Keeps track of the room that each tenant's files take, and decides which file is evicted.

use std::collections::BTreeMap;

use crate::{Day, FileName, Owner, Part};

/// All files with their sizes.
#[derive(Debug, Default)]
pub struct DiskUsage {
    owners: BTreeMap<Owner, Holding>,
    room: Room,
}

#[derive(Debug, Default)]
struct Holding {
    /// The length of each file in bytes.
    files: BTreeMap<(Day, Part), u64>,
    room: Room,
}

/// Bytes on the disk.
#[derive(Debug, Clone, Copy, Default)]
struct Room {
    calls: u64,
    totals: u64,
}

impl DiskUsage {
    pub fn set(&mut self, name: &FileName, bytes: u64) {
        let holding = self.owners.entry(name.owner.clone()).or_default();
        let before = holding.files.insert((name.day, name.part), bytes);
        for room in [&mut holding.room, &mut self.room] {
            room.change(name.part, before, Some(bytes));
        }
    }

    pub fn remove(&mut self, name: &FileName) {
        let Some(holding) = self.owners.get_mut(&name.owner) else { return };
        let before = holding.files.remove(&(name.day, name.part));
        for room in [&mut holding.room, &mut self.room] {
            room.change(name.part, before, None);
        }
        if holding.files.is_empty() {
            self.owners.remove(&name.owner);
        }
    }

    pub fn length(&self, name: &FileName) -> Option<u64> {
        self.owners.get(&name.owner)?.files.get(&(name.day, name.part)).copied()
    }

    pub fn owners(&self) -> impl Iterator<Item = &Owner> {
        self.owners.keys()
    }

    pub fn has_files(&self, owner: &Owner) -> bool {
        self.owners.contains_key(owner)
    }

    /// Returns the files of one tenant, oldest first.
    pub fn files(&self, owner: &Owner) -> Vec<FileName> {
        let files = self.owners.get(owner).into_iter().flat_map(|holding| holding.files.keys());
        files.map(|&(day, part)| owner.file(day, part)).collect()
    }

    /// Returns the room that all files take, in bytes.
    pub fn bytes(&self) -> u64 {
        self.room.calls + self.room.totals
    }

    /// Returns the file to delete next, if all take more than `bytes_max`: the oldest one of the tenant that takes the most.
    ///
    /// Totals are evicted only while they take more than half, so that no flood of calls costs any.
    pub fn victim(&self, bytes_max: u64) -> Option<FileName> {
        if self.bytes() <= bytes_max {
            return None;
        }
        let evicts_totals = self.room.totals > bytes_max / 2;
        let taken = |room: Room| if evicts_totals { room.totals } else { room.calls };
        let (owner, holding) = self.owners.iter().max_by_key(|(_, holding)| taken(holding.room))?;
        let &(day, part) = holding.files.keys().find(|(_, part)| (*part == Part::Totals) == evicts_totals)?;
        Some(owner.file(day, part))
    }
}

impl Room {
    fn change(&mut self, part: Part, before: Option<u64>, after: Option<u64>) {
        let taken =
            |length: Option<u64>| length.map_or(0, |length| length.max(1).next_multiple_of(DISK_BLOCK_BYTES));
        let bytes = if part == Part::Totals { &mut self.totals } else { &mut self.calls };
        *bytes = *bytes - taken(before) + taken(after);
    }
}

/// What file systems allocate at a time.
const DISK_BLOCK_BYTES: u64 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the files that are evicted until `blocks_max` are left. Each has a size in blocks.
    fn evicted(files: &[(&str, u64)], blocks_max: u64) -> Vec<String> {
        let mut disk_usage = DiskUsage::default();
        for (name, blocks) in files {
            disk_usage.set(&FileName::parse(name).unwrap(), blocks * DISK_BLOCK_BYTES - 1);
        }
        let evict = || {
            let victim = disk_usage.victim(blocks_max * DISK_BLOCK_BYTES)?;
            disk_usage.remove(&victim);
            Some(victim.to_string())
        };
        std::iter::from_fn(evict).collect()
    }

    #[test]
    fn flooding_tenant_loses_its_oldest_calls_before_a_neighbour_loses_older_ones() {
        let files = [
            ("quiet+first+2026-12-01+0.calls", 3),
            ("flood+first+2026-11-01.totals", 1),
            ("flood+first+2026-12-30+9.calls", 4),
            ("flood+first+2026-12-30+10.calls", 4),
            ("flood+first+2026-12-30+11.calls", 4),
        ];
        assert!(evicted(&files, 16).is_empty());
        assert_eq!(evicted(&files, 8), [files[2].0, files[3].0]);
    }

    #[test]
    fn totals_are_evicted_while_they_take_more_than_half() {
        let files = [
            ("a+first+2026-12-01.totals", 1),
            ("b+first+2026-12-02.totals", 4),
            ("b+first+2026-12-03.totals", 4),
            ("a+first+2026-12-03+0.calls", 3),
        ];
        assert_eq!(evicted(&files, 10), [files[1].0]);
    }
}
