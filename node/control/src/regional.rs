//! Tells from a tenant's residency rules whether a region may have all of its data, some of it, or its portal.

use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use graticule_node_state::NodeState;

/// Returns the tenant that has this id now, with the documents that it is part of.
pub fn find_tenant(shared: &NodeState, id: &TenantId) -> Option<(Arc<Policy>, Arc<Tenant>)> {
    let policy = Arc::clone(&shared.snapshot().policy);
    let tenant = Arc::clone(policy.tenant(policy.tenant_by_id(id)?)?);
    Some((policy, tenant))
}

/// Returns whether the nodes of a region may serve a tenant's portal, and know the names of its users.
pub fn is_permitted(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    policy.fleet.region_by_name(region).is_some_and(|region| tenant.portal_regions().contains(region))
}

/// Returns whether all rules of a tenant permit a region, for every path and every client.
pub fn permits_all_data(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    let region = policy.fleet.region_by_name(region);
    region.is_some_and(|region| tenant.common_regions().contains(region))
}

/// Returns whether a rule of a tenant permits a region, for some path and some client.
pub fn permits_some_data(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    policy.fleet.region_by_name(region).is_some_and(|region| tenant.permitted_regions().contains(region))
}
