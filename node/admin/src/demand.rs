//! Sums the demand for a pool over the nodes of this region, for autoscalers.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use graticule_gossip_core::NodeName;
use graticule_node_api::{Demand, DemandQuery, Problem, client};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, Audience, CallRouter, Deadline, Pace, PeerCall};
use graticule_node_control::problems::{bad_query, tenant_index};
use graticule_node_control::tokens::bearer;
use graticule_node_policy::policy::PoolName;
use graticule_node_routing::pool::PoolId;

use super::problems::{self, decode_query, parameters};
use super::{AdminState, problem};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<DemandQuery>, QueryRejection>,
) -> Response {
    let demand = async { of_region(&state, &parameters(query)?, bearer(&headers)).await };
    demand.await.map_or_else(problems::problem, |demand| Json(demand).into_response())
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

async fn of_region(state: &AdminState, query: &DemandQuery, token: Option<&str>) -> Result<Demand, Problem> {
    let mut sum = of_node(state, query)?;
    let mut peers: Vec<_> =
        state.peers.view.borrow().live_in(&state.peers.region).map(|peer| peer.node.clone()).collect();
    peers.retain(|peer| *peer != state.peers.node);
    let call = &NodeDemand(query.clone());
    let ask = |peer: NodeName| async move { state.peers.ask(&peer, call, token).await };
    let answers =
        state.peers.ask_all(Audience::Nodes(peers), Pace::Limited, Deadline::Total(PEERS_TIMEOUT), ask).await;
    for (_, demand) in &answers.replies {
        sum.demand = sum.demand.saturating_add(demand.demand);
        sum.in_flight = sum.in_flight.saturating_add(demand.in_flight);
        sum.waiting = sum.waiting.saturating_add(demand.waiting);
        sum.nodes += 1;
    }
    sum.unanswered = answers.missing.iter().map(|(peer, _)| peer.to_string()).collect();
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
            let at = tenant_index(&snapshot, id)?;
            snapshot.policy.tenant(at).and_then(|tenant| {
                let index = tenant
                    .pool_indexes()
                    .find(|index| tenant.pool_name(*index).map_or(UNNAMED, PoolName::as_str) == name)?;
                let shared = tenant.shared_pool_at(index);
                Some((&**snapshot.pools.pool(at, index)?, shared.zip(tenant.pool_at(region, index))))
            })
        }
    };
    let (pool, shared) = found.ok_or_else(|| {
        let detail = format!(
            "`{}` has no such pool; leave `pool` out for `[pools.REGION]`, and call a node of that region",
            state.peers.region
        );
        problem(404, "unknown-pool", "Unknown pool", detail)
    })?;
    let (waiting, demand) = state.shared.demand(pool, shared, state.clock.now());
    Ok(Demand {
        tenant: query.tenant.as_deref().filter(|_| shared.is_none()).unwrap_or(PoolId::SHARED).to_owned(),
        pool: shared.map_or(name, |(name, _)| name.as_str()).to_owned(),
        region: state.peers.region.to_string(),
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
