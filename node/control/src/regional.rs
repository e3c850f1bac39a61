//! Which regions may have the data of a tenant, and the paths of the calls between their nodes.

use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_policy::policy::{Policy, Tenant, TenantId};

use crate::AdminState;

/// Returns the tenant that has this id now, with the documents that it is part of.
pub(crate) fn find_tenant(state: &AdminState, id: &TenantId) -> Option<(Arc<Policy>, Arc<Tenant>)> {
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let tenant = Arc::clone(policy.tenant(policy.tenant_by_id(id)?)?);
    Some((policy, tenant))
}

/// Returns whether the nodes of a region may serve a tenant's portal, and know the names of its users.
pub(crate) fn is_permitted(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    policy.fleet.region_by_name(region).is_some_and(|region| tenant.portal_regions().contains(region))
}

/// Returns whether all rules of a tenant permit a region, for every path and every client.
pub(crate) fn permits_all_data(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    let region = policy.fleet.region_by_name(region);
    region.is_some_and(|region| tenant.common_regions().contains(region))
}

/// Returns whether a rule of a tenant permits a region, for some path and some client.
pub(crate) fn permits_some_data(policy: &Policy, tenant: &Tenant, region: &RegionName) -> bool {
    policy.fleet.region_by_name(region).is_some_and(|region| tenant.permitted_regions().contains(region))
}

/// Returns a path that only nodes of the regions which permit all of a tenant's requests may call. `rest` follows the id.
pub(crate) fn regional_path(tenant: &TenantId, rest: &str) -> String {
    format!("{REGIONAL_PATH}{tenant}/{rest}")
}

/// Returns the tenant and the rest of a [`regional_path`].
pub(crate) fn split_regional(path: &str) -> Option<(TenantId, &str)> {
    let (tenant, rest) = path.strip_prefix(REGIONAL_PATH)?.split_once('/')?;
    Some((tenant.parse().ok()?, rest))
}

const REGIONAL_PATH: &str = "/v1/regional/";
