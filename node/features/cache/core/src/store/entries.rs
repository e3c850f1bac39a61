//! One tenant's entries, their memory, and the order in which they are evicted.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionSet;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Encoding;
use smallvec::SmallVec;

use super::downloads::Downloads;
use super::purge_log::PurgeLog;
use crate::body::Body;
use crate::entry::{Entry, copy_weight};
use crate::purge::Mark;
use crate::request::{Key, Profile};
use crate::secret::Digest;
use crate::status::Forward;

#[derive(Debug, Default)]
pub(super) struct Entries {
    resources: BTreeMap<Key, Resource>,
    /// Where the search for the next resource to evict begins (the CLOCK algorithm).
    hand: Key,
    account: Account,
    pub(super) downloads: Downloads,
}

/// What is stored under one key.
#[derive(Debug, Default)]
struct Resource {
    /// The newest comes last.
    variants: SmallVec<[Variant; 1]>,
    /// For each audience, until when its requests do not wait for each other.
    uncollapsed_until: [Moment; 2],
    /// How often the hand passes before it evicts this.
    credit: AtomicU8,
}

#[derive(Debug)]
struct Variant {
    entry: Arc<Entry>,
    /// The sequence number of its fetch.
    fetched: u64,
}

#[derive(Debug, Default)]
struct Account {
    entries: usize,
    bytes: usize,
    /// Large bodies that only clients still hold, with their weights. Slow clients could otherwise keep any amount of
    /// evicted memory.
    being_read: Vec<(Weak<Body>, usize)>,
}

impl Entries {
    pub(super) fn bytes(&self) -> usize {
        self.account.bytes + self.resources.len() * RESOURCE_BYTES
    }

    pub(super) fn count(&self) -> usize {
        self.account.entries
    }

    pub(super) fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    pub(super) fn find(
        &self,
        profile: &Profile,
        request: &Headers,
        purges: &PurgeLog,
        fetched_min: u64,
        now: Moment,
    ) -> Result<&Arc<Entry>, Forward> {
        let resource = self.resources.get(&profile.key).ok_or(Forward::UriMiss)?;
        let mut forward = Forward::UriMiss;
        // Variants mostly name the same headers, which are then hashed once.
        let mut hashed = ("", Digest::default());
        for variant in resource.variants.iter().rev() {
            let head = &variant.entry.head;
            if !profile.regions.contains(head.region)
                || profile.audience > head.freshness.audience
                || variant.fetched < fetched_min
                || !variant.is_live(purges, now)
            {
                continue;
            }
            if hashed.0 != head.vary.names() {
                hashed = (head.vary.names(), head.vary.variant(request, profile));
            }
            if hashed.1 == head.variant {
                let credit = resource.credit.load(Ordering::Relaxed);
                if credit < CREDIT_MAX {
                    resource.credit.store(credit + 1, Ordering::Relaxed);
                }
                return Ok(&variant.entry);
            }
            forward = Forward::VaryMiss;
        }
        Err(forward)
    }

