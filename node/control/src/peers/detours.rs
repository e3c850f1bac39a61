//! Drives the selection of paths: pings peers, and gives the resulting routes to the endpoints.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{MeshAddress, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_link::tunnel::{EchoEvent, PathSummary};
use graticule_node_mesh::detour::{
    Detour, DetourCause, Echo, EchoKind, Forwarder, Neighbour, NodeId, PathSelector, Ping, Routes, Standing,
    WHOLE_BYTES_MIN,
};
use graticule_node_mesh::mesh::Condition;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use super::Mesh;

/// The paths to all peers.
struct Navigator<'m> {
    mesh: &'m Mesh,
    random: SmallRng,
    /// One for each peer that this node probes.
    selectors: BTreeMap<NodeId, (NodeName, PathSelector, Standing)>,
    forwarders: Vec<Forwarder>,
    /// The request tunnels at the last review.
    summaries: Vec<PathSummary>,
    /// The detours that peers have selected, and until when they count. A node that has selected none takes that of its
    /// peer, which it may not probe at all, so that both directions work and have the same round trip.
    followed: BTreeMap<NodeName, (Detour, Moment)>,
    /// The detours in the routes.
    published: BTreeMap<NodeName, Detour>,
    /// The largest payload that the detour to each peer has recently carried, and until when that counts.
    fitting: BTreeMap<NodeName, (u16, Moment)>,
    sizes_tested_at: Moment,
    /// What else the routes were made of.
    sources: Option<Sources>,
}

struct Sources {
    view: Arc<graticule_gossip_core::View>,
    links_version: u64,
    forwarded_bytes_per_second_max: u64,
    cut_off: Vec<NodeName>,
}

impl Mesh {
    /// Selects the path to each peer until the future is dropped.
    pub(super) async fn keep_detours(&self) {
        let Some(mut events) = self.shared.detours.take_events() else { return };
        let mut navigator = Navigator {
            mesh: self,
            random: self.world.random.generator(),
            selectors: BTreeMap::new(),
            forwarders: Vec::new(),
            summaries: Vec::new(),
            followed: BTreeMap::new(),
            published: BTreeMap::new(),
            fitting: BTreeMap::new(),
            sizes_tested_at: Moment::default(),
            sources: None,
        };
        let mut review_at = Moment::default();
        loop {
            let now = self.world.clock.now();
            let is_review = review_at <= now;
            if is_review {
                review_at = now + REVIEW_INTERVAL;
                navigator.review(now);
            }
            navigator.update(
                |_, selector| is_review || selector.poll_timeout(now).is_some_and(|due| due <= now),
                now,
            );
            let due = navigator.selectors.values().filter_map(|(_, selector, _)| selector.poll_timeout(now));
            let wake_at = due.fold(review_at, Moment::min);
            let mut timer = std::pin::pin!(sleep(wake_at.since(now)));
            let links_version = self.links.version();
            loop {
                tokio::select! {
                    biased;
                    () = &mut timer => break,
                    // Many peers can change at once.
                    () = self.tracking.condition_changed() => break review_at = review_at.min(self.world.clock.now() + REVIEW_DELAY),
                    () = self.links.changed(links_version) => break review_at = review_at.min(self.world.clock.now() + REVIEW_DELAY),
                    Some(event) = events.recv() => if navigator.handle(event) { break },
                }
            }
        }
    }
}

