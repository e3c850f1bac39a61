//! Registers a fetch in the cache's store, and removes the registration whether the fetch succeeds, fails or is cancelled.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_cache::FetchSignal;
use graticule_node_cache_core::{Body, Entry, Head, Lookup, Object, Store, Ticket, Version};
use tokio::sync::watch;

use super::request::CacheRequest;

/// The registration of one fetch, through which it reserves memory and stores its response.
///
/// Dropping it frees the reserved memory, and then wakes the requests that wait for the fetch.
pub(super) struct Claim {
    pub(super) request: Rc<CacheRequest>,
    ticket: Option<Ticket>,
    signal: Option<watch::Sender<bool>>,
    superseded: Option<Arc<Entry>>,
}

impl Claim {
    pub(super) fn new(
        request: Rc<CacheRequest>,
        ticket: Ticket,
        signal: Option<watch::Sender<bool>>,
    ) -> Self {
        Self { request, ticket: Some(ticket), signal, superseded: None }
    }

    /// Registers a fetch of the slice that contains `position`. Others wait for it if it `is_announced`.
    pub(super) fn of_slice(
        store: &mut Store<FetchSignal>,
        request: &Rc<CacheRequest>,
        object: &Object,
        position: usize,
        region: RegionIndex,
        is_announced: bool,
    ) -> Self {
        let profile = &object.slice_profile(&request.profile, position);
        let (sender, signal) = is_announced.then(|| watch::channel(false)).unzip();
        let ticket = store.begin(
            &Lookup { profile, ..request.lookup() },
            &request.gateway.snapshot().policy,
            region,
            signal,
        );
        Self::new(Rc::clone(request), ticket, sender)
    }

    /// Returns the object that a response with this `head` adds slices to. Fails if that cannot be stored.
    pub(super) fn object(
        &mut self,
        head: &Head,
        length: usize,
        version: Version,
    ) -> Result<Arc<Object>, CacheReason> {
        self.reserve(head, 0)?;
        let ticket = self.ticket.as_ref().ok_or(CacheReason::Purged)?;
        let gateway = &self.request.gateway;
        let now = gateway.world.clock.now();
        let lookup = self.request.lookup();
        let store = gateway.shared.cache.read();
        if store.withholds_version(&lookup, version, now) {
            return Err(CacheReason::Purged);
        }
        Ok(store.object_for(&lookup, ticket, head.region, length, version, now))
    }

    /// Returns whether other requests may wait for the fetch.
    pub(super) fn is_collapsing(&self) -> bool {
        self.signal.is_some()
    }

    pub(super) fn release_waiters(&self, has_failed: bool) {
        if let Some(signal) = &self.signal {
            signal.send_replace(has_failed);
        }
    }

    /// Notes an entry that is outdated. It stays in use until the new response is complete or cannot be stored.
    pub(super) fn supersede(&mut self, entry: Arc<Entry>) {
        self.superseded = Some(entry);
    }

    pub(super) fn reserve(&mut self, head: &Head, body_bytes: usize) -> Result<(), CacheReason> {
        let ticket = self.ticket.as_mut().ok_or(CacheReason::Purged)?;
        self.request.gateway.shared.cache.write().reserve(ticket, head, head.weight() + body_bytes)
    }

    /// Lets waiting and further requests go to backends at once, because this response will not serve them.
    pub(super) fn stop_collapsing(&self) {
        let gateway = &self.request.gateway;
        if let Some(ticket) = &self.ticket {
            gateway.shared.cache.write().skip_collapsing(ticket, gateway.world.clock.now());
        }
        self.release_waiters(false);
    }

    /// Removes an entry that is outdated, although there is no new response.
    pub(super) fn remove(&self, entry: &Arc<Entry>) {
        if let Some(ticket) = &self.ticket {
            self.request.gateway.shared.cache.write().remove(ticket, entry);
        }
    }

    /// Notes that the response cannot be stored.
    pub(super) fn give_up(&mut self, reason: CacheReason) {
        if let Some(entry) = self.superseded.take() {
            self.remove(&entry);
        }
        if reason != CacheReason::Purged {
            self.stop_collapsing();
        }
    }

    pub(super) fn complete(mut self, entry: &Arc<Entry>) {
        let gateway = &self.request.gateway;
        let now = gateway.world.clock.now();
        let Some(ticket) = self.ticket.take() else { return };
        let mut store = gateway.shared.cache.write();
        if let Some(superseded) = self.superseded.take() {
            store.remove(&ticket, &superseded);
        }
        if !entry.head.freshness.is_usable(now) {
            store.skip_collapsing(&ticket, now);
        }
        store.complete(ticket, entry, &gateway.snapshot().policy, now);
        drop(store);
        gateway.shared.cache.trim();
    }

    /// Ends a fetch whose client may still be reading the part of the body that has arrived.
    pub(super) fn abandon(mut self, body: &Arc<Body>) {
        if let Some(ticket) = self.ticket.take() {
            self.request.gateway.shared.cache.write().end(ticket, Some(body));
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.request.gateway.shared.cache.write().end(ticket, None);
        }
    }
}
