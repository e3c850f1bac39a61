//! The part of `why` that says where the host of a restricted tenant is decrypted.

use std::net::IpAddr;

use graticule_node_api::WhyDecryption;
use graticule_node_base::RegionSet;
use graticule_node_policy::policy::{Mode, Receive, Residency, Tenant};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::termination::{self, Termination};

/// Returns the regions that may decrypt `host`, or `None` if the tenant is not an HTTP service or nothing restricts it.
/// `host` is empty for a tenant without one, and `rules` are the residency rules of the request.
pub(super) fn describe(
    snapshot: &Snapshot,
    tenant: &Tenant,
    host: &str,
    rules: &Residency,
    client: Option<IpAddr>,
) -> Option<Box<WhyDecryption>> {
    let fleet = &snapshot.policy.fleet;
    let regions = snapshot.policy.regions_decrypting(tenant.listener, host);
    // Clients that are served nowhere restrict nothing.
    let by_client = rules.by_client.iter().map(|(_, permission)| permission.all);
    let permitted = by_client.chain([rules.permission.all]).filter(|regions| !regions.is_empty());
    let for_all_clients = permitted.fold(regions, RegionSet::intersection);
    if tenant.mode != Mode::Http || for_all_clients == fleet.all_regions() {
        return None;
    }
    Some(Box::new(WhyDecryption {
        regions: regions.iter().filter_map(|index| Some(fleet.region(index)?.name.to_string())).collect(),
        forwarded: matches!(
            termination::decide(snapshot, tenant.listener, host, client),
            Termination::Elsewhere(..)
        ),
        exception: rules.receive == Receive::Any && for_all_clients != regions,
    }))
}
