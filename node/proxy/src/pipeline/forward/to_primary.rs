//! An attempt with a request that only its tenant's primary may serve, and the waits for holds and moves.

use std::rc::Rc;

use graticule_node_base::Reason;
use graticule_node_http::headers::tenant_header;
use graticule_node_routing::decide::{PrimaryUse, cookie_after_write};
use graticule_node_routing::retry::Failure;

use super::attempt::attempt_with_options;
use crate::pipeline::AttemptResult;
use crate::pipeline::authenticate::authenticate;
use crate::pipeline::edge_request::{Caching, EdgeRequest, Routed};
use crate::pipeline::own_writes;
use crate::pipeline::primary::{self, Awaited};
use crate::pipeline::route::route;

/// Returns `None` if a hold or a move has kept the request from backends, and it has been routed again. That uses up none
/// of its retries.
pub(super) async fn attempt(
    edge: &mut EdgeRequest,
    routed: &mut Routed,
    usage: PrimaryUse,
    caching: Caching,
) -> Result<Option<AttemptResult>, Reason> {
    if primary::is_current(&routed.snapshot, &edge.gateway.snapshot()) {
        let tenant = routed.tenant().ok_or(Reason::UnknownTenant)?;
        let placement = routed.snapshot.placement(tenant).ok_or(Reason::PrimaryUnavailable)?;
        let awaited = if usage.must_wait(&placement, &edge.facts.request.headers) {
            Awaited::Release
        } else if primary::may_be_replaced(&edge.gateway, &routed.snapshot, tenant) {
            Awaited::Agreement
        } else {
            return Ok(Some(send(edge, routed, usage, placement.epoch, caching).await));
        };
        wait(edge, routed, awaited).await?;
    }
    route_again(edge, routed).await.map(|()| None)
}

/// Returns whether a request that has failed at a node should [wait](await_agreement), because of a hold or a move.
pub(super) fn waits_after(edge: &EdgeRequest, failure: Failure) -> bool {
    let is_temporary = match failure.reason {
        Reason::PrimaryHeld => true,
        // All held requests arrive at once, and no other region can take the excess.
        Reason::Overloaded | Reason::NoCompliantRegion => {
            edge.failover.was_held() && failure.is_unprocessed()
        }
        _ => false,
    };
    is_temporary && edge.body.stream.is_whole()
}

/// Gives this node and the serving nodes a moment to learn of the same placement, and routes the request again.
pub(super) async fn await_agreement(edge: &mut EdgeRequest, routed: &mut Routed) -> Result<(), Reason> {
    wait(edge, routed, Awaited::Agreement).await?;
    route_again(edge, routed).await
}

async fn route_again(edge: &mut EdgeRequest, routed: &mut Routed) -> Result<(), Reason> {
    loop {
        *routed = route(edge).await;
        authenticate(edge, routed, |_, routed| routed.is_forwarded()).await?;
        // Health checks and gossip take a while to notice that a database is back.
        if !(edge.failover.was_held() && routed.lacks_region()) {
            return Ok(());
        }
        wait(edge, routed, Awaited::Agreement).await?;
    }
}

async fn wait(edge: &mut EdgeRequest, routed: &Routed, awaited: Awaited) -> Result<(), Reason> {
    let tenant = routed.tenant().ok_or(Reason::UnknownTenant)?;
    edge.body.stream.end_reader();
    edge.record.slot().leave_pool();
    edge.failover.note_hold();
    edge.record_decision(routed);
    let waiting =
        primary::wait(&edge.gateway, &routed.snapshot, tenant, &edge.record, awaited, edge.deadline);
    tokio::select! {
        biased;
        result = waiting => result.map_err(|reason| edge.refusal(reason)),
        Err(reason) = edge.body.stream.read_while_waiting(), if !edge.facts.request.is_upgrade => Err(reason),
    }
}

async fn send(
    edge: &mut EdgeRequest,
    routed: &Routed,
    usage: PrimaryUse,
    epoch: u64,
    caching: Caching,
) -> AttemptResult {
    primary::attest(&mut Rc::make_mut(&mut edge.facts.request).headers, epoch);
    edge.record_attempt(routed);
    primary::mark(edge.record.slot(), usage, epoch, &edge.facts.request.method, &edge.facts.request.headers);
    let mut response = Box::pin(attempt_with_options(edge, routed, caching)).await.inspect_err(|_| {
        primary::unmark(edge.record.slot());
        Rc::make_mut(&mut edge.facts.request).headers.remove(tenant_header::EPOCH);
    })?;
    if usage == PrimaryUse::Write
        && let Some(tenant) = routed.tenant()
        && let Some(primary) = tenant.primary.as_deref()
        && let Some(cookie) = cookie_after_write(primary, epoch, &edge.facts.request.headers)
    {
        response.headers_mut().append("set-cookie", cookie);
        own_writes::remember(edge, tenant, primary);
    }
    Ok(response)
}
