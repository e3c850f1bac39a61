//! The documents and the time with which the thread of the call log does one job.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_calls_core::{Owner, Scope};
use graticule_node_policy::policy::{Policy, Tenant};
use graticule_node_runtime::world::Clock;
use graticule_node_state::NodeState;

#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) policy: Arc<Policy>,
    /// This node's region.
    pub(crate) region: RegionIndex,
    pub(crate) now: Moment,
    /// The same instant in microseconds since 1970, by the fleet's time.
    pub(crate) wall_us: u64,
    /// The time by which files are deleted.
    pub(crate) passed_us: u64,
}

/// What this node may keep of one tenant.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    tenant: Arc<Tenant>,
    region: RegionIndex,
}

impl Context {
    pub(crate) fn new(shared: &NodeState, clock: &dyn Clock) -> Self {
        let snapshot = shared.snapshot();
        Self {
            policy: Arc::clone(&snapshot.policy),
            region: snapshot.here.region,
            now: clock.now(),
            wall_us: shared.time.since_1970(clock).as_micros() as u64,
            passed_us: shared.time.passed_s().saturating_mul(1_000_000),
        }
    }

    /// Returns `None` unless the tenant is in force, in this life and with a portal.
    pub(crate) fn rules(&self, owner: &Owner) -> Option<Rules> {
        self.rules_of_any(owner).filter(Rules::has_portal)
    }

    /// Like [`rules`](Self::rules), also for a tenant without a portal.
    pub(crate) fn rules_of_any(&self, owner: &Owner) -> Option<Rules> {
        let tenant = self.policy.tenant(self.policy.tenant_in_life(&owner.id, &owner.life)?)?;
        Some(Rules { tenant: Arc::clone(tenant), region: self.region })
    }

    /// Returns the time of an earlier moment in microseconds since 1970.
    #[inline]
    pub(crate) fn wall_us_at(&self, moment: Moment) -> u64 {
        self.wall_us.saturating_sub(self.now.as_micros().saturating_sub(moment.as_micros()))
    }

    /// Returns the time before which calls have expired.
    pub(crate) fn expiry_us(&self, retention: Option<Duration>) -> u64 {
        retention.map_or(u64::MAX, |retention| self.wall_us.saturating_sub(retention.as_micros() as u64))
    }
}

impl Rules {
    /// Returns whether a file with these scopes may be here. One without any needs a region that may serve something.
    pub(crate) fn permit<'s>(&self, scopes: impl IntoIterator<Item = &'s Scope>) -> bool {
        self.tenant.permitted_regions().contains(self.region)
            && scopes.into_iter().all(|scope| scope.is_permitted(&self.tenant, self.region))
    }

    /// Returns whether the tenant has left this region, and another one may have all of its totals.
    pub(crate) fn has_moved_away(&self) -> bool {
        !self.permit([]) && !self.tenant.portal_regions().is_empty()
    }

    pub(crate) fn has_portal(&self) -> bool {
        self.tenant.portal.is_some()
    }

    /// Returns how long calls are kept; `None` if they are only counted.
    #[inline]
    pub(crate) fn retention(&self) -> Option<Duration> {
        self.tenant.portal.as_ref()?.calls
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.tenant, &other.tenant) && self.region == other.region
    }
}
