//! Sums the demand for a pool over the nodes of this region, for autoscalers.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use futures_util::future::try_join;
use graticule_gossip_core::NodeName;
use graticule_node_api::{Demand, DemandForecast, DemandParameters, DemandQuery, Problem, client};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, Audience, CallRouter, Deadline, Pace, PeerCall};
use graticule_node_control::problems::{ProblemKind, bad_query, tenant_index};
use graticule_node_control::tokens::bearer;
use graticule_node_routing::demand::LocalPool;

use super::AdminState;
use super::capacity::{self, PEERS_TIMEOUT};
use super::problems::AdminError;
use super::query::{Query, decode_query};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(DemandParameters { tenant, pool, failover }): Query<DemandParameters>,
) -> Result<Json<Demand>, AdminError> {
    let query = DemandQuery { tenant, pool };
    if failover == Some(true) {
        return Ok(Json(Box::pin(with_failover(&state, &query, bearer(&headers))).await?));
    }
    Ok(Json(of_region(&state, &query, bearer(&headers)).await?))
}

/// Asks for the demand at one node.
struct NodeDemand(DemandQuery);

impl PeerCall for NodeDemand {
    type Reply = Demand;
    const PREFIX: &'static str = "/v1/demand?";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    fn encode(&self) -> String {
        client::demand(&self.0).path().trim_start_matches(Self::PREFIX).to_owned()
    }

    fn decode(arguments: &str) -> Option<Self> {
        decode_query(arguments).map(Self)
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, call: NodeDemand| Ok(of_node(state, &call.0)?));
}

async fn with_failover(
    state: &AdminState,
    query: &DemandQuery,
    token: Option<&str>,
) -> Result<Demand, Problem> {
    let (mut sum, fleet) =
        try_join(Box::pin(of_region(state, query, token)), Box::pin(capacity::of_fleet(state, query, token)))
            .await?;
    let mut rows = fleet.pools.into_iter();
    let row = rows.find(|row| row.tenant == sum.tenant && row.pool == sum.pool && row.region == sum.region);
    let row = row.unwrap_or_default();
    let failover = sum.demand.saturating_add(row.failover - row.demand);
    sum.unanswered.extend(fleet.unanswered);
    sum.unanswered.sort();
    sum.unanswered.dedup();
    check_known(failover, &sum.unanswered)?;
    Ok(Demand { failover: Some(failover), failover_from: row.failover_from, capacity: row.capacity, ..sum })
}

async fn of_region(state: &AdminState, query: &DemandQuery, token: Option<&str>) -> Result<Demand, Problem> {
    let mut sum = of_node(state, query)?;
    let mut peers: Vec<_> =
        state.peers.view.borrow().live_in(&state.peers.region).map(|peer| peer.node.clone()).collect();
    peers.retain(|peer| *peer != state.peers.node);
    let call = &NodeDemand(query.clone());
    let ask = |peer: NodeName| async move { state.peers.ask(&peer, call, token).await };
    let answers =
        state.peers.ask_all(Audience::Nodes(peers), Pace::Limited, Deadline::Total(PEERS_TIMEOUT), ask).await;
    let mut forecasts = Vec::from_iter(sum.forecast);
    for (_, demand) in &answers.replies {
        forecasts.extend(demand.forecast);
        sum.expected = sum.expected.map(|own| own.saturating_add(demand.expected.unwrap_or(demand.demand)));
        sum.demand = sum.demand.saturating_add(demand.demand);
        sum.in_flight = sum.in_flight.saturating_add(demand.in_flight);
        sum.waiting = sum.waiting.saturating_add(demand.waiting);
        sum.nodes += 1;
    }
    sum.unanswered = answers.missing.iter().map(|(peer, _)| peer.to_string()).collect();
    sum.forecast = combine(&forecasts);
    check_known(sum.demand, &sum.unanswered)?;
    Ok(sum)
}

fn combine(forecasts: &[DemandForecast]) -> Option<DemandForecast> {
    let sum = |field: fn(&DemandForecast) -> u32| forecasts.iter().map(field).fold(0, u32::saturating_add);
    let count = forecasts.len() as u32;
    Some(DemandForecast {
        nodes: sum(|forecast| forecast.nodes),
        error_percent: sum(|forecast| forecast.error_percent).checked_div(count)?,
        baseline_error_percent: sum(|forecast| forecast.baseline_error_percent).checked_div(count)?,
    })
}

/// An autoscaler keeps its replicas after an error, but would remove the last one after a wrong 0.
fn check_known(demand: u32, unanswered: &[String]) -> Result<(), Problem> {
    if demand == 0
        && let Some(peer) = unanswered.first()
    {
        let detail = format!(
            "`{peer}` did not report its demand; check that it is reachable, and has this pool and token"
        );
        return Err(ProblemKind::DemandUnknown.with(detail));
    }
    Ok(())
}

fn of_node(state: &AdminState, query: &DemandQuery) -> Result<Demand, Problem> {
    let snapshot = state.shared.snapshot();
    let tenant = match &query.tenant {
        None if query.pool.is_none() => return Err(bad_query("expected tenant=ID, pool=NAME or both")),
        None => None,
        Some(id) => Some(tenant_index(&snapshot, id)?),
    };
    let pool = LocalPool::named(&snapshot, tenant, query.pool.as_deref().unwrap_or(UNNAMED)).ok_or_else(|| {
        let detail = format!(
            "`{}` has no such pool; leave `pool` out for `[pools.REGION]`, and call a node of that region",
            state.peers.region
        );
        ProblemKind::UnknownPool.with(detail)
    })?;
    let (waiting, demand) = state.shared.demand(&pool, state.clock.now());
    let now_s = state.shared.time.now_s(&*state.clock);
    let (expected, accuracy) = state.shared.outlook.follow(&pool.key(), demand, now_s);
    Ok(Demand {
        tenant: pool.owner().to_owned(),
        pool: pool.name().to_owned(),
        region: state.peers.region.to_string(),
        demand,
        in_flight: pool.state.counts().requests.in_flight(),
        waiting,
        nodes: 1,
        expected: Some(expected),
        forecast: accuracy.map(|accuracy| DemandForecast {
            nodes: accuracy.is_useful().into(),
            error_percent: percent(accuracy.error),
            baseline_error_percent: percent(accuracy.baseline_error),
        }),
        ..Demand::default()
    })
}

#[expect(clippy::cast_sign_loss, reason = "errors are absolute")]
fn percent(share: f32) -> u32 {
    (share * 100.0).round() as u32
}

const UNNAMED: &str = "default";
