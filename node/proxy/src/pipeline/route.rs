//! The phase that finds a request's tenant, and the nearest usable region that its rules permit.

use graticule_node_base::Reason;
use graticule_node_routing::decide::{Decision, ExplainedDecision, Rationale};
use graticule_node_routing::termination::{self, Termination};

use super::edge_request::{EdgeRequest, Routed};
use super::evidence;
use super::primary::{self, Awaited};
use crate::gateway::NotAuthorized;

/// Decides where the request goes, with the newest snapshot and around what it has already tried.
#[inline]
pub(super) async fn route(edge: &mut EdgeRequest) -> Routed {
    let snapshot = edge.gateway.snapshot();
    let mut routed = Routed { explained: edge.failover.route(&snapshot, &edge.facts), snapshot };
    if routed.snapshot.policy.has_primaries && may_have_missed_failover(edge, &routed) {
        Box::pin(await_placements(edge, &mut routed)).await;
    }
    if routed.explained.rationale.selected_by.is_some() {
        Box::pin(verify_selection(edge, &mut routed)).await;
    }
    // After 421, the client opens a connection for this host, which is forwarded. Otherwise it would keep this one.
    if let Some(client) = edge.facts.reused_by
        && matches!(
            termination::decide(&routed.snapshot, edge.facts.listener, edge.facts.host(), Some(client)),
            Termination::Elsewhere(..)
        )
        && !matches!(routed.explained.decision, Decision::Refuse(Reason::ReceiveNotAllowed))
    {
        routed.explained.decision = Decision::Refuse(Reason::Misdirected);
    }
    let gateway = &edge.gateway;
    gateway.shared.confirmations.enforce(&routed.snapshot, &mut routed.explained, &*gateway.world.clock);
    if edge.facts.is_client_hidden
        && matches!(routed.explained.decision, Decision::Refuse(Reason::NetworkNotPermitted))
        && let Some((tenant, proxy)) = routed.tenant().zip(edge.facts.client)
    {
        gateway.shared.untrusted_proxy.record(proxy, &tenant.id, gateway.world.clock.now());
    }
    if let Some(witness) = &gateway.witness {
        evidence::routed(witness, &mut edge.record, &routed, &edge.facts, &gateway.settings.client_address);
    }
    routed
}

/// Lets a request without a usable region wait for news of a suspect node, and routes it again. Returns `false` at once
/// if no node is worth waiting for.
pub(super) async fn await_suspect(edge: &mut EdgeRequest, routed: &mut Routed) -> bool {
    let EdgeRequest { gateway, facts, failover, deadline, .. } = edge;
    let Routed { snapshot, explained } = &*routed;
    let Some(until) = failover.await_suspect_until(gateway, snapshot, facts, explained, *deadline) else {
        return false;
    };
    // The requests for a dead region must not take the slots of other tenants.
    let Some(permit) = routed.tenant().and_then(|tenant| gateway.held.enter(&tenant.id)) else {
        return false;
    };
    gateway.snapshots.replaced(snapshot, until).await;
    drop(permit);
    *routed = route(edge).await;
    true
}

fn may_have_missed_failover(edge: &EdgeRequest, routed: &Routed) -> bool {
    routed.tenant().is_some_and(|tenant| primary::may_be_replaced(&edge.gateway, &routed.snapshot, tenant))
}

/// Lets any request wait until the node knows whether its region is still the primary, because reads would be old too.
/// If it cannot wait, a read goes on, and a write is refused at its attempt.
async fn await_placements(edge: &mut EdgeRequest, routed: &mut Routed) {
    while may_have_missed_failover(edge, routed) {
        let EdgeRequest { gateway, facts, failover, record, deadline, .. } = &mut *edge;
        let Some(tenant) = routed.tenant() else { return };
        let waiting = primary::wait(gateway, &routed.snapshot, tenant, record, Awaited::Agreement, *deadline);
        if waiting.await.is_err() {
            return;
        }
        routed.snapshot = gateway.snapshot();
        routed.explained = failover.route(&routed.snapshot, facts);
    }
}

/// Verifies the credential that has selected the tenant, before anything depends on that tenant.
///
/// If it is not genuine, the decision becomes that for a credential that names no tenant. The response then shows neither
/// the tenant's policies nor its regions, and the request is not counted for it.
async fn verify_selection(edge: &mut EdgeRequest, routed: &mut Routed) {
    let EdgeRequest { gateway, facts, failover, record, .. } = edge;
    let authenticator = &gateway.authenticator;
    let mut key_deadline = None;
    loop {
        let Some(selected_by) = routed.explained.rationale.selected_by else { return };
        let gated = routed.tenant().and_then(|tenant| Some((tenant, tenant.gate.as_deref()?)));
        let Some((tenant, gate)) = gated else { break };
        match authenticator.verify_selection(tenant, gate, selected_by, &facts.request.headers, key_deadline)
        {
            Ok(()) => return,
            Err(NotAuthorized::AwaitsKey(wait)) => authenticator.await_key(wait, &mut key_deadline).await,
            Err(NotAuthorized::Denied(denial)) => {
                record.denied(gate, &denial);
                break;
            }
        }
        // The rules may have changed while it waited.
        routed.snapshot = gateway.snapshot();
        routed.explained = failover.route(&routed.snapshot, facts);
    }
    routed.explained = ExplainedDecision {
        decision: Decision::Refuse(Reason::ConsumerUnknown),
        rationale: Rationale::default(),
    };
}