impl Navigator<'_> {
    /// Reads the state of all peers, the documents and the members.
    fn review(&mut self, now: Moment) {
        let mesh = self.mesh;
        let snapshot = mesh.shared.snapshot();
        let rules = &snapshot.policy.fleet.detours;
        let here = mesh.identity.own().region;
        let mut earlier = std::mem::take(&mut self.selectors);
        self.forwarders.clear();
        let earlier_summaries = std::mem::replace(&mut self.summaries, mesh.shared.paths.summaries());
        let workers = mesh.shared.detours.workers();
        for (target, condition, mut standing) in mesh.tracking.standings() {
            standing.workers = target.workers.min(workers.into()) as u8;
            standing.has_request_trouble = condition == Condition::Usable
                && has_trouble(&target.node, &earlier_summaries, &self.summaries);
            if rules.may_forward(&target.region) && mesh.links.has_hop_key(&target.node) {
                let is_usable = condition == Condition::Usable;
                let (node, region) = (target.node.clone(), target.region.clone());
                self.forwarders.push(Forwarder { node, region, rtt: standing.rtt, is_usable });
            }
            let id = NodeId::of(&target.node);
            let new = || PathSelector::new(target.node.clone(), [here.clone(), target.region], now);
            let selector = earlier.remove(&id).map_or_else(new, |(_, selector, _)| selector);
            self.selectors.insert(id, (target.node, selector, standing));
        }
        self.followed.retain(|_, (_, until)| now < *until);
        let sources = Sources {
            view: Arc::clone(&mesh.view.borrow()),
            links_version: mesh.links.version(),
            forwarded_bytes_per_second_max: if rules.may_forward(&here) {
                u64::from(rules.mbit_max) * 125_000
            } else {
                0
            },
            cut_off: self.published.keys().filter(|node| self.is_cut_off(node)).cloned().collect(),
        };
        let is_known = self.sources.as_ref().is_some_and(|known| {
            Arc::ptr_eq(&known.view, &sources.view)
                && known.links_version == sources.links_version
                && known.forwarded_bytes_per_second_max == sources.forwarded_bytes_per_second_max
                && known.cut_off == sources.cut_off
        });
        self.sources = Some(sources);
        let fitting_count = self.fitting.len();
        self.fitting.retain(|_, (_, until)| now < *until);
        self.publish(!is_known || self.fitting.len() < fitting_count);
        if now.since(self.sizes_tested_at) >= REVIEW_INTERVAL {
            self.sizes_tested_at = now;
            self.published.iter().for_each(|(node, detour)| self.test_sizes(node, detour));
        }
    }

    /// Sends pings as large as the largest datagrams of QUIC. Until one is answered, large datagrams are split.
    fn test_sizes(&self, node: &NodeName, detour: &Detour) {
        for tested_bytes in TESTED_BYTES {
            let echo =
                Echo { kind: EchoKind::Ping, token: 0, target: NodeId::of(node), in_use: None, tested_bytes };
            self.mesh.shared.detours.ping(0, &echo, Some(NodeId::of(&detour.via)));
        }
    }

    fn record_fit(&mut self, peer: NodeId, via: NodeId, bytes: u16, now: Moment) {
        let routes = self.mesh.shared.detours.routes();
        let Some(neighbour) = routes.neighbour(peer) else { return };
        if neighbour.via == Some(via) && TESTED_BYTES.contains(&bytes) && bytes >= neighbour.whole_bytes_max {
            self.fitting.insert(neighbour.node.clone(), (bytes, now + FIT_VALIDITY));
            if bytes > neighbour.whole_bytes_max {
                self.publish(true);
            }
        }
    }

    /// Updates the selectors that are due, and sends their pings.
    fn update(&mut self, is_due: impl Fn(NodeId, &PathSelector) -> bool, now: Moment) {
        let mut is_changed = false;
        let mut reached = Vec::new();
        for (id, (node, selector, standing)) in &mut self.selectors {
            if !is_due(*id, selector) {
                continue;
            }
            let before = selector.detour().cloned();
            let pings = selector.update(*standing, &self.forwarders, || self.random.next_u64(), now);
            for Ping { via, token, endpoint } in pings {
                let in_use = selector.detour().filter(|detour| Some(&detour.via) == via.as_ref());
                let in_use = in_use.map(|detour| (detour.cause, detour.rtt));
                let tested_bytes = if endpoint == 0 { 0 } else { WHOLE_BYTES_MIN };
                let echo = Echo { kind: EchoKind::Ping, token, target: *id, in_use, tested_bytes };
                self.mesh.shared.detours.ping(endpoint, &echo, via.as_ref().map(NodeId::of));
            }
            is_changed |= selector.detour() != before.as_ref();
            if selector.take_reached_again() {
                reached.push(node.clone());
            }
        }
        if is_changed {
            self.publish(false);
        }
        for node in reached {
            self.mesh.links.reached(node);
        }
    }

    /// Returns whether timeouts may have changed.
    fn handle(&mut self, event: EchoEvent) -> bool {
        let now = self.mesh.world.clock.now();
        match event {
            EchoEvent::Pong { peer, token, at } => {
                let is_urgent = self
                    .selectors
                    .get_mut(&peer)
                    .is_some_and(|(_, selector, _)| selector.handle_pong(token, at));
                if is_urgent {
                    self.update(|id, _| id == peer, now);
                }
                is_urgent
            }
            EchoEvent::Fits { peer, via, bytes } => {
                self.record_fit(peer, via, bytes, now);
                false
            }
            EchoEvent::InUse { peer, via, cause, rtt } => {
                let routes = self.mesh.shared.detours.routes();
                if let Some((peer, via)) = routes.neighbour(peer).zip(routes.neighbour(via))
                    && self.may_follow(&peer.node, &via.node, now)
                {
                    let detour = Detour { via: via.node.clone(), cause, rtt };
                    let before = self.followed.insert(peer.node.clone(), (detour.clone(), now + FOLLOW_TIME));
                    if before.is_none_or(|(before, _)| before != detour) {
                        self.publish(false);
                    }
                }
                false
            }
        }
    }

    /// This node's own documents must permit the forwarder. A claim cannot change the routes many times a second.
    fn may_follow(&self, peer: &NodeName, via: &NodeName, now: Moment) -> bool {
        let rules = &self.mesh.shared.snapshot().policy.fleet.detours;
        let is_steady = self.followed.get(peer).is_none_or(|(detour, until)| {
            detour.via == *via || until.since(now) <= FOLLOW_TIME.saturating_sub(FOLLOWED_CHANGE_INTERVAL_MIN)
        });
        is_steady && self.mesh.links.to(via).is_some_and(|link| rules.may_forward(&link.peer.region))
    }

    /// Replaces the routes if the detours have changed, or `has_new_sources`.
    fn publish(&mut self, has_new_sources: bool) {
        let mesh = self.mesh;
        let followed = self.followed.iter().map(|(node, (detour, _))| (node, detour));
        let selected =
            self.selectors.values().filter_map(|(node, selector, _)| Some((node, selector.detour()?)));
        let detours: BTreeMap<_, _> =
            followed.chain(selected).map(|(node, detour)| (node.clone(), detour.clone())).collect();
        let earlier = std::mem::replace(&mut self.published, detours);
        let via =
            |detours: &BTreeMap<NodeName, Detour>, node| detours.get(node).map(|detour| detour.via.clone());
        let new = self.published.keys().filter(|node| !earlier.contains_key(node));
        let rerouted: Vec<_> = earlier
            .keys()
            .chain(new)
            .filter(|node| via(&earlier, node) != via(&self.published, node))
            .collect();
        self.fitting.retain(|node, _| !rerouted.contains(&node));
        if let Some(sources) = &self.sources
            && (has_new_sources || !rerouted.is_empty())
        {
            mesh.shared.detours.set_routes(self.routes(sources));
        }
        if earlier != self.published {
            mesh.tracking.set_detours(self.published.clone());
        }
        for node in rerouted {
            mesh.shared.paths.change_path(node);
            mesh.shared.paths.resume(node);
            if let Some(Detour { via, cause, rtt }) = self.published.get(node) {
                tracing::warn!(%node, %via, cause = cause.into_str(), rtt_ms = rtt.as_millis() as u64, "tunnels take a detour");
                mesh.tracking.detoured(node, *rtt);
                mesh.links.reached(node.clone());
            } else {
                tracing::info!(%node, "tunnels take the direct path again");
            }
        }
    }

    fn is_cut_off(&self, node: &NodeName) -> bool {
        self.published.get(node).is_some_and(|detour| detour.cause == DetourCause::Broken)
    }

    fn routes(&self, sources: &Sources) -> Routes {
        let mesh = self.mesh;
        let own = mesh.shared.snapshot().here.node.clone();
        let others = sources.view.members.iter().filter(|(node, _)| **node != own);
        let neighbours = others.map(|(node, member)| Neighbour {
            node: node.clone(),
            address: MeshAddress {
                base: mesh.dial_address(&member.announcement),
                ..member.announcement.mesh
            },
            keys: mesh.links.hop_keys(node),
            via: self.published.get(node).map(|detour| NodeId::of(&detour.via)),
            is_cut_off: self.is_cut_off(node),
            whole_bytes_max: self.fitting.get(node).map_or(WHOLE_BYTES_MIN, |(bytes, _)| *bytes),
        });
        Routes::new(&own, neighbours, sources.forwarded_bytes_per_second_max)
    }
}

/// Returns whether the request tunnels to `node` are missing, are stalled, or have lost packets between two summaries.
fn has_trouble(node: &NodeName, earlier: &[PathSummary], current: &[PathSummary]) -> bool {
    let [earlier, current] = [earlier, current].map(|summaries| {
        Some(&summaries[summaries.binary_search_by(|summary| summary.node.cmp(node)).ok()?])
    });
    current.is_none_or(|current| {
        let has_lost = earlier.is_some_and(|earlier| earlier.counts.lost_bytes < current.counts.lost_bytes);
        !current.is_dialled || current.is_stalled || has_lost
    })
}

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the change of a peer all are reviewed.
const REVIEW_DELAY: Duration = Duration::from_millis(5);
/// A peer repeats its claim at least once a second.
const FOLLOW_TIME: Duration = Duration::from_millis(2_500);
const FOLLOWED_CHANGE_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The largest datagrams of QUIC with IPv4 and with IPv6.
const TESTED_BYTES: [u16; 2] = [1_452, 1_432];
const FIT_VALIDITY: Duration = Duration::from_millis(3_500);
