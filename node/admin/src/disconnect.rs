//! Ends the requests in flight and open connections of a tenant at all nodes.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use graticule_gossip_core::NodeName;
use graticule_node_api::{DisconnectQuery, Disconnected, Problem, UnconfirmedDisconnect};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Absent, Access, Audience, CallRouter, Deadline, Pace, PeerCall};
use graticule_node_control::problems::{ProblemKind, panicked, tenant_index};
use graticule_node_control::tokens::bearer;
use graticule_node_state::Disconnection;
use tokio::time::timeout;

use super::AdminState;
use super::encoding::order_result;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(query): Query<DisconnectQuery>,
) -> Result<(StatusCode, Json<Disconnected>), AdminError> {
    let disconnection = checked(&state, &query)?;
    let result = everywhere(&state, &disconnection, bearer(&headers)).await;
    Ok(order_result(result.is_complete(), result))
}

/// Has a node end requests. The reply is their number.
struct Disconnect(Disconnection);

impl PeerCall for Disconnect {
    type Reply = u64;
    const PREFIX: &'static str = "/v1/disconnect/";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Operator)
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.0.tenant, self.0.consumer.as_ref().map_or("", |consumer| consumer.as_str()))
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (tenant, consumer) = arguments.split_once('/')?;
        let consumer = if consumer.is_empty() { None } else { Some(consumer.parse().ok()?) };
        Some(Self(Disconnection { tenant: tenant.parse().ok()?, consumer }))
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, call: Disconnect| Ok(here(state, &call.0).await?));
}

/// Carries an order out on this node. Returns the number of requests of its own clients that it has ended.
async fn here(state: &AdminState, disconnection: &Disconnection) -> Result<u64, Problem> {
    timeout(WORKERS_TIMEOUT, state.shared.revocations.disconnect(disconnection))
        .await
        .map_err(|_| ProblemKind::Busy.with("a worker has not responded in time; try again"))
}

/// Refuses a mistyped tenant or consumer, for which the call would succeed without any effect.
fn checked(state: &AdminState, query: &DisconnectQuery) -> Result<Disconnection, Problem> {
    let snapshot = state.shared.snapshot();
    let index = tenant_index(&snapshot, &query.tenant)?;
    let tenant = snapshot.policy.tenant(index).ok_or_else(panicked)?;
    let find = |name: &str| {
        let consumer = tenant.gate.as_ref().and_then(|gate| gate.consumers.named(name));
        consumer.map(|consumer| consumer.name.clone()).ok_or_else(|| {
            let detail = format!("the tenant `{}` has no consumer `{}`", tenant.id, name.escape_debug());
            ProblemKind::UnknownConsumer.with(detail)
        })
    };
    let consumer = query.consumer.as_deref().map(find).transpose()?;
    if *state.shared.readiness.joining.borrow() {
        let detail = "this node does not know all others yet; try again, or call another node";
        return Err(ProblemKind::Joining.with(detail));
    }
    Ok(Disconnection { tenant: tenant.id.clone(), consumer })
}

/// Every node can be an edge of the tenant. One that appears dead is called too, because it may only be cut off.
async fn everywhere(state: &AdminState, disconnection: &Disconnection, token: Option<&str>) -> Disconnected {
    let mut disconnected = Disconnected { left_nodes: state.peers.left_nodes(), ..Disconnected::default() };
    let call = &Disconnect(disconnection.clone());
    let ask = |node: NodeName| async move {
        if node == state.peers.node {
            Ok(here(state, disconnection).await?)
        } else {
            state.peers.ask(&node, call, token).await
        }
    };
    let answers =
        state.peers.ask_all(Audience::Fleet(Absent::CallDead), Pace::Limited, Deadline::PerCall, ask).await;
    for (node, ended) in answers.replies {
        disconnected.ended = disconnected.ended.saturating_add(ended);
        disconnected.confirmed.push(node);
    }
    for (node, error) in answers.missing {
        disconnected.unconfirmed.push(UnconfirmedDisconnect { node, error: error.to_string() });
    }
    let tenant = &disconnection.tenant;
    let unconfirmed = disconnected.unconfirmed.len();
    tracing::info!(%tenant, ended = disconnected.ended, unconfirmed, "operator has disconnected a tenant");
    disconnected
}

/// Less than another node waits for the answer.
const WORKERS_TIMEOUT: Duration = Duration::from_secs(2);
