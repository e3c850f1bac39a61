//! The route, rule and pools that `why` names for a request.

use graticule_node_api::WhyMatch;
use graticule_node_policy::policy::{Content, PoolIndex, Tenant, TrafficSplit};
use graticule_node_routing::decide::Decision;

/// Returns what a request matches. `split` has its pools, with the tenant's current cell.
pub(super) fn find(
    tenant: &Tenant,
    content: &Content<'_>,
    split: &TrafficSplit,
    decision: Decision,
) -> WhyMatch {
    // The tenant has the routes with residency, and its gate those with request policies.
    let of_gate = tenant.gate.iter().flat_map(|gate| gate.routes.iter()).map(|route| &route.path_prefix);
    let of_residency = tenant.route_for(content.path).and_then(|at| tenant.routes.get(at));
    let exact = tenant
        .routes
        .iter()
        .map(|route| &route.path_prefix)
        .chain(of_gate)
        .filter(|prefix| prefix.matches(content.path));
    let route = of_residency
        .map(|route| &route.path_prefix)
        .into_iter()
        .chain(exact)
        .max_by_key(|prefix| prefix.as_str().len());
    let pools = if matches!(decision, Decision::Redirect { .. } | Decision::Respond { .. }) {
        Vec::new()
    } else {
        split.shares().iter().filter_map(|share| pool_name(tenant, share.pool)).collect()
    };
    WhyMatch {
        route: route.map(|prefix| prefix.as_path().to_owned()),
        rule: tenant.content_rule(content).map(|position| position as u32 + 1),
        rule_name: tenant.rule_name(content).map(str::to_owned),
        pools,
    }
}

/// Returns `None` if the tenant has no pool at `index`.
fn pool_name(tenant: &Tenant, index: PoolIndex) -> Option<String> {
    match tenant.shared_pool_at(index).or_else(|| tenant.pool_name(index)) {
        Some(name) => Some(name.to_string()),
        None => (index == PoolIndex::UNNAMED && !tenant.pools.is_empty()).then(|| "default".to_owned()),
    }
}
