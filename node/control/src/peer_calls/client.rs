//! Sends a call to another node, and knows which nodes are absent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{Announcement, Member, MemberState, NodeName, RegionName, View};
use graticule_node_api::UnconfirmedNode;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_mesh::mesh::TunnelStatus;
use graticule_node_state::NodeState;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;

use super::{CallError, PeerCall, Reply, TransportError, encode_call};
use crate::members::MemberStore;

/// The other nodes, as this one knows and calls them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Peers {
    /// The name of this node.
    pub node: NodeName,
    /// The region in this node's certificate.
    pub region: RegionName,
    /// The members of the mesh, including lost ones.
    pub view: watch::Receiver<Arc<View>>,
    /// The peers that control tunnels are kept to.
    pub tunnels: watch::Receiver<Arc<Vec<TunnelStatus>>>,
    pub shared: Arc<NodeState>,
    members: Arc<MemberStore>,
    queue: mpsc::Sender<RemoteCall>,
}

/// An encoded call on its way to the mesh. Only [`Peers`] creates one.
#[derive(Debug)]
pub struct RemoteCall {
    /// The node that the call is for.
    pub node: NodeName,
    pub call: AdminCall,
    /// Whether another node of its region may forward the call, if there is no tunnel to it.
    pub(crate) may_pass_on: bool,
    pub answer: oneshot::Sender<Result<AdminAnswer, TransportError>>,
}

impl Peers {
    /// Also returns the calls, which the mesh has to send.
    pub fn new(
        shared: Arc<NodeState>,
        region: RegionName,
        members: Arc<MemberStore>,
        view: watch::Receiver<Arc<View>>,
        tunnels: watch::Receiver<Arc<Vec<TunnelStatus>>>,
    ) -> (Self, mpsc::Receiver<RemoteCall>) {
        let (queue, calls) = mpsc::channel(QUEUED_CALLS_MAX);
        let node = shared.snapshot().here.node.clone();
        (Self { node, region, view, tunnels, shared, members, queue }, calls)
    }

    /// Calls another node, and logs a failure. `token` is that of the client for which this node asks.
    pub async fn ask<C: PeerCall>(
        &self,
        node: &NodeName,
        call: &C,
        token: Option<&str>,
    ) -> Result<C::Reply, CallError> {
        let answer = self.send(node, encode_call(call, token)).await;
        let reply = answer.map_err(CallError::from).and_then(C::Reply::from_answer);
        reply.inspect_err(|error| log_failure(node, C::PREFIX, error))
    }

    /// Repeats a call without a token until `accept` has a result.
    pub async fn ask_until<C: PeerCall, T>(
        &self,
        node: &NodeName,
        call: &C,
        accept: impl Fn(Result<C::Reply, CallError>) -> Option<T>,
    ) -> T {
        loop {
            let reply = self.ask(node, call, None).await;
            if let Some(accepted) = accept(reply) {
                return accepted;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn send(&self, node: &NodeName, call: AdminCall) -> Result<AdminAnswer, TransportError> {
        let (answer, answered) = oneshot::channel();
        // Waits for room, because many callers can ask all nodes at once. A closed queue drops the call.
        drop(self.queue.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await);
        answered.await.map_err(|_| TransportError::Dropped(node.clone()))?
    }

    /// Forwards the call of a peer. It does not wait for room, because the peer can try another node.
    pub(super) async fn forward(
        &self,
        node: &NodeName,
        call: AdminCall,
    ) -> Result<AdminAnswer, TransportError> {
        let (answer, answered) = oneshot::channel();
        let call = RemoteCall { node: node.clone(), call, may_pass_on: false, answer };
        self.queue.try_send(call).map_err(|_| TransportError::QueueFull)?;
        answered.await.map_err(|_| TransportError::Dropped(node.clone()))?
    }

    /// Returns all known nodes, none of which can confirm a change before its rollout has ended.
    pub fn during_rollout(&self) -> Vec<UnconfirmedNode> {
        let nodes = self.known_nodes().into_iter();
        let error = |is_alive| {
            if is_alive { "the rollout has not ended".to_owned() } else { CallError::Dead.to_string() }
        };
        nodes.map(|(node, is_alive)| UnconfirmedNode { node, error: error(is_alive) }).collect()
    }

    /// Returns the nodes that do not respond, and have neither left in order nor been revoked.
    pub fn dead_members(&self) -> Vec<Member> {
        let snapshot = self.shared.snapshot();
        let view = Arc::clone(&self.view.borrow());
        let may_be_running = |member: &&Member| {
            let node = &member.announcement.node;
            member.state() == MemberState::Dead
                && *node != self.node
                && !snapshot.policy.fleet.revoked.contains(node)
        };
        view.members.values().filter(may_be_running).cloned().collect()
    }

    /// Like [`Self::dead_members`], with the reason.
    pub fn dead_nodes(&self) -> Vec<UnconfirmedNode> {
        let nodes = self.dead_members().into_iter().map(|member| member.announcement.node);
        nodes.map(|node| UnconfirmedNode { node, error: CallError::Dead.to_string() }).collect()
    }

    /// Returns the nodes that have left in order, and are neither back nor forgotten. Nobody can tell whether one has ended
    /// for good, or has started again where it reaches no other node.
    ///
    /// Except with [`Self::ask_all`], list absent nodes before asking the others: one may return meanwhile.
    pub fn departed(&self) -> Vec<Announcement> {
        let snapshot = self.shared.snapshot();
        let view = Arc::clone(&self.view.borrow());
        let may_return = |left: &Announcement| {
            left.node != self.node
                && view.member(&left.node).is_none_or(|member| member.state() == MemberState::Left)
                && snapshot.policy.fleet.region_by_name(&left.region).is_some()
        };
        self.members.roster().departed().filter(may_return).collect()
    }

    /// Returns the names of the [`Self::departed`] nodes.
    pub fn left_nodes(&self) -> Vec<NodeName> {
        self.departed().into_iter().map(|left| left.node).collect()
    }

    /// Returns the nodes that may be serving clients, and whether each is alive.
    pub(super) fn known_nodes(&self) -> BTreeMap<NodeName, bool> {
        let view = Arc::clone(&self.view.borrow());
        let dead = self.dead_members().into_iter().map(|member| (member.announcement.node, false));
        let live = view.live().map(|live| &live.node).chain([&self.node]);
        dead.chain(live.map(|node| (node.clone(), true))).collect()
    }
}

/// Logs neither arguments nor the peer's words, which can have a tenant's data.
fn log_failure(node: &NodeName, call: &'static str, error: &CallError) {
    match error {
        CallError::Unreachable(error) => tracing::debug!(%node, call, %error, "cannot call a peer"),
        CallError::Refused(_) => tracing::debug!(%node, call, status = error.status(), "peer refused a call"),
        _ => tracing::debug!(%node, call, "peer sent a malformed reply"),
    }
}

/// Some calls go to all members at once.
const QUEUED_CALLS_MAX: usize = 4 * graticule_gossip_core::NODES_MAX;
const RETRY_PAUSE: Duration = Duration::from_millis(50);
