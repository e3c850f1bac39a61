//! Keeps what DNS queries are answered from up to date: the names of tenants, and the addresses and health of nodes.
//!
//! Every node of a fleet with a zone does this, so that each can explain an answer. Only name servers index the names.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::RegionIndex;
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_dns_core::{Answer, Authority, Call, Directory, Observation, Reach, ServedZone, Zone};
use graticule_node_mesh::mesh::{Condition, PeerState};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Background, Task};
use graticule_node_runtime::world::Clock;
use graticule_node_state::{NodeState, Unready};
use tokio::time::{Instant, sleep, timeout};

use crate::calls::{Responder, call_peer};

struct Publisher {
    mesh: Rc<Mesh>,
    own: Rc<Responder>,
    /// The thread that indexes the names, on a name server.
    indexer: Option<Background>,
    directory: Rc<RefCell<Directory>>,
    /// The last request for each peer's description, with the number of its tunnel.
    inquiries: BTreeMap<NodeName, (u64, Task)>,
    reach: Reach,
    /// The calls that tell peers of the last change of this node's description.
    notices: Vec<Task>,
    /// Until when the first answers wait for the descriptions of peers.
    patient_until: Option<Instant>,
}

/// Runs until the future is dropped. A name server needs an `indexer`.
pub fn run(mesh: Rc<Mesh>, own: Rc<Responder>, indexer: Option<Background>) -> impl Future<Output = ()> {
    own.name_server.is_enabled.store(indexer.is_some(), Ordering::Relaxed);
    Publisher {
        mesh,
        own,
        indexer,
        directory: Rc::default(),
        inquiries: BTreeMap::new(),
        reach: Reach::default(),
        notices: Vec::new(),
        patient_until: None,
    }
    .run()
}

impl Publisher {
    async fn run(mut self) {
        let mesh = Rc::clone(&self.mesh);
        let shared = mesh.shared();
        let mut published = shared.published();
        loop {
            let before = self.own.name_server.authority.load().served.clone();
            let served = self.served_zone(before.as_ref()).await;
            let is_needed = served.is_some() || self.indexer.is_some();
            if is_needed || before.is_some() {
                // A node that drains or is cordoned still knows where clients should go.
                let is_ready = self.patient_until.is_none()
                    && shared
                        .unready_reasons()
                        .all(|reason| matches!(reason, Unready::Draining | Unready::Cordoned));
                let challenges = Arc::clone(&self.own.name_server.authority.load().challenges);
                let replaced =
                    before.filter(|old| served.as_ref().is_none_or(|new| !Arc::ptr_eq(&old.zone, &new.zone)));
                self.own.name_server.authority.store(Arc::new(Authority { is_ready, served, challenges }));
                if let Some((indexer, replaced)) = self.indexer.as_ref().zip(replaced) {
                    let _ = indexer.run(move || drop(replaced)).await;
                }
            }
            if is_needed {
                let _ = timeout(UPDATE_INTERVAL, published.changed()).await;
            } else {
                // Cannot fail, because `shared` holds the sender.
                let _ = published.changed().await;
            }
        }
    }

    /// Returns `None` if the fleet has no zone.
    async fn served_zone(&mut self, before: Option<&Arc<ServedZone>>) -> Option<Arc<ServedZone>> {
        let snapshot = self.mesh.shared().snapshot();
        let policy = Arc::clone(&snapshot.policy);
        if policy.fleet.dns.is_none() {
            self.inquiries.clear();
            self.notices.clear();
            self.reach = Reach::default();
            self.own.unreached.take();
            self.own.expired_limit_ms.take();
            self.directory.take();
            self.patient_until = None;
            return None;
        }
        let before_with_policy = before.filter(|before| Arc::ptr_eq(&before.zone.policy, &policy));
        let zone = match (before_with_policy, &self.indexer) {
            (Some(before), _) => Arc::clone(&before.zone),
            (None, Some(indexer)) => Arc::new(indexer.run(move || Zone::new(&policy)).await.ok()??),
            (None, None) => Arc::new(Zone::without_names(&policy)?),
        };
        self.update_directory();
        let directory = self.directory.borrow();
        let is_joining = *self.mesh.shared().readiness.joining.borrow();
        if before.is_none() || is_joining {
            self.patient_until = Some(Instant::now() + DESCRIPTION_WAIT_MAX);
        }
        let ended = self.patient_until.take_if(|until| {
            let knows_all = self.inquiries.keys().all(|node| directory.has_joined(node).is_some());
            !is_joining && (knows_all || Instant::now() >= *until)
        });
        if ended.is_some() && self.indexer.is_some() && directory.edges().next().is_none() {
            tracing::warn!("no reachable node has `ingress.public`; the names of tenants get SERVFAIL");
        }
        let unchanged = before_with_policy.filter(|before| {
            Arc::ptr_eq(&before.locator, &snapshot.locator) && directory.edges().eq(before.edges())
        });
        Some(unchanged.cloned().unwrap_or_else(|| {
            let edges = directory.edges().cloned().collect();
            Arc::new(ServedZone::new(zone, Arc::clone(&snapshot.locator), snapshot.here.region, edges))
        }))
    }

