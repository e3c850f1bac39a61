//! Reports the tenants that this node refuses because their rules were last confirmed more than `unconfirmed_max` ago.
//!
//! The result appears as a problem in `graticule status`, and as a stage in `graticule why`.

use std::sync::Arc;

use graticule_node_api::{Finding, WhyStage};
use graticule_node_diagnosis::local;
use graticule_node_policy::policy::{Tenant, TenantId};

use super::AdminState;

/// Returns the problem of the tenants that this node refuses. Takes a while with many tenants.
pub(super) fn finding(state: &AdminState) -> Option<Finding> {
    let snapshot = state.shared.snapshot();
    let mut tenants = snapshot.policy.tenants.iter();
    let has_expired = |tenant: &&Arc<Tenant>| state.shared.confirmations.have_expired(tenant, &*state.clock);
    let first = tenants.find(has_expired)?;
    let ids = [first].into_iter().chain(tenants.filter(has_expired)).map(|tenant| tenant.id.to_string());
    Some(local::unconfirmed_rules(
        state.peers.node.as_str(),
        state.peers.region.as_str(),
        ids.collect(),
        age(state, &first.id),
    ))
}

/// Returns the stage of `graticule why` that compares the age of a tenant's rules with its `unconfirmed_max`, if it has one.
pub(super) fn stage(state: &AdminState, tenant: &Tenant) -> Option<WhyStage> {
    let limit = tenant.unconfirmed_max?;
    let has_expired = state.shared.confirmations.have_expired(tenant, &*state.clock);
    let detail = if state.history.is_some() {
        format!("{}; the limit is {} s", age(state, &tenant.id), limit.as_secs())
    } else {
        "no effect, because this node has no history".to_owned()
    };
    let result = if has_expired { "refuses" } else { "passes" };
    Some(WhyStage { stage: "unconfirmed_max".to_owned(), route: None, result: result.to_owned(), detail })
}

fn age(state: &AdminState, tenant: &TenantId) -> String {
    match state.shared.confirmations.current().and_then(|known| known.confirmed_at(tenant)) {
        Some(at) => format!("the rules were last confirmed {} s ago", state.clock.now().since(at).as_secs()),
        None => "the rules have not been confirmed since the node started".to_owned(),
    }
}