    /// Returns those of `keys` with an entry from one of `regions`. This does not count as a use.
    pub(super) fn usable_keys<'e>(
        &'e self,
        keys: RangeInclusive<Key>,
        regions: RegionSet,
        purges: &'e PurgeLog,
        now: Moment,
    ) -> impl DoubleEndedIterator<Item = Key> + Clone {
        let is_usable = move |variant: &Variant| {
            regions.contains(variant.entry.head.region) && variant.is_live(purges, now)
        };
        let usable =
            self.resources.range(keys).filter(move |(_, resource)| resource.variants.iter().any(is_usable));
        usable.map(|(key, _)| *key)
    }

    /// Returns the variant that a request gets if `Vary` stays as it was last.
    pub(super) fn expected_variant(&self, profile: &Profile, request: &Headers) -> Digest {
        let newest = self.resources.get(&profile.key).and_then(|resource| resource.variants.last());
        newest.map_or_default(|newest| newest.entry.head.vary.variant(request, profile))
    }

    pub(super) fn skips_collapsing(&self, profile: &Profile, now: Moment) -> bool {
        self.resources
            .get(&profile.key)
            .is_some_and(|resource| now < resource.uncollapsed_until[profile.audience as usize])
    }

    pub(super) fn skip_collapsing(&mut self, profile: &Profile, now: Moment) {
        self.resources.entry(profile.key).or_default().uncollapsed_until[profile.audience as usize] =
            now + UNCOLLAPSED_PERIOD;
    }

    pub(super) fn insert(&mut self, profile: &Profile, fetched: u64, entry: &Arc<Entry>, now: Moment) {
        let resource = self.resources.entry(profile.key).or_default();
        let head = &entry.head;
        if head.freshness.is_usable(now) {
            resource.uncollapsed_until[profile.audience as usize] = Moment::default();
        }
        let is_same = |other: &Variant| {
            other.entry.head.variant == head.variant && other.entry.head.region == head.region
        };
        resource.remove(&mut self.account, |other| is_same(other) && other.fetched < fetched);
        if resource.variants.iter().any(is_same) {
            return self.account.count_while_read(&entry.body);
        }
        if resource.variants.len() >= VARIANTS_MAX {
            self.account.release(&resource.variants.remove(0).entry);
        }
        let position = resource.variants.partition_point(|other| other.fetched < fetched);
        resource.variants.insert(position, Variant { entry: Arc::clone(entry), fetched });
        // The hand may be just before a new resource.
        resource.credit.fetch_max(1, Ordering::Relaxed);
        self.account.charge(entry);
    }

    pub(super) fn add_copy(&mut self, key: Key, body: &Arc<Body>, encoding: Encoding, copy: Body) {
        let Some(resource) = self.resources.get(&key) else { return };
        // Revalidations can leave a body in several variants, each of which is charged for it.
        let holders =
            resource.variants.iter().filter(|variant| Arc::ptr_eq(&variant.entry.body, body)).count();
        let encoded = body.encoded(encoding);
        let old = encoded.copy();
        if holders == 0 || old.as_ref().is_some_and(|old| old.length() <= copy.length()) {
            return;
        }
        self.account.bytes += holders * copy_weight(&copy);
        encoded.replace(Arc::new(copy));
        if let Some(old) = old {
            self.account.bytes -= holders * copy_weight(&old);
            self.account.count_while_read(&old);
        }
    }

    pub(super) fn remove(&mut self, key: Key, entry: &Arc<Entry>) {
        if let Some(resource) = self.resources.get_mut(&key) {
            resource.remove(&mut self.account, |variant| Arc::ptr_eq(&variant.entry, entry));
        }
    }

    /// Returns `false` if the URL has more resources than one step removes.
    pub(super) fn remove_url(&mut self, url: Mark) -> bool {
        let keys = Key { url, digest: [0; 2] }..=Key { url, digest: [u64::MAX; 2] };
        for (_, mut resource) in self.resources.extract_if(keys.clone(), |_, _| true).take(STEP_RESOURCES_MAX)
        {
            resource.remove(&mut self.account, |_| true);
        }
        self.resources.range(keys).next().is_none()
    }

    /// Removes one resource that was not used lately, and returns its newest entry.
    pub(super) fn evict(&mut self) -> Option<Arc<Entry>> {
        let round = self.resources.range(self.hand..).chain(self.resources.range(..self.hand));
        let is_downloaded = |(key, resource): &(&Key, &Resource)| {
            let mut objects =
                resource.variants.iter().filter_map(|variant| variant.entry.head.object.as_ref());
            self.downloads.contains(key.digest[0]) || objects.any(|object| self.downloads.contains(object.id))
        };
        let spares_downloads = !self.downloads.is_empty() && !round.clone().all(|pair| is_downloaded(&pair));
        let candidates = round.filter(|pair| !(spares_downloads && is_downloaded(pair)));
        for (key, resource) in candidates.cycle().take(STEP_RESOURCES_MAX) {
            self.hand = *key;
            if resource.variants.first().is_some_and(|variant| variant.entry.head.is_orphan()) {
                break;
            }
            let Some(credit) = resource.credit.load(Ordering::Relaxed).checked_sub(1) else { break };
            resource.credit.store(credit, Ordering::Relaxed);
        }
        let variants = self.resources.remove(&self.hand)?.variants;
        let mut newest = None;
        for Variant { entry, .. } in variants {
            self.account.release(&entry);
            newest = Some(entry);
        }
        newest
    }

    /// Removes what is purged or expired from some resources. Returns the key to continue at.
    pub(super) fn sweep(&mut self, from: Key, purges: &PurgeLog, now: Moment) -> Option<Key> {
        let mut pieces = 0;
        let step = self.resources.range(from..).take(STEP_RESOURCES_MAX).take_while(|(_, resource)| {
            let has_time = pieces < STEP_PIECES_MAX;
            for Variant { entry, .. } in &resource.variants {
                pieces += entry.body.pieces() + purges.effort(&entry.head.marks);
            }
            has_time
        });
        let (&last, _) = step.last()?;
        let next = self.resources.range(last..).nth(1).map(|(key, _)| *key);
        let unused = self.resources.extract_if(from..=last, |_, resource| {
            resource.remove(&mut self.account, |variant| !variant.is_live(purges, now));
            resource.variants.is_empty() && resource.uncollapsed_until.iter().all(|until| *until <= now)
        });
        unused.for_each(drop);
        next
    }

    pub(super) fn count_while_read(&mut self, body: &Arc<Body>) {
        self.account.count_while_read(body);
    }

    pub(super) fn forget_read_bodies(&mut self) {
        self.account.forget(|body| body.strong_count() == 0);
    }
}