    /// Returns whether the regions that this node cannot reach, or the tenants that it refuses, have changed, and then
    /// tells all peers.
    fn update_description(&mut self) -> bool {
        let shared = self.mesh.shared();
        let snapshot = shared.snapshot();
        // A firewall can let probes pass, and block the ports of all workers.
        let is_reached = |peer: &PeerState| match peer.condition {
            Condition::Usable => !shared.paths.dialled_ports(&peer.node).is_empty(),
            Condition::Draining => true,
            Condition::Suspect | Condition::Unreachable => false,
        };
        let responds = |region| {
            let mut peers = snapshot.mesh.region(region).into_iter().flat_map(|state| &state.peers);
            region == snapshot.here.region || peers.any(is_reached)
        };
        let unreached = self.reach.update(&snapshot.policy.fleet, responds, self.own.clock.now());
        let tenants = if snapshot.policy.needs_confirmations { &snapshot.policy.tenants[..] } else { &[] };
        let confirmations = shared.confirmations.current();
        let expired =
            confirmations.and_then(|known| known.longest_expired_limit(tenants, self.own.clock.now()));
        let expired_ms = expired.map(|limit| limit.as_millis() as u64);
        let own = &self.own;
        if *own.unreached.borrow() == unreached && own.expired_limit_ms.get() == expired_ms {
            return false;
        }
        own.unreached.replace(unreached);
        own.expired_limit_ms.set(expired_ms);
        let peers = self.mesh.links().all().into_iter();
        let notice = |link: Rc<Link>| {
            task::spawn("public addresses", notify(Rc::clone(&self.mesh), link.peer.node.clone()))
        };
        self.notices = peers.map(notice).collect();
        true
    }

    fn update_directory(&mut self) {
        let has_changed = self.update_description();
        let shared = self.mesh.shared();
        let snapshot = shared.snapshot();
        let fleet = &snapshot.policy.fleet;
        let now = self.own.clock.now();
        let mut directory = self.directory.borrow_mut();
        if (has_changed || directory.has_joined(&snapshot.here.node) != Some(true))
            && let Some(region) = fleet.region(snapshot.here.region)
        {
            directory.handle_description(&snapshot.here.node, &region.name, self.own.description(), now);
        }
        directory.update(fleet, |node, region| observe(shared, &snapshot, node, region), now);

        // A peer that has joined is asked once for each tunnel, and when it says that something has changed.
        let outdated = self.own.outdated.take();
        let link_of = |node: &NodeName| self.mesh.links().to(node);
        self.inquiries.retain(|node, (number, task)| {
            link_of(node).is_some_and(|link| link.number == *number)
                && !outdated.contains(node)
                && (!task.has_ended() || directory.has_joined(node) == Some(true))
        });
        let is_new = |peer: &&PeerState| {
            peer.condition != Condition::Unreachable && !self.inquiries.contains_key(&peer.node)
        };
        let peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
        for link in peers.filter(is_new).filter_map(|peer| link_of(&peer.node)).collect::<Vec<_>>() {
            let asking = inquire(Rc::clone(&link), Rc::clone(&self.directory), Arc::clone(&self.own.clock));
            self.inquiries
                .insert(link.peer.node.clone(), (link.number, task::spawn("public addresses", asking)));
        }
    }
}

/// Asks a peer for its description until it has joined.
async fn inquire(link: Rc<Link>, directory: Rc<RefCell<Directory>>, clock: Arc<dyn Clock>) {
    let mut has_joined = false;
    while !has_joined {
        if let Some(Answer::Description(description)) = call_peer(&link, &Call::Describe).await {
            has_joined = description.has_joined;
            directory.borrow_mut().handle_description(
                &link.peer.node,
                &link.peer.region,
                description,
                clock.now(),
            );
        }
        sleep(INQUIRY_INTERVAL).await;
    }
}

/// Tells a peer that this node's description has changed. If the tunnel ends first, the peer asks on the next one.
async fn notify(mesh: Rc<Mesh>, node: NodeName) {
    while let Some(link) = mesh.links().to(&node)
        && call_peer(&link, &Call::Changed).await.is_none()
    {
        sleep(INQUIRY_INTERVAL).await;
    }
}

fn observe(
    shared: &NodeState,
    snapshot: &Snapshot,
    node: &NodeName,
    region: RegionIndex,
) -> Option<Observation> {
    let state = snapshot.mesh.region(region);
    let condition = if *node != snapshot.here.node {
        let peers = &state?.peers;
        peers[peers.binary_search_by(|peer| peer.node.cmp(node)).ok()?].condition
    } else if shared.drain.is_draining() {
        Condition::Draining
    } else {
        Condition::Usable
    };
    Some(Observation {
        condition,
        is_cordoned: snapshot.is_cordoned(node, region),
        region_load: state.map_or(0.0, |state| state.load),
    })
}

const UPDATE_INTERVAL: Duration = Duration::from_millis(200);
const INQUIRY_INTERVAL: Duration = Duration::from_millis(500);
const DESCRIPTION_WAIT_MAX: Duration = Duration::from_secs(2);
