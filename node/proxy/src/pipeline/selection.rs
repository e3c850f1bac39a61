//! Verifies the credential that has selected a request's tenant, before anything depends on that tenant.

use graticule_node_base::Reason;
use graticule_node_routing::decide::{Decision, ExplainedDecision, Rationale, Snapshot};

use super::EdgeRequest;
use crate::gateway::NotAuthorized;

/// Keeps `routed` if the credential is genuine. Otherwise replaces it by the decision for a credential that names no
/// tenant, so that the response shows neither the tenant's policies nor its regions, and the request is not counted
/// for it.
pub(super) async fn verify(edge: &mut EdgeRequest, snapshot: &Snapshot, routed: &mut ExplainedDecision) {
    let EdgeRequest { gateway, facts, record, .. } = edge;
    let authenticator = &gateway.authenticator;
    let Some(selected_by) = routed.rationale.selected_by else { return };
    let gate = routed.rationale.tenant.and_then(|tenant| snapshot.policy.tenant(tenant)?.gate.as_deref());
    let mut key_deadline = None;
    while let Some(gate) = gate {
        match authenticator.verify_selection(gate, selected_by, &facts.request.headers, key_deadline) {
            Ok(()) => return,
            Err(NotAuthorized::AwaitsKey(wait)) => authenticator.await_key(wait, &mut key_deadline).await,
            Err(NotAuthorized::Denied(denial)) => {
                record.denied(gate, &denial);
                break;
            }
        }
    }
    *routed = ExplainedDecision {
        decision: Decision::Refuse(Reason::ConsumerUnknown),
        rationale: Rationale::default(),
    };
}