impl Resource {
    fn remove(&mut self, account: &mut Account, is_removed: impl Fn(&Variant) -> bool) {
        self.variants.retain(|variant| {
            let is_removed = is_removed(variant);
            if is_removed {
                account.release(&variant.entry);
            }
            !is_removed
        });
    }
}

impl Variant {
    fn is_live(&self, purges: &PurgeLog, now: Moment) -> bool {
        self.entry.head.is_kept(now) && !purges.covers(&self.entry.head.marks, self.fetched)
    }
}

impl Account {
    fn charge(&mut self, entry: &Entry) {
        self.entries += 1;
        self.bytes += entry.weight();
        // A revalidated entry takes over the body of the one that it replaces.
        self.take_over(&entry.body);
        entry.body.copies().for_each(|copy| self.take_over(&copy));
    }

    fn take_over(&mut self, body: &Arc<Body>) {
        if Arc::weak_count(body) > 0 {
            self.forget(|other| other.as_ptr() == Arc::as_ptr(body));
        }
    }

    fn release(&mut self, entry: &Arc<Entry>) {
        self.entries -= 1;
        self.bytes -= entry.weight();
        let is_held = Arc::strong_count(entry) > 1 || Arc::strong_count(&entry.body) > 1;
        if is_held {
            self.count_while_read(&entry.body);
        }
        for copy in entry.body.copies() {
            // The body and this loop are two of the owners.
            if is_held || Arc::strong_count(&copy) > 2 {
                self.count_while_read(&copy);
            }
        }
    }

    fn count_while_read(&mut self, body: &Arc<Body>) {
        if body.length() > Body::CHUNK_BYTES && Arc::weak_count(body) == 0 {
            self.bytes += body.weight();
            self.being_read.push((Arc::downgrade(body), body.weight()));
        }
    }

    fn forget(&mut self, is_forgotten: impl Fn(&Weak<Body>) -> bool) {
        let forgotten = self.being_read.extract_if(.., |(body, _)| is_forgotten(body));
        self.bytes -= forgotten.map(|(_, weight)| weight).sum::<usize>();
    }
}

const VARIANTS_MAX: usize = 16;
const CREDIT_MAX: u8 = 4;
const UNCOLLAPSED_PERIOD: Duration = Duration::from_secs(10);
/// Limits the time for which one operation keeps lookups waiting.
const STEP_RESOURCES_MAX: usize = 256;
/// Each piece of a body is freed separately.
const STEP_PIECES_MAX: usize = 2_048;
/// A key and a resource in a node of the tree that is half full.
const RESOURCE_BYTES: usize = 2 * size_of::<(Key, Resource)>();
