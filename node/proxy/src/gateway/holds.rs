//! Limits how many requests wait on one worker for the primaries of their tenants, or for suspect nodes.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_base::shares::{Lane, ShareLimits, Shares};
use graticule_node_policy::policy::TenantId;
use graticule_node_state::NodeState;

/// The waiting requests of one worker, of which each tenant may have only a share.
#[derive(Debug)]
pub(crate) struct HeldRequests {
    shared: Arc<NodeState>,
    shares: RefCell<Shares<TenantId>>,
}

/// Counts a request as waiting until it is dropped.
pub(crate) struct HoldPermit<'h> {
    held: &'h HeldRequests,
    lane: Lane<TenantId>,
}

impl HeldRequests {
    /// Waiting requests keep their slots, so they get at most half of `slots_max`.
    pub(super) fn new(shared: Arc<NodeState>, slots_max: u32) -> Self {
        let permits = slots_max.div_ceil(2) as usize;
        Self { shared, shares: RefCell::new(Shares::new(ShareLimits { permits, reserved: permits / 5 })) }
    }

    /// Returns `None` if the tenant has used up its share.
    pub(crate) fn enter(&self, tenant: &TenantId) -> Option<HoldPermit<'_>> {
        let lane = Lane::of(tenant.clone());
        if !self.shares.borrow_mut().try_take(&lane) {
            return None;
        }
        self.shared.counters.requests_held.fetch_add(1, Ordering::Relaxed);
        Some(HoldPermit { held: self, lane })
    }
}

impl Drop for HoldPermit<'_> {
    fn drop(&mut self) {
        self.held.shares.borrow_mut().release(&self.lane);
        self.held.shared.counters.requests_held.fetch_sub(1, Ordering::Relaxed);
    }
}
