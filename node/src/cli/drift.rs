//! Finds the nodes that use other documents than the history has for them.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::history::History;
use graticule_node_api::{Node, client};
use graticule_node_core::history::DocumentPath;
use tokio::time::{Instant, sleep};

use super::Failure;
use super::client::{Caller, call_as};
use super::published::{Difference, PublishedDocuments};

/// How far the nodes follow the history.
#[derive(Debug)]
pub(super) struct NodeDrift {
    /// The live nodes that use other documents.
    pub(super) behind: Vec<String>,
    /// The nodes that do not respond, and whose documents are therefore unknown.
    pub(super) dead: Vec<String>,
    /// The history at the end.
    pub(super) history: History,
}

/// Waits up to `time` until every live node has used the published documents or later ones, and the histories of the
/// nodes do not conflict. Nodes notice changes one after the other.
pub(super) async fn find(
    admin: Caller<'_>,
    mut published: PublishedDocuments,
    time: Duration,
) -> Result<NodeDrift, Failure> {
    let started_at = Instant::now();
    let mut digests = Digests::default();
    let mut arrived = Vec::new();
    loop {
        let nodes = call_as(admin, &client::nodes()).await?;
        let history = call_as(admin, &client::history()).await?;
        let waiting = nodes
            .iter()
            .filter(|node| node.alive && !arrived.contains(&(node.name.clone(), node.generation)));
        let (using, behind): (Vec<&Node>, Vec<&Node>) =
            waiting.partition(|node| digests.are_used_by(node, &published));
        if behind.is_empty() && history.conflicts.is_empty() || started_at.elapsed() >= time {
            let behind = behind.iter().map(|node| node.name.to_string()).collect();
            let dead =
                nodes.iter().filter(|node| node.state == "dead").map(|node| node.name.to_string()).collect();
            return Ok(NodeDrift { behind, dead, history });
        }
        arrived.extend(using.into_iter().map(|node| (node.name.clone(), node.generation)));
        sleep(POLL_INTERVAL).await;
        if history.changes != published.history.changes {
            published = PublishedDocuments::get(admin).await?;
            digests.by_exceptions.clear();
        }
    }
}

/// Like [`find`], but the nodes must also announce the same history. Digests do not show comments, or which branch of
/// a fork a version belongs to, and a node that has just started or resumed has not heard of all others yet.
pub(super) async fn find_exactly(
    admin: Caller<'_>,
    published: PublishedDocuments,
) -> Result<NodeDrift, Failure> {
    if published.history.index > 0 {
        sleep(ANNOUNCEMENT_TIME).await;
    }
    let started_at = Instant::now();
    while !call_as(admin, &client::history()).await?.differing_nodes.is_empty()
        && started_at.elapsed() < GOSSIP_TIME_MAX
    {
        sleep(POLL_INTERVAL).await;
    }
    let mut drift = find(admin, published, GOSSIP_TIME_MAX.saturating_sub(started_at.elapsed())).await?;
    let differing = drift.history.differing_nodes.iter().filter(|node| !drift.dead.contains(node));
    drift.behind.extend(differing.cloned());
    drift.behind.sort_unstable();
    drift.behind.dedup();
    Ok(drift)
}

/// The digests that nodes should announce.
#[derive(Default)]
struct Digests {
    /// For the latest documents, by the versions that are in force on some nodes only. Most nodes have none.
    by_exceptions: BTreeMap<Vec<(DocumentPath, u64)>, Option<String>>,
    /// Those that were right for each node at any time since the command began.
    by_node: BTreeMap<String, Vec<String>>,
}

impl Digests {
    fn are_used_by(&mut self, node: &Node, published: &PublishedDocuments) -> bool {
        let name = node.name.to_string();
        let version = |path| {
            Some((path, published.partial(path).iter().find(|version| version.nodes.contains(&name))?))
        };
        let exceptions: Vec<_> = published.paths().filter_map(version).collect();
        let key = exceptions.iter().map(|(path, version)| ((*path).clone(), version.version)).collect();
        let digest = self.by_exceptions.entry(key).or_insert_with(|| {
            let differences = exceptions
                .iter()
                .map(|(path, version)| Difference { path: (*path).clone(), text: version.text.clone() });
            Some(published.load_with(&differences.collect::<Vec<_>>()).ok()?.policy.digest.to_string())
        });
        let known = self.by_node.entry(name).or_default();
        known.extend(digest.clone().filter(|digest| !known.contains(digest)));
        known.contains(&node.policy_digest)
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The time within which every connected node announces its history.
const ANNOUNCEMENT_TIME: Duration = Duration::from_millis(2_500);
/// How long it may take until all nodes know which documents the others use.
const GOSSIP_TIME_MAX: Duration = Duration::from_secs(3);
