//! Finds the tenant and the residency rule under which a request or a connection is counted as evidence.
//!
//! These functions are not inlined, so that a node without evidence pays only for the check of their callers.

use std::rc::Rc;

use graticule_node_http::headers::{self, ClientAddressHeader, ClientAddressRule};
use graticule_node_http::path;
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::{ClientCountry, TenantId, TenantIndex};
use graticule_node_routing::decide::{Decision, Snapshot};
use graticule_node_state::{AppliedRule, Handling};

use super::edge_request::Routed;
use super::parse::{RequestFacts, is_for_another_life};
use super::portal;
use crate::gateway::{Gateway, RequestRecord, RuleCounters, Witness};
use crate::ingress::{Client, Upload};
use crate::message::ClientRequest;

/// Follows every decision about a client's request.
#[inline(never)]
pub(super) fn routed(
    witness: &Witness,
    record: &mut RequestRecord,
    routed: &Routed,
    facts: &RequestFacts,
    proxies: &ClientAddressRule,
) {
    let snapshot = &routed.snapshot;
    let rationale = &routed.explained.rationale;
    let policy = &snapshot.policy;
    let arrival = arrival(facts.is_decrypted_here());
    // A request that no claim matches has still been read, and its host may be that of a tenant.
    let Some(index) = rationale.tenant.or_else(|| owner(snapshot, facts)) else { return };
    let rule = match policy.tenant(index) {
        _ if rationale.is_portal => AppliedRule::Portal,
        Some(tenant) if rationale.tenant.is_some() => AppliedRule::of(tenant, facts.path(), rationale.client),
        _ => AppliedRule::Unmatched,
    };
    let is_arriving = record.is_arriving();
    record.witness_rule(witness, policy, index, rule, Some(arrival));
    if is_arriving {
        record.witness(|| is_proxied(facts, proxies).then_some(Handling::Proxied));
        // A refusal excuses an arrival in a forbidden region, so no crash or end of a record may come between them.
        let is_refused = matches!(routed.explained.decision, Decision::Refuse(_)) && !routed.lacks_region();
        record.witness(|| is_refused.then_some(Handling::Refused));
    }
}

/// Follows the admission of a request that another node has relayed.
#[inline(never)]
pub(super) fn admitted(
    witness: &Witness,
    record: &mut RequestRecord,
    snapshot: &Snapshot,
    index: TenantIndex,
    rule: AppliedRule,
) {
    record.witness_rule(witness, &snapshot.policy, index, rule, Some(Handling::Received));
    record.witness(|| Some(Handling::Served));
}

/// Follows every decision about the connection of a TCP or TLS service.
pub(super) fn connection_routed(
    gateway: &Gateway,
    record: &mut RequestRecord,
    snapshot: &Snapshot,
    index: Option<TenantIndex>,
    client: ClientCountry,
) {
    if let Some((witness, index)) = gateway.witness.as_ref().zip(index)
        && let Some(tenant) = snapshot.policy.tenant(index)
    {
        record.witness_rule(witness, &snapshot.policy, index, AppliedRule::of(tenant, "/", client), None);
    }
}

/// Counts an HTTPS connection that is forwarded. It is open until the result is dropped.
pub(super) fn connection_forwarded(gateway: &Gateway, id: &TenantId) -> Option<Rc<RuleCounters>> {
    let witness = gateway.witness.as_ref()?;
    let policy = &gateway.snapshot().policy;
    let tenant = policy.tenant(policy.tenant_by_id(id)?)?;
    let counters = witness.counters(policy, tenant, AppliedRule::Unmatched);
    counters.count(Handling::ConnectionForwarded);
    Some(counters)
}

/// Counts a relayed request that is not admitted.
#[cold]
pub(super) fn not_admitted(witness: &Witness, snapshot: &Snapshot, head: &RequestHead) {
    let policy = &snapshot.policy;
    let tenant = policy.tenant_by_id(&head.tenant).and_then(|index| policy.tenant(index));
    if let Some(tenant) = tenant.filter(|tenant| !is_for_another_life(tenant, head)) {
        let rule = match path::read(head.target.path()) {
            _ if portal::is_announced(&head.headers) => AppliedRule::Portal,
            Ok(path) => AppliedRule::of(tenant, &path.path, head.client),
            Err(_) => AppliedRule::Unmatched,
        };
        witness.count_refusal(policy, tenant, rule, Handling::Received);
    }
}

/// Counts a client's request that is refused before it is routed. It belongs to the tenant of its host, if that can be
/// read, or else to that of the connection's server name.
#[cold]
pub(super) fn unrouted(gateway: &Gateway, client: &Client, request: Option<&ClientRequest<Upload>>) {
    let Some(witness) = &gateway.witness else { return };
    let host = request.and_then(|ClientRequest { method, target, version, headers, .. }| {
        Some(headers::request_host(method, target, *version, headers, &gateway.hosts).ok()?.into_parts())
    });
    let host = host.as_ref().map(|(authority, host)| host.of(authority));
    let server_name = client.secured.as_ref().and_then(|tls| tls.server_name.as_deref());
    witness.count_unrouted(
        &gateway.snapshot().policy,
        gateway.settings.listener_name(client.listener),
        [host, server_name],
        arrival(client.secured.is_some()),
    );
}

#[cold]
fn owner(snapshot: &Snapshot, facts: &RequestFacts) -> Option<TenantIndex> {
    let claims = snapshot.policy.claims.at(facts.listener);
    claims.owner_of_host(facts.host()).or_else(|| claims.owner_of_host(facts.tls()?.server_name.as_deref()?))
}

/// Returns whether a proxy has read the request. The scheme that it reports proves nothing: behind a CDN that has ended
/// TLS, a load balancer reports `http`.
fn is_proxied(facts: &RequestFacts, proxies: &ClientAddressRule) -> bool {
    let is_from_trusted = || match proxies.header {
        // The rewritten header looks the same for a client that connects directly.
        ClientAddressHeader::Single(_) => true,
        _ => headers::forwarded_peer_address(&facts.request.headers, proxies)
            .is_none_or(|peer| proxies.trusts(peer)),
    };
    facts.tls().is_some_and(|tls| tls.is_reencrypted) || !proxies.trusted.is_empty() && is_from_trusted()
}

fn arrival(is_decrypted_here: bool) -> Handling {
    if is_decrypted_here { Handling::Decrypted } else { Handling::Cleartext }
}
