//! A fetch's registration in the store, which ends however the fetch does.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_cache_core::{Body, Entry, Head, Ticket};
use tokio::sync::watch;

use super::request::CacheRequest;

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

    /// Notes that the response cannot be stored.
    pub(super) fn give_up(&mut self, reason: CacheReason) {
        if let Some((ticket, entry)) = self.ticket.as_ref().zip(self.superseded.take()) {
            self.request.gateway.shared.cache.write().remove(ticket, &entry);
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
