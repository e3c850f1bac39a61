//! An attempt with a request that only its tenant's primary may serve.

use std::rc::Rc;

use graticule_node_base::Reason;
use graticule_node_routing::decide::{PrimaryUse, cookie_after_write};

use super::attempt::attempt_with_options;
use crate::pipeline::AttemptResult;
use crate::pipeline::authenticate::authenticate;
use crate::pipeline::edge_request::{Caching, EdgeRequest, Routed};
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
        } else {
            match send(edge, routed, usage, placement.epoch, caching).await {
                Err(failure) if failure.reason == Reason::PrimaryHeld && edge.body.stream.is_whole() => {
                    Awaited::Agreement
                }
                result => return Ok(Some(result)),
            }
        };
        edge.body.stream.end_reader();
        edge.failover.forget_tried();
        edge.record_decision(routed);
        primary::wait(&edge.gateway, &routed.snapshot, tenant, &edge.record, awaited, edge.deadline)
            .await
            .map_err(|reason| edge.refusal(reason))?;
    }
    *routed = route(edge).await;
    authenticate(edge, routed, |_, routed| routed.is_forwarded()).await?;
    Ok(None)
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
    let mut response = Box::pin(attempt_with_options(edge, routed, caching))
        .await
        .inspect_err(|_| primary::unmark(edge.record.slot()))?;
    if usage == PrimaryUse::Write
        && let Some(primary) = routed.tenant().and_then(|tenant| tenant.primary.as_deref())
        && let Some(cookie) = cookie_after_write(primary, epoch, &edge.facts.request.headers)
    {
        response.headers_mut().append("set-cookie", cookie);
    }
    Ok(response)
}
