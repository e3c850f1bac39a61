//! The store's methods for *objects*, which are large responses stored in slices: finding a slice, finding the missing ones, and
//! deciding whether a whole object fits.

use std::ops::Range;
use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::TenantId;

use super::downloads::ReadAhead;
use super::{Lookup, Store, Ticket};
use crate::body::Body;
use crate::slices::{Object, SLICE_BYTES, Version};

impl<W> Store<W> {
    /// Returns the object that a response from `region` adds to: the stored one if it has this version, or a new one.
    pub fn object_for(
        &self,
        lookup: &Lookup<'_>,
        ticket: &Ticket,
        region: RegionIndex,
        length: usize,
        version: Version,
        now: Moment,
    ) -> Arc<Object> {
        // An object must not combine the data of two regions.
        let entry = self.find(lookup, now).ok().filter(|entry| entry.head.region == region);
        match entry.and_then(|entry| entry.head.object.as_ref()) {
            Some(stored) if stored.version == version => Arc::clone(stored),
            _ => Arc::new(Object { id: ticket.sequence, length, version }),
        }
    }

    /// Returns whether the request's object has this version, and is withheld. Its slices can then neither be used, nor
    /// should they be lost to a new object.
    pub fn withholds_version(&self, lookup: &Lookup<'_>, version: Version, now: Moment) -> bool {
        let object = self.find_withheld(lookup, now).ok().and_then(|entry| entry.head.object.as_ref());
        object.is_some_and(|object| object.version == version) && self.find(lookup, now).is_err()
    }

    /// Returns the slice that contains `position`.
    pub fn slice(
        &self,
        lookup: &Lookup<'_>,
        object: &Object,
        position: usize,
        now: Moment,
    ) -> Option<&Arc<Body>> {
        let profile = &object.slice_profile(lookup.profile, position);
        self.find_withheld(&Lookup { profile, ..*lookup }, now).ok().map(|entry| &entry.body)
    }

    /// Returns the signal of a fetch that will bring the slice with `position` next.
    pub fn fetch_for_slice(&self, lookup: &Lookup<'_>, object: &Object, position: usize) -> Option<&W> {
        let profile = &object.slice_profile(lookup.profile, position);
        self.fetch_for(&Lookup { profile, ..*lookup })
    }

    /// Returns the bytes from the first to the last slice of `content` that is missing. One that follows thousands of stored
    /// ones is not found.
    pub fn gap(
        &self,
        lookup: &Lookup<'_>,
        object: &Object,
        content: Range<usize>,
        now: Moment,
    ) -> Option<Range<usize>> {
        if content.is_empty() {
            return None;
        }
        let [first, last] =
            [content.start, content.end - 1].map(|at| object.slice_profile(lookup.profile, at).key);
        let stored = self.partition(lookup).into_iter().flat_map(|partition| {
            partition.entries.usable_keys(first..=last, lookup.profile.regions, &partition.purges, now)
        });
        let stored = stored.map(|key| key.digest[1] as usize);
        let wanted = content.start / SLICE_BYTES..content.end.div_ceil(SLICE_BYTES);
        let leading = equal_pairs(stored.clone().zip(wanted.clone()));
        if leading == wanted.len().min(STEP_SLICES_MAX) {
            return None;
        }
        let trailing = equal_pairs(stored.rev().zip(wanted.clone().rev()));
        Some((wanted.start + leading) * SLICE_BYTES..object.length.min((wanted.end - trailing) * SLICE_BYTES))
    }

    /// Permits a tenant to fetch all of `object`, if it can keep that beside the others that it is fetching.
    pub fn read_ahead(&mut self, tenant: &TenantId, object: &Object) -> Option<ReadAhead> {
        let partition = self.partitions.get_mut(tenant)?;
        let bodies = object.length + partition.entries.downloads.bytes();
        let needed = bodies + bodies / OVERHEAD_DIVISOR;
        // Only larger tenants lose entries to it.
        let larger = self.sizes.iter().rev().take_while(|(size, _)| *size > needed);
        let evictable: usize = larger.filter(|(_, id)| id != tenant).map(|(size, _)| size - needed).sum();
        let of_others = self.statistics.bytes - partition.bytes() - evictable;
        if of_others + needed > self.statistics.bytes_max {
            return None;
        }
        partition.entries.downloads.begin(object)
    }
}

/// Counts the pairs before the first that differs.
fn equal_pairs(pairs: impl Iterator<Item = (usize, usize)>) -> usize {
    pairs.take(STEP_SLICES_MAX).take_while(|(one, other)| one == other).count()
}

/// Limits the time for which one search keeps lookups waiting.
const STEP_SLICES_MAX: usize = 4_096;
/// Leaves room for the tables, and for the slices that are being filled or read.
const OVERHEAD_DIVISOR: usize = 32;
