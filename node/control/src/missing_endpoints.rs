//! Keeps this node out of service while it cannot get the endpoints of a service that a peer of its region serves.
//!
//! A node gives way only to a peer that is ready and lacks fewer services. So the node that lacks the fewest stays
//! ready, and no region loses all its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_mesh::framing::AdminCall;
use graticule_node_mesh::mesh::{Condition, Exceptions, PeerState, TenantLookup};
use graticule_node_policy::policy::{Registry, TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{PoolState, SourceStatus};
use graticule_node_shared::Moment;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{AdminState, remote};

/// What a node tells a peer that lacks endpoints.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Offer {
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

/// Runs until the future is dropped. It does nothing while the node has the endpoints of all services.
pub(super) async fn follow(state: &AdminState) {
    let shared = &state.shared;
    let mut published = shared.published();
    let mut has_been_ready = false;
    // The peer that the node gives way to.
    let mut serving: Option<NodeName> = None;
    loop {
        let is_joining = *shared.readiness.joining.borrow();
        has_been_ready |= !is_joining && serving.is_none();
        let lacks_endpoints = shared.snapshot().pools.lacks_endpoints();
        let found =
            if lacks_endpoints { find_peer(state, has_been_ready, serving.as_ref()).await } else { None };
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

/// Returns whether a call of another node is one for [`answer_remote`]. It needs no token, because every node has the
/// documents that name the services.
pub(super) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Responds to a peer whose path ends with the number of services that it lacks.
pub(super) async fn answer_remote(state: &AdminState, path: &str) -> Option<Offer> {
    let lacked_by_peer: usize = path.strip_prefix(PATH)?.parse().ok()?;
    if state.shared.unready_reasons().any(|reason| reason != "cordoned") {
        return Some(Offer::default());
    }
    let snapshot = state.shared.snapshot();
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
    state.background.run(offer).await
}

/// Returns a peer to give way to, and the tenants that it serves in place of this node. `previous` is the last such peer.
async fn find_peer(
    state: &AdminState,
    has_been_ready: bool,
    previous: Option<&NodeName>,
) -> Option<(NodeName, Vec<TenantId>)> {
    let snapshot = state.shared.snapshot();
    let mut candidates: Vec<_> = peers(&snapshot).cloned().collect();
    if candidates.is_empty() {
        return None;
    }
    candidates.sort_by_key(|peer| Some(&peer.node) != previous);
    let is_cordoned = snapshot.is_cordoned_here();
    let now = state.clock.now();
    let counts = move |source: &SourceStatus| !has_been_ready || ends_readiness(source, now);
    let scanned = Arc::clone(&snapshot);
    let shortage = state.background.run(move || shortage(&scanned, counts)).await?;
    if shortage.users.is_empty() {
        return None;
    }
    let shortage = Arc::new(shortage);
    let ask = |peer: PeerState| {
        let shortage = Arc::clone(&shortage);
        let is_peer_cordoned = snapshot.is_cordoned(&peer.node, snapshot.here.region);
        async move {
            let node = peer.node.clone();
            let call = AdminCall { path: format!("{PATH}{}", shortage.count), token: None };
            let Ok(Ok(answer)) = timeout(CALL_TIMEOUT, remote::ask(state, &node, call)).await else {
                let known = state.shared.readiness.left_to_peers.load_full();
                return (Some(&node) == previous).then(|| (node, known.to_vec()));
            };
            let served = move || {
                if answer.status == OK {
                    let offer = serde_json::from_slice::<Offer>(&answer.body).unwrap_or_default();
                    let is_in_service = is_cordoned || !offer.is_cordoned;
                    shortage.tenants(|service, _| is_in_service && offer.served.contains(service))
                } else {
                    // An older release does not know the call. It never gives way, so its exceptions suffice.
                    let is_in_service = is_cordoned || !is_peer_cordoned;
                    shortage.tenants(|_, tenant| is_in_service && peer.can_serve(&TenantLookup::new(tenant)))
                }
            };
            let tenants = state.background.run(served).await?;
            (!tenants.is_empty()).then_some((node, tenants))
        }
    };
    let mut answers = stream::iter(candidates).map(ask).buffered(CALLS_MAX);
    while let Some(found) = answers.next().await {
        if found.is_some() {
            return found;
        }
    }
    None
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
    fn tenants(&self, is_served: impl Fn(&str, &TenantId) -> bool) -> Vec<TenantId> {
        let mut tenants = BTreeSet::new();
        for (service, users) in &self.users {
            tenants.extend(users.iter().filter(|tenant| is_served(service, tenant)));
        }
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

const PATH: &str = "/peer/served-services?lacking=";
const OK: u16 = 200;
const CALLS_MAX: usize = 4;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const SHORTAGE_AGE_MIN: Duration = Duration::from_secs(10);
/// Shorter than the time between reaching the peers and the end of joining.
const UNREADY_INTERVAL: Duration = Duration::from_millis(500);
const READY_INTERVAL: Duration = Duration::from_secs(10);
