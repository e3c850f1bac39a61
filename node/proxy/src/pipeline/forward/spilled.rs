//! An attempt while the request's first choice is degraded or down: in another region, or as a probe.

use std::sync::atomic::Ordering;

use graticule_node_atomics::Breaker;
use graticule_node_base::Reason;
use graticule_node_routing::decide::Decision;
use graticule_node_routing::retry::{Failure, Replay};
use graticule_node_routing::spill::{Destination, Placement};
use http::Method;
use tokio::time::timeout;

use super::attempt::attempt_with_options;
use crate::pipeline::AttemptResult;
use crate::pipeline::edge_request::{Caching, EdgeRequest, Routed};
use crate::pipeline::spill::Offer;

/// Makes the attempt. Meanwhile, a spilled request counts as demand for its first pool, which would otherwise never be scaled up.
pub(super) async fn attempt(
    edge: &mut EdgeRequest,
    routed: &Routed,
    destination: Destination,
    caching: Caching,
) -> AttemptResult {
    if destination.placement == Placement::Probe {
        return probe(edge, routed, destination, caching).await;
    }
    let snapshot = &routed.snapshot;
    let mut _demand = None;
    match routed.explained.decision {
        Decision::Local { tenant, pool } => {
            // A body stays unread until a backend is connected, so its length does not matter here.
            let offer = Offer {
                tenant,
                pool,
                destination,
                headers: &edge.facts.request.headers,
                source: edge.source(),
                has_long_body: false,
            };
            if !offer.is_accepted(&edge.gateway, snapshot) {
                return Err(Failure::not_sent(Reason::Overloaded));
            }
        }
        Decision::Relay { tenant, .. }
            if destination.placement == Placement::SpilledFrom(snapshot.here.region) =>
        {
            if let Some(first) = snapshot.pools.pool(tenant, destination.pool.pool) {
                _demand = Breaker::enter(&first.counts().spilled, u32::MAX);
                first.counts().record_demand(0, edge.gateway.world.clock.now());
            }
        }
        _ => {}
    }
    edge.record.is_spilled = destination.placement != Placement::Failover;
    let result = attempt_with_options(edge, routed, caching).await;
    edge.record.is_spilled = false;
    result
}

/// Does not let a read wait for a region that may still hang. After a timeout, it is retried like any other.
async fn probe(
    edge: &mut EdgeRequest,
    routed: &Routed,
    destination: Destination,
    caching: Caching,
) -> AttemptResult {
    let weight = routed.tenant().and_then(|tenant| routed.snapshot.weights.get(tenant, destination.pool));
    let limit =
        weight.and_then(|weight| weight.of(edge.source()).probes?.timeout).filter(|_| is_plain_read(edge));
    let attempting = attempt_with_options(edge, routed, caching);
    match limit {
        Some(limit) => timeout(limit, attempting).await.unwrap_or(Err(Failure::sent(Reason::BackendTimeout))),
        None => attempting.await,
    }
}

/// Returns whether the request is of the kind that is repeated in another region.
pub(super) fn is_plain_read(edge: &EdgeRequest) -> bool {
    matches!(edge.facts.request.method, Method::GET | Method::HEAD)
        && edge.body.stream.is_empty()
        && edge.facts.upgrade.is_none()
}

/// Counts the attempt, and returns whether the request is routed again as if it had not been spilled to that region.
#[cold]
pub(super) fn take_back(edge: &mut EdgeRequest, routed: &Routed, result: &AttemptResult) -> bool {
    let counters = &edge.gateway.shared.counters;
    let is_declined =
        result.as_ref().is_err_and(|failure| failure.is_unprocessed() && failure.concerns_its_place())
            && edge.body.stream.replay(edge.facts.request.is_repeatable()) != Replay::Never;
    if is_declined {
        counters.spills_declined.fetch_add(1, Ordering::Relaxed);
        edge.failover.note_decline(&routed.snapshot, routed.region());
        edge.body.stream.end_reader();
        edge.record.slot().leave_pool();
    } else {
        counters.spills_accepted.fetch_add(1, Ordering::Relaxed);
    }
    is_declined
}
