//! Keeps this node out of service while it cannot get the endpoints of a service that a peer of its region serves.
//!
//! A node gives way only to a peer that is ready and lacks fewer services. So the node that lacks the fewest stays
//! ready, and no region loses all its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_mesh::mesh::{Condition, Exceptions, PeerState};
use graticule_node_policy::policy::{Registry, TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{PoolState, SourceStatus};
use graticule_node_runtime::task::{Background, Task};
use graticule_node_runtime::world::Clock;
use graticule_node_state::{NodeState, Unready};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::peer_calls::{
    Access, CallRefusal, CallRouter, LargeJson, PeerCall, Peers, Preference, first_reply,
};
use crate::service::supervise;

/// The background service that makes this node unready while a peer can serve services whose endpoints this node lacks.
#[derive(Debug)]
pub struct EndpointWatcher {
    pub shared: Arc<NodeState>,
    pub clock: Arc<dyn Clock>,
    pub peers: Peers,
    pub background: Arc<Background>,
}

/// What a node tells a peer that lacks endpoints.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Offer {
    is_cordoned: bool,
    /// The services that it serves; none unless it is ready, and lacks fewer than the peer.
    served: BTreeSet<String>,
}

/// The services that this node lacks.
#[derive(Debug, Default)]
struct Shortage {
    count: usize,
    /// Those for which it gives way, each with the tenants that use it.
    users: BTreeMap<String, Vec<TenantId>>,
}

impl EndpointWatcher {
    pub fn start(self) -> Task {
        supervise("missing endpoints", self, follow)
    }
}

/// Runs until the future is dropped. It does nothing while the node has the endpoints of all services.
async fn follow(watcher: &EndpointWatcher) {
    let shared = &watcher.shared;
    let mut published = shared.published();
    let mut has_been_ready = false;
    // The peer that the node gives way to.
    let mut serving: Option<NodeName> = None;
    loop {
        let is_joining = *shared.readiness.joining.borrow();
        has_been_ready |= !is_joining && serving.is_none();
        let lacks_endpoints = shared.snapshot().pools.lacks_endpoints();
        let found =
            if lacks_endpoints { find_peer(watcher, has_been_ready, serving.as_ref()).await } else { None };
        let (peer, tenants) = found.unzip();
        if peer.is_some() != serving.is_some() && !is_joining {
            if let Some(peer) = &peer {
                tracing::warn!(%peer, "not ready: a peer serves services whose endpoints this node cannot get");
            } else {
                tracing::info!("no longer leaving services to a peer");
            }
        }
        serving = peer;
        let tenants = tenants.unwrap_or_default();
        if **shared.readiness.left_to_peers.load() != tenants {
            shared.readiness.left_to_peers.store(Arc::new(tenants));
            shared.republish();
        }

        let has_changed = async {
            loop {
                let newest = shared.snapshot();
                let has_lost_peer =
                    serving.as_ref().is_some_and(|node| peers(&newest).all(|peer| peer.node != *node));
                if has_lost_peer || newest.pools.lacks_endpoints() != lacks_endpoints {
                    return;
                }
                drop(newest);
                // Cannot fail, because `shared` holds the sender.
                let _ = published.changed().await;
            }
        };
        if lacks_endpoints {
            let interval =
                if has_been_ready && serving.is_none() { READY_INTERVAL } else { UNREADY_INTERVAL };
            let _ = timeout(interval, has_changed).await;
        } else {
            has_changed.await;
        }
    }
}

/// Asks which services a peer serves in place of a node that lacks so many.
struct ServedServices {
    lacking: usize,
}

impl PeerCall for ServedServices {
    type Reply = LargeJson<Option<Offer>>;
    const PREFIX: &'static str = "/peer/served-services?lacking=";

    /// Every node has the documents that name the services.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        self.lacking.to_string()
    }

    fn decode(arguments: &str) -> Option<Self> {
        Some(Self { lacking: arguments.parse().ok()? })
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Ok(LargeJson::encode(&None)))
    }
}

pub fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>, background: Arc<Background>) {
    router.add(shared, async move |shared, call: ServedServices| {
        Ok(LargeJson::encode(&offer(shared, &background, call.lacking).await))
    });
}

async fn offer(shared: &NodeState, background: &Background, lacked_by_peer: usize) -> Option<Offer> {
    if shared.unready_reasons().any(|reason| reason != Unready::Cordoned) {
        return Some(Offer::default());
    }
    let snapshot = shared.snapshot();
    let offer = move || {
        if shortage(&snapshot, |_| false).count >= lacked_by_peer {
            return Offer::default();
        }
        let served: BTreeSet<_> = pools(&snapshot)
            .flat_map(|(_, pool)| pool.served_services())
            .map(|source| &source.host)
            .collect();
        let served = served.into_iter().filter_map(|host| host.service()).map(ToString::to_string).collect();
        Offer { is_cordoned: snapshot.is_cordoned_here(), served }
    };
    background.run(offer).await.ok()
}

