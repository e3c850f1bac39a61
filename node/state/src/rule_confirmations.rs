//! Tells workers until when they may serve tenants with `unconfirmed_max`.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_policy::policy::{Tenant, TenantIndex};
use graticule_node_routing::confirmations::Confirmations;
use graticule_node_routing::decide::{Decision, ExplainedDecision, Snapshot};
use graticule_node_runtime::world::Clock;

/// The latest confirmations that this node's documents are current. It is empty on a node without a history, whose files are
/// current by definition.
#[derive(Debug, Default)]
pub struct RuleConfirmations(ArcSwapOption<Confirmations>);

impl RuleConfirmations {
    pub fn current(&self) -> Option<Arc<Confirmations>> {
        self.0.load_full()
    }

    pub fn replace(&self, confirmations: Confirmations) {
        self.0.store(Some(Arc::new(confirmations)));
    }

    /// Returns the time from which a tenant may no longer be served, unless a confirmation arrives.
    #[inline]
    pub fn expiry(&self, tenant: &Tenant) -> Option<Moment> {
        tenant.unconfirmed_max?;
        self.0.load().as_ref()?.expiry(tenant)
    }

    /// Returns whether a tenant may not be served now. Each request reads the clock, because a process that was stalled
    /// has requests before any timer has run.
    #[inline]
    pub fn have_expired(&self, tenant: &Tenant, clock: &dyn Clock) -> bool {
        self.expiry(tenant).is_some_and(|expiry| clock.now() >= expiry)
    }

    /// Turns the decision of an edge into a refusal if its tenant may not be served now.
    #[inline]
    pub fn enforce(&self, snapshot: &Snapshot, routed: &mut ExplainedDecision, clock: &dyn Clock) {
        if snapshot.policy.needs_confirmations
            && let Some(tenant) = routed.rationale.tenant.and_then(|index| snapshot.policy.tenant(index))
            && self.have_expired(tenant, clock)
        {
            routed.decision = Decision::Refuse(Reason::RulesUnconfirmed);
            // The current rules may forbid this region.
            routed.rationale.record_here = false;
        }
    }

    /// Fails if a serving node may not serve a tenant now.
    #[inline]
    pub fn check(&self, snapshot: &Snapshot, tenant: TenantIndex, clock: &dyn Clock) -> Result<(), Reason> {
        let has_expired = snapshot.policy.needs_confirmations
            && snapshot.policy.tenant(tenant).is_some_and(|tenant| self.have_expired(tenant, clock));
        if has_expired { Err(Reason::RulesUnconfirmed) } else { Ok(()) }
    }
}
