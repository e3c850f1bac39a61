//! The responses of all tenants within one limit of memory, and the fetches that will add to them.
//!
//! All tables are B-trees: they shrink with their contents, and neither growth nor a sweep stops lookups for long.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{Encoding, Fleet, Policy, Tenant, TenantId};

use crate::body::Body;
use crate::entry::{Entry, Head};
use crate::purge::{Mark, Purge};
use crate::request::Profile;
use crate::status::Forward;

mod downloads;
mod entries;
mod fetches;
mod objects;
mod partition;
mod purge_log;
mod spare;
mod trust;

pub use downloads::ReadAhead;
use fetches::Group;
use partition::Partition;
use spare::SpareEntries;
use trust::Trust;

/// The cache of a node. `W` is what requests wait on for the fetch of another.
#[derive(Debug)]
pub struct Store<W> {
    partitions: BTreeMap<TenantId, Box<Partition<W>>>,
    /// The tenants by the memory that they use.
    sizes: BTreeSet<(usize, TenantId)>,
    /// Orders the beginnings of fetches and the purges.
    sequence: u64,
    statistics: Statistics,
    /// The part of the used memory that fetches have reserved.
    reserved_bytes: usize,
    spare_entries: SpareEntries,
    trust: Trust,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Statistics {
    pub bytes: usize,
    pub bytes_max: usize,
    pub entries: usize,
    pub evictions: u64,
    pub purges: u64,
}

/// A request, with the documents that it was decided with.
#[derive(Debug, Clone, Copy)]
pub struct Lookup<'a> {
    pub tenant: &'a Arc<Tenant>,
    pub fleet: &'a Fleet,
    pub profile: &'a Profile,
    pub headers: &'a Headers,
}

/// A fetch in progress, which must be passed to [`Store::end`].
#[derive(Debug)]
pub struct Ticket {
    tenant: TenantId,
    profile: Profile,
    sequence: u64,
    /// The requests that may wait for it.
    group: Option<Group>,
    reserved_bytes: usize,
}

/// The progress of a sweep: the last tenant that is done.
#[derive(Debug, Default)]
pub struct Sweep(Option<TenantId>);

impl<W> Default for Store<W> {
    fn default() -> Self {
        Self {
            partitions: BTreeMap::new(),
            sizes: BTreeSet::new(),
            sequence: 0,
            statistics: Statistics::default(),
            reserved_bytes: 0,
            spare_entries: SpareEntries::default(),
            trust: Trust::default(),
        }
    }
}

