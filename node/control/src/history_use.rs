//! Lists the live nodes that have applied a given change and all before it, for the admin API. Comparing digests of documents
//! cannot show that while further changes arrive, because each node then passes through other states.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use graticule_gossip_core::{NodeName, RefusedDocuments};
use graticule_node_consensus::history::{Catalogue, ChangeId, ChangeRecord, ChangeState, DocumentKind};
use graticule_node_policy::policy::Policy;
use graticule_node_state::NodeState;
use tokio::time::{sleep, timeout};

use crate::history::HistoryHandle;
use crate::peer_calls::{
    ANSWER_DELAY_MAX, Absent, Access, Audience, CallRefusal, CallRouter, Deadline, Empty, Pace, PeerCall,
    Peers,
};

/// Asks whether a node uses a change. It waits a little for that.
struct UsesChange(ChangeId);

impl PeerCall for UsesChange {
    type Reply = Empty<USED>;
    const PREFIX: &'static str = "/v1/uses/";

    /// Every node may copy the history.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.0.index, self.0.accepted_ms)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (index, accepted_ms) = arguments.split_once('/')?;
        Some(Self(ChangeId { index: index.parse().ok()?, accepted_ms: accepted_ms.parse().ok()? }))
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(CallRefusal::Status(NOT_USED)))
    }
}

pub fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>, history: Option<HistoryHandle>) {
    router.add(shared, async move |shared, call: UsesChange| {
        until_used(shared, history.as_ref(), call.0).await
    });
}

/// Asks all live nodes about a change, by default the latest.
pub fn using_nodes<'a>(
    peers: &'a Peers,
    history: Option<&'a HistoryHandle>,
    index: Option<u64>,
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let Some(change) = change_id(history, index) else { return Vec::new() };
        let ask = |node: NodeName| async move {
            if node == peers.node {
                Ok(until_used(&peers.shared, history, change).await?)
            } else {
                peers.ask(&node, &UsesChange(change), None).await
            }
        };
        let mut answers =
            peers.ask_all(Audience::Fleet(Absent::Omit), Pace::AllAtOnce, Deadline::PerCall, ask).await;
        answers.replies.sort_by_key(|(node, _)| *node == peers.node);
        answers.replies.iter().map(|(node, _)| node.to_string()).collect()
    })
}

fn change_id(history: Option<&HistoryHandle>, index: Option<u64>) -> Option<ChangeId> {
    let history = history?.state();
    let change = match index {
        Some(index) => history.catalogue.change_at(index)?,
        None => history.catalogue.changes().next_back()?,
    };
    Some(ChangeId { index: change.index, accepted_ms: change.accepted_ms })
}

async fn until_used(
    shared: &NodeState,
    history: Option<&HistoryHandle>,
    change: ChangeId,
) -> Result<Empty<USED>, CallRefusal> {
    let polling = async {
        while !is_used_here(shared, history, change) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(ANSWER_DELAY_MAX, polling).await.map(|()| Empty).map_err(|_| CallRefusal::Status(NOT_USED))
}

/// A node reloads all documents together. If it refuses none and serves the result of this change or a later one, it
/// therefore uses everything before it too.
fn is_used_here(shared: &NodeState, history: Option<&HistoryHandle>, change: ChangeId) -> bool {
    let Some(history) = history.map(HistoryHandle::state) else { return false };
    let catalogue = &history.catalogue;
    let snapshot = shared.snapshot();
    let mut later = catalogue.changes().rev().take_while(|later| later.index >= change.index);
    catalogue.change_at(change.index).is_some_and(|known| known.accepted_ms == change.accepted_ms)
        && history.rejected.is_empty()
        && shared.reloads.documents() == RefusedDocuments::default()
        && later.any(|later| is_served(later, catalogue, &snapshot.policy))
}

/// Returns whether the policy shows the effect of a change on its first document, if that is a tenant's.
fn is_served(change: &ChangeRecord, catalogue: &Catalogue, policy: &Policy) -> bool {
    let Some(document) = change.documents.first() else { return false };
    let DocumentKind::Tenant(id) = document.path.kind() else { return false };
    if let Some(served) = policy.tenant_by_id(&id).and_then(|at| policy.tenant(at)) {
        return served.version.0 >= document.version;
    }
    // An erasure removes a tenant that was absent already.
    let was_present = catalogue.previous(&document.path).is_some_and(|previous| previous.contents.is_some());
    document.is_removed && change.state == ChangeState::Active && was_present
}

const USED: u16 = 204;
const NOT_USED: u16 = 404;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
