//! Drives the selection of paths: pings peers, takes their greetings, and gives the resulting routes to the endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{MeshAddress, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_link::tunnel::{EchoEvent, PathSummary};
use graticule_node_mesh::detour::{
    Detour, DetourCause, Echo, EchoKind, Forwarder, Greeting, Neighbour, NodeId, PathSelector, Ping, Routes,
    Standing, WHOLE_BYTES_MIN,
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
    /// The latest greeting of each peer and pair of endpoints since the last review.
    greetings: BTreeMap<(NodeId, u8, u8), Greeting>,
    review_at: Moment,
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
            greetings: BTreeMap::new(),
            review_at: Moment::default(),
            sources: None,
        };
        let mut view = self.view.clone();
        loop {
            let now = self.world.clock.now();
            let is_review = navigator.review_at <= now;
            if is_review {
                navigator.review(now);
            }
            navigator.update(
                |_, selector| is_review || selector.poll_timeout(now).is_some_and(|due| due <= now),
                now,
            );
            let due = navigator.selectors.values().filter_map(|(_, selector, _)| selector.poll_timeout(now));
            let wake_at = due.fold(navigator.review_at, Moment::min);
            let mut timer = std::pin::pin!(sleep(wake_at.since(now)));
            let links_version = self.links.version();
            loop {
                tokio::select! {
                    biased;
                    () = &mut timer => break,
                    () = self.tracking.condition_changed() => break navigator.review_soon(),
                    () = self.links.changed(links_version) => break navigator.review_soon(),
                    Ok(()) = view.changed() => break navigator.review_soon(),
                    Some(event) = events.recv() => if navigator.handle(event) { break },
                }
            }
        }
    }
}

impl Navigator<'_> {
    /// Many peers can change at once, so this waits a little.
    fn review_soon(&mut self) {
        self.review_at = self.review_at.min(self.mesh.world.clock.now() + REVIEW_DELAY);
    }

    /// Reads the state of all peers, the documents and the members.
    fn review(&mut self, now: Moment) {
        let mesh = self.mesh;
        self.review_at = now + REVIEW_INTERVAL;
        let (is_readdressed, moved) = self.review_dial_only_peers(now);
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
            standing.lacks_direct_path = self.lacks_direct_path(&target.node);
            let can_forward =
                mesh.links.has_hop_key(&target.node) && !mesh.dial_only.borrow().contains(&target.node);
            if rules.may_forward(&target.region) && can_forward {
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
        self.publish(!is_known || is_readdressed || self.fitting.len() < fitting_count);
        if is_readdressed {
            mesh.tracking.set_dial_only(self.dial_only_addresses());
            mesh.readdressed.notify_one();
        }
        for node in moved {
            mesh.shared.paths.resume(&node);
            mesh.links.reached(node);
        }
        if now.since(self.sizes_tested_at) >= REVIEW_INTERVAL {
            self.sizes_tested_at = now;
            self.published.iter().for_each(|(node, detour)| self.test_sizes(node, detour));
        }
    }

    /// Applies greetings and announcements. Returns whether anything has changed, and the peers with new mappings.
    fn review_dial_only_peers(&mut self, now: Moment) -> (bool, BTreeSet<NodeName>) {
        let mesh = self.mesh;
        let snapshot = mesh.shared.snapshot();
        let is_direct = |node: &NodeName| {
            let mut peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
            !self.published.contains_key(node)
                && peers.any(|peer| peer.node == *node && peer.condition != Condition::Unreachable)
        };
        let routes = mesh.shared.detours.routes();
        let mut peers = mesh.dial_only.borrow_mut();
        let mut moved = BTreeSet::new();
        for greeting in std::mem::take(&mut self.greetings).into_values() {
            let Some(Neighbour { node, .. }) = routes.neighbour(greeting.peer) else { continue };
            if peers.handle_greeting(node, greeting, is_direct, now) && moved.insert(node.clone()) {
                tracing::info!(%node, address = %greeting.mapping.address, "a dial-only peer has a new mapping");
            }
        }
        let is_changed = peers.review(&mesh.view(), &snapshot.here.node, is_direct, now);
        (is_changed || !moved.is_empty(), moved)
    }

    /// Returns the mapping of the control port of each dial-only peer, or else its announced address.
    fn dial_only_addresses(&self) -> BTreeMap<NodeName, SocketAddr> {
        let (view, peers) = (self.mesh.view(), self.mesh.dial_only.borrow());
        let members = view.members.iter().filter(|(node, _)| peers.contains(node));
        members
            .map(|(node, member)| {
                let mapping = peers.mappings(node).into_iter().find(|mapping| mapping.own_endpoint == 0);
                let address = mapping.map_or(member.announcement.mesh.base, |mapping| mapping.address);
                (node.clone(), SocketAddr::new(address.ip().to_canonical(), address.port()))
            })
            .collect()
    }

    /// Keeps a greeting for the next review. Returns whether it brings that forward, because it has a new mapping.
    fn queue_greeting(&mut self, greeting: Greeting) -> bool {
        let Greeting { peer, sent_micros, mapping } = greeting;
        let queued =
            self.greetings.entry((peer, mapping.own_endpoint, mapping.peer_endpoint)).or_insert(greeting);
        if queued.sent_micros < sent_micros {
            *queued = greeting;
        }
        let routes = self.mesh.shared.detours.routes();
        let is_new = routes.neighbour(peer).is_some_and(|known| !known.mappings.contains(&mapping));
        if is_new {
            self.review_soon();
        }
        is_new
    }

    fn lacks_direct_path(&self, node: &NodeName) -> bool {
        self.mesh.is_dial_only() && self.mesh.dial_only.borrow().lacks_direct_path(node)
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
            EchoEvent::Greeting(greeting) => self.queue_greeting(greeting),
            EchoEvent::Knock { token } => {
                self.mesh.handle_knock(token);
                false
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
        let explained = |(node, detour): (&NodeName, &Detour)| {
            let cause = if self.lacks_direct_path(node) { DetourCause::DialOnly } else { detour.cause };
            (node.clone(), Detour { cause, ..detour.clone() })
        };
        let detours: BTreeMap<_, _> = followed.chain(selected).map(explained).collect();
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
                let rtt_ms = rtt.as_millis() as u64;
                if *cause == DetourCause::DialOnly {
                    tracing::info!(%node, %via, rtt_ms, "reaching another dial-only node through a third one");
                } else {
                    tracing::warn!(%node, %via, cause = cause.into_str(), rtt_ms, "tunnels take a detour");
                }
                mesh.tracking.detoured(node, *rtt);
                mesh.links.reached(node.clone());
            } else if !self.lacks_direct_path(node) {
                tracing::info!(%node, "tunnels take the direct path again");
            }
        }
    }

    fn is_cut_off(&self, node: &NodeName) -> bool {
        self.published
            .get(node)
            .is_some_and(|detour| matches!(detour.cause, DetourCause::Broken | DetourCause::DialOnly))
    }

    fn routes(&self, sources: &Sources) -> Routes {
        let mesh = self.mesh;
        let own = mesh.shared.snapshot().here.node.clone();
        let others = sources.view.members.iter().filter(|(node, _)| **node != own);
        let dial_only = mesh.dial_only.borrow();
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
            is_dial_only: dial_only.contains(node),
            is_new: dial_only.is_new(node),
            mappings: dial_only.mappings(node),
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
