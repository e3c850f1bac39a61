//! Sums the demand for a pool over the nodes of this region, for autoscalers.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_api::{Demand, DemandQuery, Problem, Route, client};
use graticule_node_mesh::framing::AdminCall;
use graticule_node_policy::policy::{PoolIndex, PoolName};
use graticule_node_routing::pool::PoolId;
use tokio::time::{Instant, timeout_at};

use super::problems::{self, bad_query, parameters};
use super::{AdminState, access, problem, remote, responses};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<DemandQuery>, QueryRejection>,
) -> Response {
    let demand = async { of_region(&state, &parameters(query)?, access::bearer(&headers)).await };
    demand.await.map_or_else(problems::problem, |demand| Json(demand).into_response())
}

/// Responds to another node with the demand at this one; `None` if the call is about something else.
pub(super) fn answer_remote(state: &AdminState, path: &str) -> Option<Result<Demand, Problem>> {
    let uri = path.parse::<http::Uri>().ok().filter(|uri| uri.path() == Route::Demand.path())?;
    Some(parameters(Query::try_from_uri(&uri)).and_then(|query| of_node(state, &query)))
}

async fn of_region(state: &AdminState, query: &DemandQuery, token: Option<&str>) -> Result<Demand, Problem> {
    let mut sum = of_node(state, query)?;
    let mut peers: Vec<_> =
        state.view.borrow().live_in(&state.region).map(|peer| peer.node.clone()).collect();
    peers.retain(|peer| *peer != state.node);
    let deadline = Instant::now() + PEERS_TIMEOUT;
    let ask = |peer: NodeName| async move {
        let call =
            AdminCall { path: client::demand(query).path().to_owned(), token: token.map(str::to_owned) };
        let answer = timeout_at(deadline, remote::ask(state, &peer, call)).await;
        (
            peer,
            answer
                .ok()
                .and_then(Result::ok)
                .and_then(|answer| serde_json::from_slice::<Demand>(&answer.body).ok()),
        )
    };
    let mut answers = stream::iter(peers).map(ask).buffer_unordered(CALLS_MAX);
    while let Some((peer, demand)) = answers.next().await {
        let Some(demand) = demand else {
            sum.unanswered.push(peer.to_string());
            continue;
        };
        sum.demand = sum.demand.saturating_add(demand.demand);
        sum.in_flight = sum.in_flight.saturating_add(demand.in_flight);
        sum.waiting = sum.waiting.saturating_add(demand.waiting);
        sum.nodes += 1;
    }
    sum.unanswered.sort();
    // An autoscaler keeps its replicas after an error, but would remove the last one after a wrong 0.
    if sum.demand == 0
        && let Some(peer) = sum.unanswered.first()
    {
        let detail = format!(
            "`{peer}` did not report its demand; check that it is reachable, and has this pool and token"
        );
        return Err(problem(503, "demand-unknown", "Demand unknown", detail));
    }
    Ok(sum)
}

fn of_node(state: &AdminState, query: &DemandQuery) -> Result<Demand, Problem> {
    let snapshot = state.shared.snapshot();
    let region = snapshot.here.region;
    let name = query.pool.as_deref().unwrap_or(UNNAMED);
    let found = match &query.tenant {
        None if query.pool.is_none() => return Err(bad_query("expected tenant=ID, pool=NAME or both")),
        None => {
            let mut shared = snapshot.pools.shared(&snapshot.policy.fleet, region);
            shared
                .find(|(own, ..)| own.as_str() == name)
                .map(|(name, settings, pool)| (pool, Some((name, settings))))
        }
        Some(id) => {
            let at = responses::find_tenant(&snapshot, id)?;
            snapshot.policy.tenant(at).and_then(|tenant| {
                let index = tenant
                    .pool_indexes()
                    .find(|index| tenant.pool_name(*index).map_or(UNNAMED, PoolName::as_str) == name)?;
                let shared = tenant.shared_pool.as_ref().filter(|_| index == PoolIndex::UNNAMED);
                Some((&**snapshot.pools.pool(at, index)?, shared.zip(tenant.pool(region))))
            })
        }
    };
    let (pool, shared) = found.ok_or_else(|| {
        let detail = format!(
            "`{}` has no such pool; leave `pool` out for `[pools.REGION]`, and call a node of that region",
            state.region
        );
        problem(404, "unknown-pool", "Unknown pool", detail)
    })?;
    let (waiting, demand) = state.shared.demand(pool, shared, state.clock.now());
    Ok(Demand {
        tenant: query.tenant.as_deref().filter(|_| shared.is_none()).unwrap_or(PoolId::SHARED).to_owned(),
        pool: shared.map_or(name, |(name, _)| name.as_str()).to_owned(),
        region: state.region.to_string(),
        demand,
        in_flight: pool.counts().requests.in_flight(),
        waiting,
        nodes: 1,
        unanswered: Vec::new(),
    })
}

const UNNAMED: &str = "default";
/// KEDA waits for 3 s.
const PEERS_TIMEOUT: Duration = Duration::from_secs(2);
const CALLS_MAX: usize = 8;