impl<W> Store<W> {
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.statistics.bytes_max = bytes_max;
    }

    pub fn statistics(&self) -> Statistics {
        self.statistics
    }

    /// Returns the part of the limit that is free, or that fetches may fill.
    pub fn spare_bytes(&self) -> usize {
        self.statistics.bytes_max.saturating_sub(self.statistics.bytes - self.reserved_bytes)
    }

    /// Returns the newest response for a request, which may be stale.
    pub fn find(&self, lookup: &Lookup<'_>, now: Moment) -> Result<&Arc<Entry>, Forward> {
        self.find_from(lookup, self.trust.fetched_min(now), now)
    }

    /// Like [`find`](Self::find), but also returns a response that is withheld, which no client may begin to get.
    pub fn find_withheld(&self, lookup: &Lookup<'_>, now: Moment) -> Result<&Arc<Entry>, Forward> {
        self.find_from(lookup, 0, now)
    }

    /// Returns since when the response for a request is withheld, if it is.
    pub fn withheld_since(&self, lookup: &Lookup<'_>, now: Moment) -> Option<Moment> {
        let since = self.trust.withholds_since(now)?;
        (self.find(lookup, now).is_err() && self.find_withheld(lookup, now).is_ok()).then_some(since)
    }

    #[inline]
    fn find_from(&self, lookup: &Lookup<'_>, fetched_min: u64, now: Moment) -> Result<&Arc<Entry>, Forward> {
        let partition = self.partition(lookup).ok_or(Forward::UriMiss)?;
        partition.entries.find(lookup.profile, lookup.headers, &partition.purges, fetched_min, now)
    }

    /// Returns whether such a request has recently got a response that others could not use.
    pub fn skips_collapsing(&self, lookup: &Lookup<'_>, now: Moment) -> bool {
        self.partition(lookup)
            .is_some_and(|partition| partition.entries.skips_collapsing(lookup.profile, now))
    }

    /// Returns the signal of a fetch whose response will probably suit the request.
    pub fn fetch_for(&self, lookup: &Lookup<'_>) -> Option<&W> {
        let partition = self.partition(lookup)?;
        let variant = partition.entries.expected_variant(lookup.profile, lookup.headers);
        partition.fetches.find(lookup.profile, variant, partition.purges.last())
    }

    /// Registers a fetch from `region`, for which others wait if it has a `signal`. Its response is stored only if the
    /// request's documents agree with the `newest`.
    pub fn begin(
        &mut self,
        lookup: &Lookup<'_>,
        newest: &Policy,
        region: RegionIndex,
        signal: Option<W>,
    ) -> Ticket {
        let tenant = &lookup.tenant.id;
        let profile = *lookup.profile;
        self.partitions.entry(tenant.clone()).or_default();
        self.follow(tenant, newest);
        let sequence = self.next_sequence();
        let group = self.change(tenant, |partition| {
            partition.reserved_bytes += FETCH_BYTES;
            if !partition.is_valid_for(lookup.tenant, lookup.fleet) {
                return None;
            }
            partition.fetches.begin(profile.key.url, sequence);
            let group =
                Group::new(&profile, partition.entries.expected_variant(&profile, lookup.headers), region);
            partition.fetches.open(group, sequence, signal?);
            Some(group)
        });
        self.make_room(tenant, 0);
        Ticket {
            tenant: tenant.clone(),
            profile,
            sequence,
            group: group.flatten(),
            reserved_bytes: FETCH_BYTES,
        }
    }

    /// Raises the memory of a fetch to `bytes`. Fails if its response will not be stored.
    pub fn reserve(&mut self, ticket: &mut Ticket, head: &Head, bytes: usize) -> Result<(), CacheReason> {
        if !self.is_current(ticket, head) {
            return Err(CacheReason::Purged);
        }
        let more = (FETCH_BYTES + bytes).saturating_sub(ticket.reserved_bytes);
        if !self.make_room(&ticket.tenant, more) {
            return Err(CacheReason::Memory);
        }
        self.change(&ticket.tenant, |partition| partition.reserved_bytes += more);
        ticket.reserved_bytes += more;
        Ok(())
    }

    /// Lets requests like that of `ticket` go to backends without waiting for each other, for some seconds.
    pub fn skip_collapsing(&mut self, ticket: &Ticket, now: Moment) {
        self.change(&ticket.tenant, |partition| partition.entries.skip_collapsing(&ticket.profile, now));
        self.make_room(&ticket.tenant, 0);
    }

    /// Removes an entry that the response to a fetch supersedes.
    pub fn remove(&mut self, ticket: &Ticket, entry: &Arc<Entry>) {
        self.change(&ticket.tenant, |partition| partition.entries.remove(ticket.profile.key, entry));
    }

    /// Returns an entry, if possible in the memory of an evicted one. Afterwards, `body` is that of the entry.
    pub fn new_entry(&mut self, head: Head, body: &mut Arc<Body>) -> Arc<Entry> {
        self.spare_entries.new_entry(head, body)
    }

    /// Ends a fetch, and stores its response unless that was purged meanwhile.
    pub fn complete(&mut self, ticket: Ticket, entry: &Arc<Entry>, newest: &Policy, now: Moment) {
        let tenant = ticket.tenant.clone();
        self.follow(&tenant, newest);
        if self.is_current(&ticket, &entry.head) {
            self.change(&tenant, |partition| {
                partition.entries.insert(&ticket.profile, ticket.sequence, entry, now);
            });
            self.end(ticket, None);
        } else {
            self.end(ticket, Some(&entry.body));
        }
        self.make_room(&tenant, 0);
    }

    /// Keeps a compressed `copy` of a body that a request with `profile` has found, unless the body is gone or has a
    /// shorter one. The copy counts as a part of the entry.
    pub fn add_copy(
        &mut self,
        tenant: &TenantId,
        profile: &Profile,
        body: &Arc<Body>,
        encoding: Encoding,
        copy: Body,
    ) {
        // An entry that nearly fills the cache would be evicted for its own copy, and be fetched again and again.
        if body.weight() + copy.weight() > self.statistics.bytes_max / 2 {
            return;
        }
        self.change(tenant, |partition| partition.entries.add_copy(profile.key, body, encoding, copy));
        self.make_room(tenant, 0);
    }

    /// Ends a fetch. A body that is not stored counts until its client has read it.
    pub fn end(&mut self, ticket: Ticket, unstored: Option<&Arc<Body>>) {
        let Ticket { tenant, profile, sequence, group, reserved_bytes } = ticket;
        self.change(&tenant, |partition| {
            partition.reserved_bytes -= reserved_bytes;
            partition.fetches.end(profile.key.url, sequence, group);
            if let Some(body) = unstored {
                partition.entries.count_while_read(body);
            }
        });
    }

    /// Makes entries unusable, also those that are being fetched. The next sweep frees them.
    pub fn purge(&mut self, tenant: &TenantId, purge: &Purge) {
        let sequence = self.next_sequence();
        self.statistics.purges += 1;
        self.change(tenant, |partition| partition.purges.add(purge, sequence));
    }

    pub fn purge_all_tenants(&mut self) {
        let sequence = self.next_sequence();
        self.partitions.values_mut().for_each(|partition| partition.purges.cover_all(sequence));
    }

    /// Keeps all that has been requested so far from being found, until it is [released](Self::release).
    pub(crate) fn withhold(&mut self, now: Moment) {
        self.trust.withheld = Some((self.next_sequence(), now));
    }

    pub(crate) fn release(&mut self) {
        self.trust.withheld = None;
    }

    /// Sets from when on everything is withheld.
    pub(crate) fn trust_until(&mut self, until: Moment) {
        self.trust.until = until;
    }

    /// Like a purge of one URL, but usually needs no sweep, because every unsafe request causes one.
    pub fn invalidate(&mut self, tenant: &TenantId, url: Mark) {
        let sequence = self.next_sequence();
        self.change(tenant, |partition| {
            partition.fetches.invalidate(url);
            if !partition.entries.remove_url(url) {
                partition.purges.add(&Purge::Marked(vec![url]), sequence);
            }
        });
    }

    /// Takes a short step in freeing what is purged, expired or against the `newest` documents. Returns whether more
    /// steps follow.
    pub fn sweep(&mut self, sweep: &mut Sweep, newest: &Policy, now: Moment) -> bool {
        let after = sweep.0.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((tenant, _)) = self.partitions.range::<TenantId, _>((after, Bound::Unbounded)).next() else {
            return false;
        };
        let tenant = tenant.clone();
        self.follow(&tenant, newest);
        if self.change(&tenant, |partition| partition.sweep(now)) != Some(true) {
            if self.partitions.get(&tenant).is_some_and(|partition| partition.bytes() == 0) {
                self.partitions.remove(&tenant);
            }
            sweep.0 = Some(tenant);
        }
        true
    }

    fn partition(&self, lookup: &Lookup<'_>) -> Option<&Partition<W>> {
        let partition = self.partitions.get(&lookup.tenant.id)?;
        partition.is_valid_for(lookup.tenant, lookup.fleet).then_some(partition)
    }

    fn is_current(&self, ticket: &Ticket, head: &Head) -> bool {
        self.partitions.get(&ticket.tenant).is_some_and(|partition| {
            partition.fetches.is_valid(ticket.profile.key.url, ticket.sequence)
                && partition.purges.admits(&head.marks, ticket.sequence)
        })
    }

    fn follow(&mut self, tenant: &TenantId, newest: &Policy) {
        let sequence = self.next_sequence();
        let document = newest.tenant_by_id(tenant).and_then(|index| newest.tenant(index));
        self.change(tenant, |partition| partition.follow(document, &newest.fleet, sequence));
    }

    /// Evicts entries of the largest tenants until `tenant` can have `bytes` more. No tenant loses an entry to one that
    /// would then be larger.
    fn make_room(&mut self, tenant: &TenantId, bytes: usize) -> bool {
        let fits = |statistics: &Statistics| statistics.bytes + bytes <= statistics.bytes_max;
        if fits(&self.statistics) {
            return true;
        }
        let reserved = self.change(tenant, |partition| {
            partition.entries.forget_read_bodies();
            partition.reserved_bytes
        });
        if reserved.unwrap_or_default() + bytes > self.statistics.bytes_max {
            return false;
        }
        while !fits(&self.statistics) {
            let own = self.partitions.get(tenant).map_or(0, |partition| partition.bytes()) + bytes;
            let larger = self.sizes.iter().rev().take_while(|(size, _)| *size > own).map(|(_, id)| id);
            let has_entries = |id: &&TenantId| {
                self.partitions.get(*id).is_some_and(|partition| !partition.entries.is_empty())
            };
            let Some(victim) = larger.chain([tenant]).find(has_entries).cloned() else { return false };
            let before = self.statistics.entries;
            if let Some(evicted) = self.change(&victim, |partition| partition.entries.evict()).flatten() {
                self.spare_entries.keep(evicted);
            }
            self.statistics.evictions += (before - self.statistics.entries) as u64;
        }
        true
    }

    /// Changes a tenant's partition, if it has one, and updates the totals.
    fn change<T>(&mut self, tenant: &TenantId, change: impl FnOnce(&mut Partition<W>) -> T) -> Option<T> {
        let partition = self.partitions.get_mut(tenant)?;
        let before = partition.bytes();
        self.statistics.entries -= partition.entries.count();
        self.reserved_bytes -= partition.reserved_bytes;
        let result = change(partition);
        self.reserved_bytes += partition.reserved_bytes;
        self.statistics.entries += partition.entries.count();
        let after = partition.bytes();
        if after != before {
            self.statistics.bytes = self.statistics.bytes - before + after;
            self.sizes.remove(&(before, tenant.clone()));
            if after > 0 {
                self.sizes.insert((after, tenant.clone()));
            }
        }
        Some(result)
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

/// What the tables of the store need for one fetch.
const FETCH_BYTES: usize = 192;

#[cfg(test)]
mod tests;
