//! Sends an admitted request to a pool or to another node, and again elsewhere until there is a response.

use graticule_node_base::Reason;
use graticule_node_routing::decide::Decision;
use graticule_node_routing::retry::{Alternative, Failure, Step};
use graticule_node_routing::spill::Placement;

use super::authenticate::authenticate;
use super::edge_request::{Caching, EdgeRequest, EdgeResult, Routed};
use super::replay::{self, HANDED_BACK};
use super::route::{await_suspect, route};
use super::{AttemptResult, idempotency};

mod attempt;
mod relay;
mod repeat;
mod spilled;
mod to_primary;

use attempt::{attempt, attempt_with_options, has_options};

/// Forwards a request that is authenticated under the documents of `routed`.
///
/// Every retry is routed with the newest snapshot, which checks its residency. If that has new documents, its access is
/// checked again too.
pub(super) async fn forward(edge: &mut EdgeRequest, routed: &mut Routed, caching: Caching) -> EdgeResult {
    // What is rare is boxed, because it would enlarge the future of every request.
    loop {
        if routed.lacks_region() {
            Box::pin(await_region(edge, routed)).await?;
        }
        if edge.facts.request.is_deduplicated {
            let tenant = routed.tenant().filter(|_| !routed.is_portal()).map(AsRef::as_ref);
            idempotency::review(tenant, &mut edge.facts, &edge.failover)
                .map_err(|reason| edge.refusal(reason))?;
        }

        let mut result;
        if let Some(usage) = routed.explained.rationale.primary
            && routed.is_forwarded()
        {
            let attempted = Box::pin(to_primary::attempt(edge, routed, usage, caching)).await?;
            let Some(attempted) = attempted else { continue };
            result = attempted;
        } else {
            edge.record_attempt(routed);
            let observation = edge.observe(routed);
            result = if let Some(destination) = routed.explained.rationale.destination
                && destination.placement != Placement::FirstChoice
                && routed.is_forwarded()
            {
                Box::pin(spilled::attempt(edge, routed, destination, caching)).await
            } else if has_options(edge, routed) {
                Box::pin(attempt_with_options(edge, routed, caching)).await
            } else {
                attempt(edge, routed, caching, None).await
            };
            if let Some(observation) = observation {
                observation.finish(result.as_mut().map_err(|failure| *failure));
            }
        }
        if let Err(failure) = result {
            record_failure(edge, routed, failure);
        }
        if caching == Caching::InOutage {
            return result.map_err(|failure| edge.failover.note_failure(failure));
        }
        if matches!(result, Err(HANDED_BACK)) {
            // The client's request follows it, so that its record and its cache phase know the pin.
            if let Caching::Fetch(_) = caching {
                return Err(HANDED_BACK.reason);
            }
            Box::pin(replay::follow(edge, routed)).await?;
            continue;
        }
        if let Err(failure) = result
            && routed.is_forwarded()
            && to_primary::waits_after(edge, failure)
        {
            Box::pin(to_primary::await_agreement(edge, routed)).await?;
            continue;
        }

        let step = next_step(edge, routed, &result);
        let pause = match (result, step) {
            (Ok(response), _) if repeat::is_considered(edge, routed, &response) => {
                return Box::pin(repeat::elsewhere(edge, routed, caching, response)).await;
            }
            (Ok(mut response), _) => {
                edge.body
                    .complete_upgrade(edge.facts.upgrade.as_ref(), &mut response)
                    .inspect_err(|reason| edge.failover.note_doubt(*reason))?;
                return Ok(response);
            }
            (Err(failure), Step::Stop) => {
                return Err(routed.explained.rationale.refusal(edge.refusal(failure.reason)));
            }
            (Err(_), Step::Retry { pause, .. }) => pause,
        };
        if let Some(pause) = pause {
            Box::pin(tokio::time::sleep(pause.draw(edge.gateway.random.next_u32()))).await;
        }
        *routed = route(edge).await;
        authenticate(edge, routed, |_, routed| routed.is_forwarded()).await?;
    }
}

/// Adds an attempt to those that the request's record has as failed.
#[cold]
fn record_failure(edge: &EdgeRequest, routed: &Routed, failure: Failure) {
    let peer = match routed.explained.decision {
        // With this reason, no node of the region was chosen.
        Decision::Relay { .. } if failure.reason != Reason::NoCompliantRegion => {
            edge.failover.tried_peers().last()
        }
        Decision::Relay { .. } | Decision::Local { .. } => None,
        _ => return,
    };
    let node =
        peer.and_then(|peer| edge.gateway.tunnels.get(*peer)).map(|tunnel| tunnel.target.node.to_string());
    let result = if failure == HANDED_BACK { "handed-back" } else { failure.reason.row().label };
    edge.record.attempt_failed(result, node);
}

/// Lets a request without a usable region return to a node that was late, or wait for a suspect node or for a move, unless backends have failed.
async fn await_region(edge: &mut EdgeRequest, routed: &mut Routed) -> Result<(), Reason> {
    if edge.failover.has_backend_failure() {
        // The record keeps the attempt that has failed.
        return Err(edge.refusal(Reason::NoCompliantRegion));
    }
    // The old regions may have switched before this node.
    if routed
        .tenant()
        .is_some_and(|tenant| routed.snapshot.placements.moves.get(tenant.id.as_str()).is_some())
    {
        return to_primary::await_agreement(edge, routed).await;
    }
    if edge.failover.return_to_left_peer() {
        *routed = route(edge).await;
        authenticate(edge, routed, |_, routed| routed.is_forwarded()).await?;
    }
    while routed.lacks_region() && await_suspect(edge, routed).await {
        authenticate(edge, routed, |_, routed| routed.is_forwarded()).await?;
    }
    Ok(())
}

/// Returns what follows an attempt, and releases what that holds if another one does.
#[inline]
fn next_step(edge: &mut EdgeRequest, routed: &Routed, result: &AttemptResult) -> Step<Alternative> {
    if routed.explained.rationale.spilled_to().is_some()
        && routed.is_forwarded()
        && spilled::take_back(edge, routed, result)
    {
        return Step::Retry { to: Alternative::OtherRegion, pause: None };
    }
    let decision = routed.explained.decision;
    let body = &edge.body.stream;
    let step = edge.failover.next_step(&edge.gateway, &routed.snapshot, &edge.facts, body, decision, result);
    if let Step::Retry { .. } = step {
        body.end_reader();
        if routed.explained.rationale.placement() == Placement::Failover
            && matches!(result, Err(failure @ Failure { reason: Reason::Overloaded, .. }) if failure.is_unprocessed())
        {
            edge.failover.note_full(&edge.gateway, &edge.facts, routed.region());
        }
        if let Decision::Local { .. } = decision {
            edge.record.slot().leave_pool();
        }
    }
    step
}
