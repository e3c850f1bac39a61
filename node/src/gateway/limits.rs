//! Admits a request once its tenant is known: to the worker's last slots, and to the tenant's budgets.

use graticule_node_core::budget::{BudgetRequest, Exceeded, Permits};
use graticule_node_core::policy::{ConsumerName, TenantIndex};
use graticule_node_core::slots::{ClientKey, Crowding};
use graticule_node_core::{Reason, Snapshot};

use super::Gateway;
use super::facts::RequestFacts;
use super::slots::Slot;

impl Gateway {
    /// Counts a slot for `tenant`. Fails if the tenant floods this worker, and the slot is kept for others.
    pub(super) fn assign_slot(
        &self,
        snapshot: &Snapshot,
        tenant: TenantIndex,
        slot: &Slot,
    ) -> Result<(), Reason> {
        slot.set_tenant(tenant);
        let is_reserved =
            Crowding::is_in_reserve(self.in_flight.count(), self.settings.requests_in_flight_max)
                && snapshot.policy.tenants.len() > 1;
        if is_reserved && !slot.may_use_reserve(tenant) { Err(Reason::Overloaded) } else { Ok(()) }
    }

    /// Charges a request to all budgets of `tenant` that apply to it.
    pub(super) fn charge<'s>(
        &self,
        snapshot: &'s Snapshot,
        tenant: TenantIndex,
        facts: &RequestFacts,
        client: ClientKey,
        consumer: Option<&ConsumerName>,
    ) -> Result<Permits, Exceeded<'s>> {
        let (content, now) = (facts.content(), self.world.clock.now());
        snapshot.budgets.admit(
            tenant,
            &BudgetRequest { content, alternatives: &facts.alternatives, client, consumer, now },
        )
    }
}
