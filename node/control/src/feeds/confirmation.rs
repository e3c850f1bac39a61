//! Finds the nodes that lack the list of a feed, so that a change which relies on it is not in force there.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use graticule_gossip_core::NodeName;
use graticule_node_api::UnconfirmedNode;
use graticule_node_policy::policy::FeedName;
use graticule_node_state::NodeState;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::peer_calls::{
    ANSWER_DELAY_MAX, Absent, Access, Audience, CONFIRMATION_TIME_MAX, CallError, CallRouter, Deadline, Pace,
    PeerCall, Peers,
};

/// Asks whether a node has the list of a feed, as its documents declare it. It waits a little for that.
struct HasFeed(FeedName);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ListState {
    InForce,
    Downloading,
    Failed,
}

impl PeerCall for HasFeed {
    type Reply = ListState;
    const PREFIX: &'static str = "/peer/has-feed/";

    /// Every node may copy the list.
    fn access(&self) -> Access {
        Access::Member
    }

    crate::one_argument!();
}

pub(super) fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>) {
    router.add(shared, async move |shared, call: HasFeed| Ok(state_here(shared, &call.0).await));
}

/// Waits for the downloads of `feeds`, and returns the live nodes that still lack a list. Nodes that have not confirmed
/// the documents are not asked.
pub fn nodes_without<'a>(
    peers: &'a Peers,
    feeds: &'a BTreeSet<FeedName>,
    unconfirmed: &'a [UnconfirmedNode],
) -> BoxFuture<'a, Vec<UnconfirmedNode>> {
    Box::pin(async move {
        let deadline = Instant::now() + CONFIRMATION_TIME_MAX;
        let ask = |node: NodeName| async move {
            if unconfirmed.iter().all(|other| other.node != node) {
                for feed in feeds {
                    until_in_force(peers, &node, feed, deadline).await?;
                }
            }
            Ok(())
        };
        peers
            .ask_all(Audience::Fleet(Absent::Omit), Pace::AllAtOnce, Deadline::PerCall, ask)
            .await
            .unconfirmed()
    })
}

async fn until_in_force(
    peers: &Peers,
    node: &NodeName,
    feed: &FeedName,
    deadline: Instant,
) -> Result<(), CallError> {
    let cause = loop {
        let reply = if *node == peers.node {
            Ok(state_here(&peers.shared, feed).await)
        } else {
            peers.ask(node, &HasFeed(feed.clone()), None).await
        };
        match reply {
            Ok(ListState::InForce) => return Ok(()),
            Ok(ListState::Downloading) if Instant::now() < deadline => {}
            Ok(ListState::Downloading) => break "is still downloading",
            Ok(ListState::Failed) => break "cannot download",
            // Nodes of 0.5.0 do not know the call, and must not fail every change during an upgrade.
            Err(error) if error.status() == Some(400) => return Ok(()),
            Err(error) => return Err(error),
        }
    };
    Err(CallError::Unable(format!("it {cause} the feed `{feed}`; see `graticule status`")))
}

/// Also waits after a failed download, because a peer may have a copy.
async fn state_here(shared: &NodeState, name: &FeedName) -> ListState {
    let is_in_force = |_: &u64| {
        let snapshot = shared.snapshot();
        snapshot.policy.fleet.feeds.iter().all(|feed| feed.name != *name || snapshot.feeds.is_current(feed))
    };
    if timeout(ANSWER_DELAY_MAX, shared.published().wait_for(is_in_force)).await.is_ok() {
        return ListState::InForce;
    }
    let has_failed = shared.feeds.load().get(name).is_some_and(|status| status.error.is_some());
    if has_failed { ListState::Failed } else { ListState::Downloading }
}
