//! Admits a request to the worker's last slots, once its tenant is known.

use graticule_node_base::Reason;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::slots::Crowding;

use super::Gateway;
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
}