/// Returns a peer to give way to, and the tenants that it serves in place of this node. `previous` is the last such peer.
async fn find_peer(
    watcher: &EndpointWatcher,
    has_been_ready: bool,
    previous: Option<&NodeName>,
) -> Option<(NodeName, Vec<TenantId>)> {
    let snapshot = watcher.shared.snapshot();
    let mut candidates: Vec<_> = peers(&snapshot).cloned().collect();
    if candidates.is_empty() {
        return None;
    }
    candidates.sort_by_key(|peer| Some(&peer.node) != previous);
    let is_cordoned = snapshot.is_cordoned_here();
    let now = watcher.clock.now();
    let counts = move |source: &SourceStatus| !has_been_ready || ends_readiness(source, now);
    let scanned = Arc::clone(&snapshot);
    let shortage = watcher.background.run(move || shortage(&scanned, counts)).await.ok()?;
    if shortage.users.is_empty() {
        return None;
    }
    let shortage = Arc::new(shortage);
    let ask = |peer: PeerState| {
        let shortage = Arc::clone(&shortage);
        async move {
            let node = peer.node;
            let call = ServedServices { lacking: shortage.count };
            let reply = timeout(CALL_TIMEOUT, watcher.peers.ask(&node, &call, None)).await;
            let Ok(Ok(offer)) = reply else {
                let known = watcher.shared.readiness.left_to_peers.load_full();
                return (Some(&node) == previous).then(|| (node, known.to_vec()));
            };
            let served = move || {
                let offer = offer.parse().unwrap_or_default().unwrap_or_default();
                let is_in_service = is_cordoned || !offer.is_cordoned;
                shortage.tenants(|service| is_in_service && offer.served.contains(service))
            };
            let tenants = watcher.background.run(served).await.ok()?;
            (!tenants.is_empty()).then_some((node, tenants))
        }
    };
    first_reply(candidates, Preference::InOrder, ask).await
}

/// Returns whether a lacking service takes a node out of service that has been ready. Its first query may take a while,
/// and a tenant whose DNS answers only some nodes must not take the others away from its neighbours.
fn ends_readiness(source: &SourceStatus, now: Moment) -> bool {
    source.host.service().is_some_and(|service| service.registry != Registry::Srv)
        && source.age(now) >= SHORTAGE_AGE_MIN
}

/// Finds the lacking services, and the users of those for which `counts` holds. Takes a while with many tenants.
fn shortage(snapshot: &Snapshot, counts: impl Fn(&SourceStatus) -> bool) -> Shortage {
    let mut lacking = BTreeSet::new();
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for (tenant, pool) in pools(snapshot) {
        for source in pool.lacking_services() {
            lacking.insert(&source.host);
            if counts(source) {
                users.entry(source.to_string()).or_default().push(tenant.clone());
            }
        }
    }
    Shortage { count: lacking.len(), users }
}

impl Shortage {
    /// Returns the tenants for which `is_served` holds with one of their lacking services.
    fn tenants(&self, is_served: impl Fn(&str) -> bool) -> Vec<TenantId> {
        let served = self.users.iter().filter(|(service, _)| is_served(service));
        let tenants: BTreeSet<_> = served.flat_map(|(_, users)| users).collect();
        // One more than fits in the exceptions shows peers that there are many.
        tenants.into_iter().take(Exceptions::TENANTS_MAX + 1).cloned().collect()
    }
}

fn pools(snapshot: &Snapshot) -> impl Iterator<Item = (&TenantId, &PoolState)> {
    let tenants = (0..).map(TenantIndex).zip(&snapshot.policy.tenants);
    tenants.flat_map(|(at, tenant)| snapshot.pools.pools(at).map(move |pool| (&tenant.id, &**pool)))
}

/// Returns the usable peers of this node's region.
fn peers(snapshot: &Snapshot) -> impl Iterator<Item = &PeerState> {
    let own = snapshot.mesh.region(snapshot.here.region).into_iter().flat_map(|region| &region.peers);
    own.filter(|peer| peer.condition == Condition::Usable)
}

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const SHORTAGE_AGE_MIN: Duration = Duration::from_secs(10);
/// Shorter than the time between reaching the peers and the end of joining.
const UNREADY_INTERVAL: Duration = Duration::from_millis(500);
const READY_INTERVAL: Duration = Duration::from_secs(10);
