//! Asks all nodes for their demand and where it would fail over to, and compares the sums with the capacity of pools.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use graticule_gossip_core::NodeName;
use graticule_node_api::{Capacity, CapacityQuery, DemandQuery, Problem, client};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{
    Access, Audience, CallError, CallRefusal, CallRouter, Deadline, LargeJson, Pace, PeerCall,
};
use graticule_node_control::problems::{panicked, tenant_index};
use graticule_node_control::tokens::bearer;

use super::AdminState;
use super::encoding::in_background;
use super::problems::AdminError;
use super::query::{Query, decode_query};

mod load;
mod sums;

use load::NodeLoad;
use sums::Sums;

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(query): Query<CapacityQuery>,
) -> Result<Response, AdminError> {
    let scope = DemandQuery { tenant: query.tenant, pool: None };
    let capacity = Box::pin(of_fleet(&state, &scope, bearer(&headers))).await?;
    in_background(state, move |_| Json(capacity)).await
}

/// Asks for the load of the pools at one node.
struct PoolLoads(DemandQuery);

impl PeerCall for PoolLoads {
    type Reply = LargeJson<NodeLoad>;
    const PREFIX: &'static str = "/v1/pool-loads?";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    fn encode(&self) -> String {
        client::demand(&self.0).path().split_once('?').unwrap_or_default().1.to_owned()
    }

    fn decode(arguments: &str) -> Option<Self> {
        decode_query(arguments).map(Self)
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, call: PoolLoads| of_node(state, call.0).await);
}

/// Returns the pools of the tenant in `scope`; without one, its shared pool; without either, all pools.
pub(super) async fn of_fleet(
    state: &AdminState,
    scope: &DemandQuery,
    token: Option<&str>,
) -> Result<Capacity, Problem> {
    if let Some(id) = &scope.tenant {
        tenant_index(&state.shared.snapshot(), id)?;
    }
    let mut regions: BTreeMap<_, _> =
        state.peers.view.borrow().live().map(|peer| (peer.node.clone(), peer.region.clone())).collect();
    regions.insert(state.peers.node.clone(), state.peers.region.clone());
    let call = &PoolLoads(scope.clone());
    let ask = |node: NodeName| async move {
        if node == state.peers.node {
            of_node(state, call.0.clone()).await.map_err(CallError::from)
        } else {
            state.peers.ask(&node, call, token).await
        }
    };
    let audience = Audience::Nodes(regions.keys().cloned().collect());
    let answers = state.peers.ask_all(audience, Pace::AllAtOnce, Deadline::Total(PEERS_TIMEOUT), ask).await;
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let summing = state.background.run(move || {
        let mut sums = Sums::default();
        let mut unanswered = regions;
        for (node, reply) in answers.replies {
            if let Ok(load) = reply.parse()
                && let Some(region) = unanswered.remove(&node)
            {
                sums.add(&region, load);
            }
        }
        sums.incomplete_regions = unanswered.values().cloned().collect();
        sums.finish(&policy, unanswered.keys().map(ToString::to_string).collect())
    });
    summing.await.map_err(|_| panicked())
}

async fn of_node(state: &AdminState, scope: DemandQuery) -> Result<LargeJson<NodeLoad>, CallRefusal> {
    let has_samples = state.shared.outlook.is_sampling(state.clock.now());
    state.shared.outlook.want_samples(state.clock.now());
    if !has_samples {
        tokio::time::sleep(FIRST_SAMPLES_TIME).await;
    }
    let (shared, clock) = (Arc::clone(&state.shared), Arc::clone(&state.clock));
    let measuring = state
        .background
        .run(move || NodeLoad::measure(&shared, &*clock, &scope).map(|load| LargeJson::encode(&load)));
    Ok(measuring.await??)
}

/// KEDA waits for 3 s.
pub(super) const PEERS_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_SAMPLES_TIME: Duration = Duration::from_millis(600);
