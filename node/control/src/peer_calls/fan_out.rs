//! Asks many nodes, and says whose reply is missing and why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use graticule_gossip_core::{Announcement, NodeName, RegionName, View};
use graticule_node_api::UnconfirmedNode;
use graticule_node_policy::policy::{Policy, Tenant};
use tokio::time::{Instant, timeout};

use super::{CallError, Peers};

/// The nodes that are asked. It includes this node if that fits the description.
#[derive(Debug)]
pub enum Audience {
    /// Every node that may be serving clients, for a change that each has to confirm. It follows gossip: a node that
    /// returns meanwhile is asked too, and one that is dead or dies is named without being waited for.
    Confirming,
    /// The nodes that are known when the call begins.
    Fleet(Absent),
    /// Those of them that are in these regions.
    Regions(BTreeSet<RegionName>, Absent),
    /// Exactly these nodes, whatever gossip says about them.
    Nodes(Vec<NodeName>),
}

/// What happens with the nodes that gossip does not consider alive. A dead node that is revoked never counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absent {
    Omit,
    /// Dead nodes are missing.
    NameDead,
    /// So are those that have left in order, because they still have data.
    NameDeadAndLeft,
    /// Dead nodes are called, because they may only be cut off from gossip.
    CallDead,
}

/// How many nodes are asked at a time.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    /// For small calls that are urgent, or whose handlers wait.
    AllAtOnce,
    /// 32 nodes.
    Limited,
}

/// When a node counts as [late](CallError::Late).
#[derive(Debug, Clone, Copy)]
pub enum Deadline {
    /// This long after the first node was asked.
    Total(Duration),
    /// This long after it was asked itself.
    PerNode(Duration),
    /// Never, so that every node gets its turn. The mesh still limits each call.
    PerCall,
}

/// Which reply [`first_reply`] returns.
#[derive(Debug, Clone, Copy)]
pub enum Preference {
    InOrder,
    Fastest,
}

/// What the nodes of an audience have said, ordered by name.
#[derive(Debug)]
pub struct Answers<T> {
    pub replies: Vec<(NodeName, T)>,
    pub missing: Vec<(NodeName, CallError)>,
}

impl Peers {
    /// Runs `ask` for each node of an audience. It usually [asks](Self::ask) a peer, and answers for this node itself.
    pub async fn ask_all<T, F>(
        &self,
        audience: Audience,
        pace: Pace,
        deadline: Deadline,
        ask: impl Fn(NodeName) -> F,
    ) -> Answers<T>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let follows_gossip = matches!(audience, Audience::Confirming);
        if follows_gossip {
            // A node that has just started may not know all others yet.
            let mut joining = self.shared.readiness.joining.subscribe();
            let joined = async { drop(joining.wait_for(|is_joining| !is_joining).await) };
            let _ = timeout(JOIN_WAIT_MAX, joined).await;
        }
        let began_at = Instant::now();
        let (mut nodes, absent) = self.select(audience);
        let mut results: BTreeMap<_, _> =
            absent.into_iter().map(|(node, error)| (node, Err(error))).collect();
        while !nodes.is_empty() {
            let mut round = Vec::new();
            for node in std::mem::take(&mut nodes) {
                let asking = Box::pin(ask(node.clone()));
                round.push(async move {
                    let result = tokio::select! {
                        biased;
                        () = self.until_gone(&node), if follows_gossip => Err(CallError::Dead),
                        result = deadline.limit(&node, began_at, asking) => result,
                    };
                    (node, result)
                });
            }
            let concurrency = match pace {
                Pace::AllAtOnce => round.len(),
                Pace::Limited => CONCURRENT_NODES_MAX,
            };
            results.extend(stream::iter(round).buffer_unordered(concurrency).collect::<Vec<_>>().await);
            if follows_gossip {
                // A node that has left meanwhile is not missing. One that has returned is asked, or it would be
                // neither among the answers nor among the departed.
                let known = self.known_nodes();
                nodes.extend(known.keys().filter(|node| !results.contains_key(*node)).cloned());
                if nodes.is_empty() {
                    results.retain(|node, result| {
                        known.contains_key(node) || !matches!(result, Err(CallError::Dead))
                    });
                }
            }
        }
        results.into_iter().collect()
    }

    /// Returns the nodes to ask, and those that are missing without being asked.
    fn select(&self, audience: Audience) -> (Vec<NodeName>, Vec<(NodeName, CallError)>) {
        let (regions, absent) = match audience {
            Audience::Confirming => return (self.known_nodes().into_keys().collect(), Vec::new()),
            Audience::Nodes(nodes) => return (nodes, Vec::new()),
            Audience::Fleet(absent) => (None, absent),
            Audience::Regions(regions, absent) => (Some(regions), absent),
        };
        let includes = |region: &RegionName| regions.as_ref().is_none_or(|regions| regions.contains(region));
        let name = |peer: &Announcement| {
            (peer.node != self.node && includes(&peer.region)).then(|| peer.node.clone())
        };
        let mut nodes = Vec::from_iter(includes(&self.region).then(|| self.node.clone()));
        nodes.extend(self.view.borrow().live().filter_map(name));
        let dead = self.dead_members().into_iter().filter_map(|member| name(&member.announcement));
        let mut missing = Vec::new();
        match absent {
            Absent::Omit => {}
            Absent::CallDead => nodes.extend(dead),
            Absent::NameDead | Absent::NameDeadAndLeft => {
                missing.extend(dead.map(|node| (node, CallError::Dead)));
            }
        }
        if absent == Absent::NameDeadAndLeft {
            missing.extend(self.departed().iter().filter_map(name).map(|node| (node, CallError::Left)));
        }
        (nodes, missing)
    }

    async fn until_gone(&self, node: &NodeName) {
        let mut view = self.view.clone();
        let is_gone =
            |view: &View| *node != self.node && view.member(node).is_none_or(|member| !member.alive);
        let is_stopping = view.wait_for(|view| is_gone(view)).await.is_err();
        if is_stopping {
            std::future::pending::<()>().await;
        }
    }
}

