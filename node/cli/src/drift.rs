//! Finds the nodes that use other documents than the history has for them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_api::history::{History, UseQuery};
use graticule_node_api::{Node, client};
use graticule_node_consensus::history::DocumentPath;
use tokio::time::{Instant, sleep};

use super::Failure;
use super::client::{Caller, call_as};
use super::published::{Difference, PublishedDocuments};

/// The nodes that do not use the published documents, or whose documents are unknown.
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
    published: PublishedDocuments,
    time: Duration,
) -> Result<NodeDrift, Failure> {
    observe(admin, published, time, false).await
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
    observe(admin, published, GOSSIP_TIME_MAX, true).await
}

async fn observe(
    admin: Caller<'_>,
    mut published: PublishedDocuments,
    time: Duration,
    is_exact: bool,
) -> Result<NodeDrift, Failure> {
    let started_at = Instant::now();
    let since = published.history.index;
    let mut digests = Digests::default();
    let mut arrived = Vec::new();
    let mut later = None;
    // While changes keep arriving, what nodes announce is always outdated. They confirm one of these changes instead.
    let mut confirmed = BTreeSet::<String>::new();
    loop {
        let nodes = call_as(admin, &client::nodes()).await?;
        let history = call_as(admin, &client::history()).await?;
        later = later_change(&history, since, later);
        if let Some(change) = later {
            let call = client::history_use(&UseQuery { change: Some(change.to_string()) });
            // If this call fails, the digests still decide.
            confirmed.extend(call_as(admin, &call).await.unwrap_or_default());
        }
        let waiting = nodes
            .iter()
            .filter(|node| node.alive && !confirmed.contains(&node.name.to_string()))
            .filter(|node| !arrived.contains(&(node.name.clone(), node.generation)));
        let (using, behind): (Vec<&Node>, Vec<&Node>) =
            waiting.partition(|node| digests.are_used_by(node, &published));
        let dead: Vec<_> =
            nodes.iter().filter(|node| node.state == "dead").map(|node| node.name.to_string()).collect();
        let mut behind: BTreeSet<_> = behind.iter().map(|node| node.name.to_string()).collect();
        if is_exact {
            let differing = history.differing_nodes.iter().cloned();
            // The last announcement of a node counts for some seconds after it has died or left.
            let is_gone = |name: &String| nodes.iter().any(|node| !node.alive && node.name.as_str() == name);
            behind.extend(differing.filter(|node| !is_gone(node) && !confirmed.contains(node)));
        }
        let time = if later.is_some() { time.max(CONFIRMATION_TIME_MAX) } else { time };
        if behind.is_empty() && history.conflicts.is_empty() || started_at.elapsed() >= time {
            return Ok(NodeDrift { behind: behind.into_iter().collect(), dead, history });
        }
        arrived.extend(using.into_iter().map(|node| (node.name.clone(), node.generation)));
        sleep(POLL_INTERVAL).await;
        if history.changes != published.history.changes {
            published = PublishedDocuments::get(admin).await?;
            digests.by_exceptions.clear();
        }
    }
}

/// Returns a change after the entry `since`. It stays the `chosen` one while that is remembered, so that slow nodes can
/// reach it.
fn later_change(history: &History, since: u64, chosen: Option<u64>) -> Option<u64> {
    let known = || history.changes.iter().map(|change| change.index);
    known().find(|index| Some(*index) == chosen).or_else(|| known().find(|index| *index > since))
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
/// How long nodes may take to use a change that has arrived in the meantime.
const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(10);
