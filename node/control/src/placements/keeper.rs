//! Follows the placements of the history and of other nodes. On the leader, records what is new, and ends expired holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_consensus::history::{Entry, PlacementStep, Request, SubmitError};
use graticule_node_routing::placement::PlacementOrder;
use graticule_node_runtime::task::Task;
use graticule_node_runtime::world::World;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep, timeout};

use super::{ENTRY_STEPS_MAX, PlacementStore};
use crate::history::HistoryHandle;
use crate::peer_calls::{Audience, Deadline, Pace};
use crate::service::supervise;

/// Has the voters take all steps or none, and returns the index of the entry. It is rejected if another has come first.
pub async fn record(history: &HistoryHandle, steps: Vec<PlacementStep>) -> Result<u64, SubmitError> {
    Box::pin(history.request(Request::Submit(Entry::Placements(steps)))).await.into_index()
}

impl PlacementStore {
    /// Starts the service, which does nothing until a tenant has a primary. Returns `None` without a history.
    pub fn start(self: &Arc<Self>, world: World) -> Option<Task> {
        let history = self.history.clone()?;
        Some(supervise("placements", Arc::clone(self), async move |store| {
            let started = Instant::now();
            let shared = &store.peers.shared;
            let mut published = shared.published();
            // These cannot fail, because `shared` holds the senders.
            while !shared.snapshot().policy.has_primaries {
                let _ = published.changed().await;
            }
            let _ = shared.readiness.outdated.subscribe().wait_for(|is_outdated| !is_outdated).await;
            tokio::join!(
                Box::pin(store.follow_history(&history)),
                Box::pin(store.follow_peers(&history, &world, started)),
                Box::pin(store.lead(&history)),
                Box::pin(store.keep_lease(&*world.clock)),
            );
        }))
    }

    async fn follow_history(&self, history: &HistoryHandle) {
        loop {
            let began = Instant::now();
            let reconciled = self.reconcile(history).await;
            // With many tenants, a stream of entries would otherwise keep a thread busy.
            sleep((began.elapsed() * PAUSE_FACTOR).min(COPY_INTERVAL)).await;
            match reconciled.map(|backlog| backlog.index) {
                Ok(index) => history.until(|known| known.catalogue.index() != index).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot apply the placements of the history");
                    sleep(COPY_INTERVAL).await;
                }
            }
        }
    }

    async fn follow_peers(&self, history: &HistoryHandle, world: &World, started: Instant) {
        let peers = &self.peers;
        let mut has_reached_another = false;
        loop {
            // A node can join before the regions that it reaches answer its calls.
            has_reached_another |= peers
                .tunnels
                .borrow()
                .iter()
                .any(|tunnel| tunnel.reason.is_none() && tunnel.region != peers.region);
            if self.catch_up(history, has_reached_another && started.elapsed() < COPY_TIME_MAX).await {
                break;
            }
            sleep(START_INTERVAL).await;
        }
        loop {
            sleep(COPY_INTERVAL).await;
            let peer = self.live_peers().into_iter().choose(&mut world.random.generator());
            if let Some(peer) = peer
                && let Ok(Err(error)) = timeout(COPY_TIME_MAX, self.copy_from(&peer)).await
            {
                tracing::debug!(%peer, %error, "cannot copy placements");
            }
        }
    }

    /// Lets writes pass once the node has the orders of the leader and of another region, or has given up waiting for them.
    /// Others may lack a new hold, and its own region may have been down during a failover. Returns whether they pass.
    async fn catch_up(&self, history: &HistoryHandle, expects_answer: bool) -> bool {
        let peers = &self.peers;
        let has_joined = !*peers.shared.readiness.joining.borrow();
        let copied = self.copy_from_all(START_ROUND_MAX).await;
        let is_informed = copied.iter().any(|node| {
            peers.view.borrow().member(node).is_some_and(|member| member.announcement.region != peers.region)
        });
        let leader = history.state().status.leader.clone();
        let is_current = leader.is_some_and(|leader| leader == peers.node || copied.contains(&leader));
        let may_write = if is_informed { is_current || has_joined } else { has_joined && !expects_answer };
        may_write
            && self.reconcile(history).await.is_ok()
            && self.update(|placements| placements.with_outdated(false)).await.is_ok()
    }

    /// Copies the orders of the live nodes, and returns those from which it has all within `time`.
    pub async fn copy_from_all(&self, time: Duration) -> Vec<NodeName> {
        self.copy_from_nodes(self.live_peers(), time).await
    }

    pub(super) async fn copy_from_nodes(&self, nodes: Vec<NodeName>, time: Duration) -> Vec<NodeName> {
        let ask = |node: NodeName| async move { self.copy_from(&node).await };
        let asking = self.peers.ask_all(Audience::Nodes(nodes), Pace::Limited, Deadline::Total(time), ask);
        asking.await.replies.into_iter().map(|(node, ())| node).collect()
    }

    /// Returns the live nodes that need not be dialled.
    fn live_peers(&self) -> Vec<NodeName> {
        let view = Arc::clone(&self.peers.view.borrow());
        let tunnels = Arc::clone(&self.peers.tunnels.borrow());
        let nodes = tunnels.iter().map(|tunnel| tunnel.node.clone());
        nodes.filter(|node| view.member(node).is_some_and(|member| member.alive)).collect()
    }

    /// Every node times the holds from when it first sees them, so that a new leader neither compares clocks nor begins anew.
    async fn lead(&self, history: &HistoryHandle) {
        let mut seen = BTreeMap::<Arc<PlacementOrder>, Instant>::new();
        loop {
            sleep(LEAD_INTERVAL).await;
            let Ok(backlog) = self.reconcile(history).await else { continue };
            let now = Instant::now();
            let holds = backlog.holds.iter().take(TIMED_HOLDS_MAX);
            seen = holds.map(|hold| (Arc::clone(hold), seen.get(hold).copied().unwrap_or(now))).collect();
            self.hold_starts.send_modify(|starts| starts.observe(seen.keys().map(|hold| &hold.tenant), now));
            if history.state().status.leader.as_ref() != Some(&self.peers.node) {
                continue;
            }
            let expired = seen.iter().filter_map(|(hold, since)| {
                let (max_s, next) = hold.expiry()?;
                let has_expired = now.duration_since(*since).as_secs() >= u64::from(max_s);
                has_expired.then(|| PlacementStep { previous: PlacementOrder::clone(hold), next })
            });
            let new = backlog.unrecorded.iter().map(|order| &**order).chain(&backlog.initial);
            let new = new.map(|order| PlacementStep { previous: order.clone(), next: order.clone() });
            let entries: [Vec<_>; 2] =
                [expired.take(ENTRY_STEPS_MAX).collect(), new.take(ENTRY_STEPS_MAX).collect()];
            for steps in entries.into_iter().filter(|steps| !steps.is_empty()) {
                if let Err(error) = record(history, steps).await {
                    tracing::debug!(%error, "cannot record placements");
                }
            }
        }
    }
}

const START_INTERVAL: Duration = Duration::from_millis(50);
/// How long a stalled peer can delay the writes of a starting node.
const START_ROUND_MAX: Duration = Duration::from_secs(5);
const LEAD_INTERVAL: Duration = Duration::from_millis(500);
const COPY_INTERVAL: Duration = Duration::from_secs(1);
const COPY_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause after a comparison with the history, relative to the time that it took.
const PAUSE_FACTOR: u32 = 4;
/// The time of further holds begins when some of these have ended.
const TIMED_HOLDS_MAX: usize = 4_096;