/// Asks a few candidates at a time, until one of them has what the caller looks for.
pub async fn first_reply<N, T, F>(
    candidates: Vec<N>,
    preference: Preference,
    ask: impl Fn(N) -> F,
) -> Option<T>
where
    F: Future<Output = Option<T>>,
{
    let asking = stream::iter(candidates).map(ask);
    let replies = match preference {
        Preference::InOrder => asking.buffered(CONCURRENT_CANDIDATES_MAX).left_stream(),
        Preference::Fastest => asking.buffer_unordered(CONCURRENT_CANDIDATES_MAX).right_stream(),
    };
    replies.filter_map(std::future::ready).next().await
}

impl Audience {
    /// The nodes of the regions that any rule of a tenant permits.
    pub fn regions_of(policy: &Policy, tenant: &Tenant, absent: Absent) -> Self {
        let regions = tenant.permitted_regions().iter().filter_map(|index| policy.fleet.region(index));
        Self::Regions(regions.map(|region| region.name.clone()).collect(), absent)
    }
}

impl Deadline {
    async fn limit<T>(
        self,
        node: &NodeName,
        began_at: Instant,
        asking: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let (time, rest) = match self {
            Self::Total(time) => (time, time.saturating_sub(began_at.elapsed())),
            Self::PerNode(time) => (time, time),
            Self::PerCall => return asking.await,
        };
        timeout(rest, asking).await.unwrap_or_else(|_| {
            tracing::debug!(%node, ?time, "node has not replied in time");
            Err(CallError::Late(time))
        })
    }
}

impl<T> Answers<T> {
    /// Reads each reply further. A node whose reply fails is missing.
    pub fn and_then<U>(self, read: impl Fn(T) -> Result<U, CallError>) -> Answers<U> {
        let replies = self.replies.into_iter().map(|(node, reply)| (node, read(reply)));
        let missing = self.missing.into_iter().map(|(node, error)| (node, Err(error)));
        let mut answers: Answers<U> = replies.chain(missing).collect();
        answers.missing.sort_by(|one, other| one.0.cmp(&other.0));
        answers
    }

    pub fn missing_nodes(&self) -> Vec<NodeName> {
        self.missing.iter().map(|(node, _)| node.clone()).collect()
    }

    /// Returns the missing nodes that are alive, and have not replied in time.
    pub fn late(&self) -> Vec<NodeName> {
        let late = self.missing.iter().filter(|(_, error)| matches!(error, CallError::Late(_)));
        late.map(|(node, _)| node.clone()).collect()
    }

    /// Returns the missing nodes as the admin API names them.
    pub fn unconfirmed(&self) -> Vec<UnconfirmedNode> {
        let describe = |(node, error): &(NodeName, CallError)| match error {
            CallError::Left => UnconfirmedNode::left(node.clone()),
            _ => UnconfirmedNode { node: node.clone(), error: error.to_string() },
        };
        self.missing.iter().map(describe).collect()
    }
}

impl<T> FromIterator<(NodeName, Result<T, CallError>)> for Answers<T> {
    fn from_iter<I: IntoIterator<Item = (NodeName, Result<T, CallError>)>>(results: I) -> Self {
        let mut answers = Self { replies: Vec::new(), missing: Vec::new() };
        for (node, result) in results {
            match result {
                Ok(reply) => answers.replies.push((node, reply)),
                Err(error) => answers.missing.push((node, error)),
            }
        }
        answers
    }
}

/// How long a change waits for confirmations: long enough for gossip to notice that a node has died.
pub const CONFIRMATION_TIME_MAX: Duration = Duration::from_secs(20);
const JOIN_WAIT_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_NODES_MAX: usize = 32;
const CONCURRENT_CANDIDATES_MAX: usize = 4;
