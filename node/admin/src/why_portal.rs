//! The stages that `why` shows for the host of a portal.

use graticule_node_api::WhyStage;
use graticule_node_policy::policy::{Fleet, Tenant};

/// Returns the only stage of a request for the tenant's portal, which passes none of the policies of its API.
pub(super) fn stage(fleet: &Fleet, tenant: &Tenant) -> WhyStage {
    let regions = tenant.portal_regions().iter().filter_map(|index| Some(fleet.region(index)?.name.as_str()));
    let regions: Vec<_> = regions.collect();
    let (result, detail) = if regions.is_empty() {
        ("refuses", "the residency rules of the tenant have no region in common".to_owned())
    } else {
        ("applies", format!("nodes serve it in the regions that all rules permit: {}", regions.join(", ")))
    };
    WhyStage { stage: "portal".to_owned(), route: None, result: result.to_owned(), detail }
}
