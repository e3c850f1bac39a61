//! One tenant's fetches in progress, and which requests may wait for them.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::RegionIndex;

use crate::purge::Mark;
use crate::request::{Audience, Key, Profile};
use crate::secret::Digest;

/// The limits of requests in flight and of memory bound its tables.
#[derive(Debug)]
pub(super) struct Fetches<W> {
    /// The URL and sequence number of each fetch that no unsafe request has overtaken.
    valid: BTreeSet<(Mark, u64)>,
    /// The sequence number and signal of the newest fetch of each group.
    open: BTreeMap<Group, (u64, W)>,
}

/// Requests that are expected to get the same response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    key: Key,
    audience: Audience,
    variant: Digest,
    region: usize,
}

impl Group {
    pub(super) fn new(profile: &Profile, variant: Digest, region: RegionIndex) -> Self {
        Self { key: profile.key, audience: profile.audience, variant, region: region.position() }
    }
}

impl<W> Default for Fetches<W> {
    fn default() -> Self {
        Self { valid: BTreeSet::new(), open: BTreeMap::new() }
    }
}

impl<W> Fetches<W> {
    pub(super) fn begin(&mut self, url: Mark, sequence: u64) {
        self.valid.insert((url, sequence));
    }

    pub(super) fn open(&mut self, group: Group, sequence: u64, signal: W) {
        self.open.insert(group, (sequence, signal));
    }

    /// Skips fetches that began before `last_purge`, because their tags are unknown.
    pub(super) fn find(&self, profile: &Profile, variant: Digest, last_purge: u64) -> Option<&W> {
        profile.regions.iter().find_map(|region| {
            let (sequence, signal) = self.open.get(&Group::new(profile, variant, region))?;
            (*sequence > last_purge && self.is_valid(profile.key.url, *sequence)).then_some(signal)
        })
    }

    pub(super) fn end(&mut self, url: Mark, sequence: u64, group: Option<Group>) {
        self.valid.remove(&(url, sequence));
        if let Some(group) = group
            && self.open.get(&group).is_some_and(|(newest, _)| *newest == sequence)
        {
            self.open.remove(&group);
        }
    }

    pub(super) fn is_valid(&self, url: Mark, sequence: u64) -> bool {
        self.valid.contains(&(url, sequence))
    }

    pub(super) fn invalidate(&mut self, url: Mark) {
        self.valid.extract_if((url, 0)..=(url, u64::MAX), |_| true).for_each(drop);
    }

    pub(super) fn oldest(&self) -> u64 {
        self.valid.iter().map(|(_, sequence)| *sequence).min().unwrap_or(u64::MAX)
    }
}
