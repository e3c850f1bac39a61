//! Asks the nodes that may have calls of a tenant, and names those whose answer is missing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::{Announcement, NodeName};
use graticule_node_api::tenants::Coverage;
use graticule_node_api::{Problem, UnconfirmedNode};
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::answer::{Inquiry, Question, may_have_calls};
use crate::problems::panicked;
use crate::{AdminState, RemoteCall, confirmation, problem};

enum Reply<A> {
    Own(A),
    /// It is parsed on the background thread.
    OfPeer(AdminAnswer),
}

/// Returns what `combine` makes of the answers on the background thread. Fails unless this node may have the tenant's calls.
pub(super) async fn gather<Q: Question, T: Send + 'static>(
    state: &AdminState,
    tenant: &Tenant,
    question: impl Fn(&NodeName) -> Q,
    combine: impl FnOnce(Vec<(NodeName, Q::Answer)>, Coverage) -> T + Send + 'static,
) -> Result<T, Problem> {
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let tenant = permitted(state, &policy, tenant)?;
    let (live, mut missing_nodes) = nodes(state, &policy, tenant);
    let deadline = Instant::now() + WAIT_MAX;
    let mut asking = Vec::new();
    for node in live {
        let inquiry = Inquiry::new(state, tenant, question(&node));
        asking.push(ask_until(state, node, &tenant.id, inquiry, deadline));
    }
    let replies: Vec<_> = stream::iter(asking).buffer_unordered(CONCURRENT_NODES_MAX).collect().await;
    let combining = state.background.run(move || {
        let mut answers = Vec::new();
        for (node, reply) in replies {
            match reply.and_then(Reply::read) {
                Ok(answer) => answers.push((node, answer)),
                Err(error) => missing_nodes.push(UnconfirmedNode { node, error }),
            }
        }
        missing_nodes.sort_by(|a, b| a.node.cmp(&b.node));
        combine(answers, Coverage { complete: missing_nodes.is_empty(), missing_nodes, lost_calls: 0 })
    });
    combining.await.ok_or_else(panicked)
}

/// Returns the current version of a tenant, if it permits this node to have its calls.
fn permitted<'p>(state: &AdminState, policy: &'p Policy, tenant: &Tenant) -> Result<&'p Tenant, Problem> {
    let id = &tenant.id;
    let current = policy.tenant_in_life(id, &tenant.life).and_then(|index| policy.tenant(index));
    let Some(current) = current.filter(|current| current.portal.is_some()) else {
        let detail = format!("`{id}` has no call log; add `[portal]` to its document or its plan");
        return Err(problem(409, "no-portal", "No portal", detail));
    };
    if may_have_calls(policy, current, &state.region) {
        return Ok(&**current);
    }
    let regions = policy.fleet.regions.iter().map(|region| &region.name);
    let regions: Vec<_> =
        regions.filter(|name| may_have_calls(policy, current, name)).map(ToString::to_string).collect();
    let advice = if regions.is_empty() {
        "its rules for paths and clients have no region in common".to_owned()
    } else {
        format!("call a node in {}", regions.join(", "))
    };
    let detail =
        format!("this node is in {}, which may not have the calls of `{id}`; {advice}", state.region);
    Err(problem(409, "outside-regions", "Outside the tenant's regions", detail))
}

/// Returns the nodes of the regions that may record some of the tenant's calls: the live ones, and the others.
fn nodes(state: &AdminState, policy: &Policy, tenant: &Tenant) -> (Vec<NodeName>, Vec<UnconfirmedNode>) {
    let regions = tenant.permitted_regions();
    let may_record = |node: &Announcement| {
        node.node != state.node
            && policy.fleet.region_by_name(&node.region).is_some_and(|region| regions.contains(region))
    };
    let view = Arc::clone(&state.view.borrow());
    let live = view.live().filter(|node| may_record(node)).map(|node| node.node.clone());
    let dead =
        confirmation::dead_members(state).into_iter().filter(|member| may_record(&member.announcement));
    let dead = dead.map(|member| (member.announcement.node.clone(), "it does not respond"));
    let left = confirmation::departed(state)
        .into_iter()
        .filter(may_record)
        .map(|left| (left.node, "it has been stopped"));
    let missing = dead.chain(left).map(|(node, error)| UnconfirmedNode { node, error: error.to_owned() });
    (std::iter::once(state.node.clone()).chain(live).collect(), missing.collect())
}

async fn ask_until<Q: Question>(
    state: &AdminState,
    node: NodeName,
    id: &TenantId,
    inquiry: Inquiry<Q>,
    deadline: Instant,
) -> (NodeName, Result<Reply<Q::Answer>, String>) {
    let reply = timeout_at(deadline, ask(state, &node, id, inquiry)).await;
    (node, reply.unwrap_or_else(|_| Err("it has not responded in time".to_owned())))
}

async fn ask<Q: Question>(
    state: &AdminState,
    node: &NodeName,
    id: &TenantId,
    inquiry: Inquiry<Q>,
) -> Result<Reply<Q::Answer>, String> {
    if *node == state.node {
        return inquiry.answer(state, id).await.map(Reply::Own).map_err(|problem| problem.detail);
    }
    let (answer, answered) = oneshot::channel();
    let call = AdminCall { path: inquiry.path(id), token: None };
    // Waits for room in the queue, because many pages can ask at once. If it is closed, the call is dropped.
    drop(state.remote.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await);
    // The reason can have addresses, which are not for a tenant's developers.
    answered
        .await
        .ok()
        .and_then(Result::ok)
        .map(Reply::OfPeer)
        .ok_or_else(|| "it cannot be reached".to_owned())
}

impl<A: DeserializeOwned> Reply<A> {
    fn read(self) -> Result<A, String> {
        match self {
            Self::Own(answer) => Ok(answer),
            Self::OfPeer(AdminAnswer { status: 200, body }) => {
                serde_json::from_slice(&body).map_err(|_| "its response cannot be read".to_owned())
            }
            Self::OfPeer(AdminAnswer { status, body }) => Err(refusal(status, &body)),
        }
    }
}

/// Returns why a peer has not answered. One of an earlier release does not know the path.
fn refusal(status: u16, body: &Bytes) -> String {
    match (status, serde_json::from_slice::<Problem>(body)) {
        (409 | 503, Ok(problem)) => problem.detail,
        (400..500, _) => "its release has no call log".to_owned(),
        _ => format!("it has responded with status {status}"),
    }
}

const WAIT_MAX: Duration = Duration::from_secs(3);
const CONCURRENT_NODES_MAX: usize = 32;
