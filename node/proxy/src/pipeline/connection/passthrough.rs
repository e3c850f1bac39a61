//! Forwards an HTTPS connection to a node that may decrypt it, and receives it there. The forwarding node only counts it.

use std::net::IpAddr;
use std::pin::pin;
use std::rc::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::{PeerId, Rejection};
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::{Reason, RegionIndex, RegionSet, Revocation};
use graticule_node_mesh::framing::ConnectionHead;
use graticule_node_policy::policy::{ClientCountry, ListenerName, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::review::ForwardedConnection;
use graticule_node_routing::termination::{self, Termination};
use graticule_node_runtime::world::WriteTimeoutStream;
use smallvec::SmallVec;
use tokio::io::AsyncWriteExt;

use super::head;
use crate::gateway::Gateway;
use crate::ingress::{Intake, KEY_CHECK_INTERVAL, KEY_CHECKS_MAX, ListenerIndex, OpaqueConnection};
use crate::pipeline::evidence;
use crate::relay::{ConnectionAttempt, ConnectionOffer, ConnectionStream, open_connection};
use crate::splice::{Pipe, Side, Socket, splice};

/// Decides where a new connection is decrypted. A node without the key leaves it to the permitted regions that have one.
pub(super) fn termination<'s>(
    gateway: &Gateway,
    snapshot: &'s Snapshot,
    listener: Option<ListenerName>,
    server_name: &str,
    client: IpAddr,
) -> Termination<'s> {
    let client = unless_proxy(gateway, client);
    let by_rules = termination::decide(snapshot, listener, server_name, client);
    if matches!(by_rules, Termination::Here)
        && let Some(tenant) = snapshot.policy.receiving_tenant(listener, server_name)
    {
        let permitted = termination::receiving_regions(snapshot, tenant, client)
            .unwrap_or(snapshot.policy.fleet.all_regions());
        let holders = other_key_holders(gateway, snapshot, listener, server_name);
        let regions = holders
            .intersection(permitted)
            .intersection(snapshot.policy.regions_decrypting(listener, server_name));
        if !regions.is_empty() {
            return Termination::Elsewhere(tenant, regions);
        }
    }
    by_rules
}

/// Returns whether a server name may belong to a tenant that this node does not know yet, and must not decrypt.
pub(super) fn may_be_of_missing_tenant(
    gateway: &Gateway,
    listener: Option<ListenerName>,
    server_name: &str,
) -> bool {
    // Before the snapshot, which has the tenants by the time that the flag is cleared.
    if !gateway.shared.readiness.may_lack_tenants.load(Ordering::Acquire) || server_name.is_empty() {
        return false;
    }
    let snapshot = gateway.snapshot();
    let policy = &snapshot.policy;
    // A node with tenants to serve must pass health checks. Unlike a wildcard's key, that of a single name is only
    // where it may be used.
    let may_be_of_health_check = || {
        !policy.tenants.is_empty()
            && gateway.settings.certificates.as_ref().is_some_and(|certificates| {
                certificates.names_presented_for(listener, server_name).iter().any(|name| name == server_name)
            })
    };
    policy.claims.at(listener).first_at_host(server_name).is_none() && !may_be_of_health_check()
}

/// Returns whether a connection can only be decrypted here, with a key that a move is about to bring.
pub(super) fn expects_key(
    gateway: &Gateway,
    listener: Option<ListenerName>,
    server_name: &str,
    client: IpAddr,
) -> bool {
    let snapshot = gateway.snapshot();
    // Other regions still list the key for a moment after the move has ended.
    let may_arrive = is_moving(&snapshot, listener, server_name) && lacks_key(gateway, listener, server_name)
        || !other_key_holders(gateway, &snapshot, listener, server_name).is_empty();
    may_arrive && matches!(termination(gateway, &snapshot, listener, server_name, client), Termination::Here)
}

fn lacks_key(gateway: &Gateway, listener: Option<ListenerName>, server_name: &str) -> bool {
    let certificates = gateway.settings.certificates.as_ref();
    certificates.is_none_or(|own| !own.has_fallback() && !own.covers_at(listener, server_name))
}

/// Returns the regions that have a key which this node lacks. Nodes tell each other only if some host is restricted.
fn other_key_holders(
    gateway: &Gateway,
    snapshot: &Snapshot,
    listener: Option<ListenerName>,
    server_name: &str,
) -> RegionSet {
    let Some(certificates) = &gateway.settings.certificates else { return RegionSet::EMPTY };
    if !snapshot.policy.has_restricted_hosts(listener) || !lacks_key(gateway, listener, server_name) {
        return RegionSet::EMPTY;
    }
    let fleet = &snapshot.policy.fleet;
    let has_key = |index: &RegionIndex| {
        fleet.region(*index).is_some_and(|region| certificates.exists_in(&region.name, listener, server_name))
    };
    fleet.all_regions().iter().filter(has_key).collect()
}

fn is_moving(snapshot: &Snapshot, listener: Option<ListenerName>, server_name: &str) -> bool {
    let moves = &snapshot.placements.moves;
    !moves.is_empty()
        && snapshot
            .policy
            .receiving_tenant(listener, server_name)
            .is_some_and(|tenant| moves.get(tenant.id.as_str()).is_some())
}

pub(super) fn unless_proxy(gateway: &Gateway, client: IpAddr) -> Option<IpAddr> {
    (!gateway.settings.client_address.trusts(client)).then_some(client)
}

/// Returns whether this node may decrypt the connections of a client to a server name.
pub(super) fn terminates(
    gateway: &Gateway,
    snapshot: &Snapshot,
    listener: Option<ListenerName>,
    server_name: &str,
    client: IpAddr,
) -> bool {
    let client = unless_proxy(gateway, client);
    matches!(termination::decide(snapshot, listener, server_name, client), Termination::Here)
}

/// Returns whether this node's certificate for a server name is also valid for a host that it may not decrypt. A browser
/// would send the requests for that host over the same connection, unless that has HTTP/1.1 (RFC 9113, section 9.1.1).
pub(super) fn invites_forbidden_requests(
    gateway: &Gateway,
    listener: Option<ListenerName>,
    server_name: &str,
) -> bool {
    let snapshot = gateway.snapshot();
    let policy = &snapshot.policy;
    policy.has_restricted_hosts(listener)
        && gateway.settings.certificates.as_ref().is_some_and(|certificates| {
            let names = certificates.names_presented_for(listener, server_name);
            names.iter().any(|name| !policy.may_decrypt_all(listener, name, snapshot.here.region))
        })
}

/// Serves a connection at the node that must not decrypt it.
pub(super) async fn forward(gateway: &Gateway, mut connection: OpaqueConnection) {
    let counters = &gateway.shared.counters;
    let Some(Receiver { stream: receiver, answer, terms }) =
        Box::pin(await_receiver(gateway, &connection)).await
    else {
        counters.rejections.count(Rejection::NoReceivingNode);
        // The client may have disconnected. Nothing else has been written, so this does not wait.
        let _ = connection.stream.write_all(INTERNAL_ERROR_ALERT).await;
        return;
    };
    counters.connections_forwarded.fetch_add(1, Ordering::Relaxed);
    let _open = terms.sole_tenant().and_then(|tenant| evidence::connection_forwarded(gateway, tenant));
    let stream = WriteTimeoutStream::new(connection.stream, gateway.settings.body_timeout);
    let client = Socket::new(Box::new(stream), Some(connection.close_mode));
    if client.write(answer).await.is_ok() {
        let ending = async {
            let mut revoked = pin!(until_revoked(gateway, terms));
            let is_revoked = tokio::select! {
                biased;
                () = &mut revoked => true,
                () = connection.shutdown.started() => false,
            };
            let announcing = async {
                receiver.announce_closing().await;
                std::future::pending::<()>().await;
            };
            let waiting = async {
                if !is_revoked {
                    revoked.await;
                }
                tokio::time::sleep(REVOKED_GRACE).await;
            };
            tokio::select! {
                biased;
                () = announcing => {}
                () = waiting => {}
            }
        };
        tokio::select! {
            biased;
            () = splice(&client, &receiver, IDLE_MAX) => {}
            () = ending => {}
        }
    }
}

/// Completes when the documents or an operator no longer permit a forwarded connection.
async fn until_revoked(gateway: &Gateway, mut terms: ForwardedConnection) {
    let mut disconnected = gateway.disconnected.subscribe();
    let cause = loop {
        if let Err(cause) = terms.review(&gateway.snapshot()) {
            break cause;
        }
        let time_left = terms.sole_tenant().and_then(|tenant| confirmed_time_left(gateway, tenant));
        if time_left == Some(Duration::ZERO) {
            break Revocation::RulesUnconfirmed;
        }
        tokio::select! {
            biased;
            tenant = disconnected.recv() => match tenant {
                Ok(tenant) if terms.sole_tenant() != Some(&tenant) => {}
                // A connection that has missed orders may be meant by one of them.
                Ok(_) | Err(_) => break Revocation::Operator,
            },
            () = gateway.snapshots.policy_changed() => {}
            () = tokio::time::sleep(MOVE_CHECK_INTERVAL), if terms.awaits_move() => {}
            () = tokio::time::sleep(time_left.unwrap_or_default()), if time_left.is_some() => {}
        }
    };
    gateway.shared.revocations.count(cause);
}

/// Returns how much longer this node may serve a tenant without another confirmation; `None` if there is no limit.
fn confirmed_time_left(gateway: &Gateway, id: &TenantId) -> Option<Duration> {
    let policy = &gateway.snapshot().policy;
    let expiry = gateway.shared.confirmations.expiry(policy.tenant(policy.tenant_by_id(id)?)?)?;
    Some(expiry.since(gateway.world.clock.now()))
}

/// The node that has accepted a connection.
struct Receiver {
    stream: ConnectionStream,
    /// Its first bytes for the client.
    answer: Bytes,
    terms: ForwardedConnection,
}

/// Finds a receiver. During a move, it tries again until the nodes agree on the regions, and these have the key.
async fn await_receiver(gateway: &Gateway, connection: &OpaqueConnection) -> Option<Receiver> {
    let server_name = connection.server_name.as_deref()?;
    let listener = gateway.settings.listener_name(connection.listener);
    for _ in 0..KEY_CHECKS_MAX {
        let was_moving = is_moving(&gateway.snapshot(), listener, server_name);
        let found = find_receiver(gateway, connection).await;
        if found.is_some() || !was_moving {
            return found;
        }
        tokio::time::sleep(KEY_CHECK_INTERVAL).await;
    }
    None
}

/// Offers the connection to one node after the other, until one answers its `ClientHello`.
async fn find_receiver(gateway: &Gateway, connection: &OpaqueConnection) -> Option<Receiver> {
    let server_name = connection.server_name.as_deref()?;
    let client = connection.addresses.source.ip();
    let listener = gateway.settings.listener_name(connection.listener);
    let clock = &*gateway.world.clock;
    let choose = |tried: &[PeerId]| {
        let snapshot = gateway.snapshot();
        let Termination::Elsewhere(tenant, regions) =
            termination(gateway, &snapshot, listener, server_name, client)
        else {
            return None;
        };
        let is_shared = is_shared(&snapshot, listener, server_name);
        if !is_shared && gateway.shared.confirmations.have_expired(tenant, clock) {
            return None;
        }
        let peer =
            termination::receiver(&snapshot, tenant, regions, ClientKey::of(client), tried, clock.now())?;
        let region = regions.iter().find(|region| {
            snapshot
                .mesh
                .region(*region)
                .is_some_and(|state| state.peers.iter().any(|other| other.id == peer.id))
        });
        let region = snapshot.policy.fleet.region(region?)?.name.clone();
        let mut terms = ForwardedConnection::new(tenant, region, unless_proxy(gateway, client));
        terms.shared_host = is_shared.then(|| server_name.into());
        Some((peer.id, head::of(connection, &snapshot, tenant, ClientCountry::NotAsked), terms))
    };
    let mut tried = SmallVec::<[PeerId; ATTEMPTS_MAX]>::new();
    let mut left_peer = None;
    for _ in 0..ATTEMPTS_MAX {
        let (peer, head, terms) = choose(&tried).or_else(|| {
            // The alternatives to a node that was only late have failed.
            let left_peer = left_peer.take()?;
            tried.retain(|peer| *peer != left_peer);
            choose(&tried)
        })?;
        tried.push(peer);
        let Some(tunnel) = gateway.tunnels.get(peer) else { continue };
        tunnel.report_use(&gateway.shared.peers);
        let attempt = ConnectionAttempt {
            head: &head,
            hello: Some(connection.hello.clone()),
            may_leave: &|| choose(&tried).is_some(),
            open_timeout: gateway.settings.open_timeout,
        };
        match open_connection(clock, &tunnel, attempt).await {
            Ok((stream, answer)) => return Some(Receiver { stream, answer, terms }),
            Err(failure) => {
                tracing::debug!(node = %tunnel.target.node, reason = failure.reason.row().label, "cannot forward a connection");
                if failure.is_silence() && choose(&tried).is_some() {
                    left_peer = Some(peer);
                }
            }
        }
    }
    None
}

/// Serves a forwarded connection, if this node's own documents let it decrypt it, and it has the listener and the key.
pub(super) async fn receive(
    gateway: &Gateway,
    intake: &Weak<dyn Intake>,
    head: &ConnectionHead,
    offer: ConnectionOffer,
) {
    let counters = &gateway.shared.counters;
    if !agrees(gateway, head) {
        return offer.refuse(Reason::PolicySkew).await;
    }
    if confirmed_time_left(gateway, &head.tenant) == Some(Duration::ZERO)
        && !is_shared(&gateway.snapshot(), head.listener, &head.server_name)
    {
        return offer.refuse(Reason::RulesUnconfirmed).await;
    }
    let mut named = gateway.settings.listeners.iter();
    let position = named.position(|named| Some(named.name) == head.listener && named.https.is_some());
    if head.listener.is_some() && position.is_none() {
        return offer.refuse(Reason::Misdirected).await;
    }
    if lacks_key(gateway, head.listener, &head.server_name) {
        counters.rejections.count(Rejection::UnknownServerName);
        return offer.refuse(Reason::Misdirected).await;
    }
    let Some(client) = offer.accept(head).await else { return };
    let Some(intake) = intake.upgrade() else { return };
    counters.connections_received.fetch_add(1, Ordering::Relaxed);
    let (pipe, connection) = Pipe::open(head.addresses);
    intake.terminate(position.map(|at| ListenerIndex(at as u8)), connection, client.closing.clone());
    splice(&client, &pipe, IDLE_MAX).await;
}

fn agrees(gateway: &Gateway, head: &ConnectionHead) -> bool {
    let snapshot = gateway.snapshot();
    let policy = &snapshot.policy;
    policy.claims.at(head.listener).is_open_to(&head.server_name, policy.tenant_by_id(&head.tenant))
        && terminates(gateway, &snapshot, head.listener, &head.server_name, head.addresses.source.ip())
}

/// Returns whether the connections to a host belong to no single tenant.
fn is_shared(snapshot: &Snapshot, listener: Option<ListenerName>, server_name: &str) -> bool {
    snapshot.policy.claims.at(listener).owner_of_host(server_name).is_none()
}

const ATTEMPTS_MAX: usize = 8;
/// The timeouts of the receiving node's ingress apply. None of them is longer than this.
const IDLE_MAX: Duration = Duration::from_hours(48);
/// How long a revoked connection stays open, so that the receiving node can end its requests as their protocols expect.
/// That takes it up to 2 s, and it may get the change a little later.
const REVOKED_GRACE: Duration = Duration::from_millis(2_500);
const MOVE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A fatal TLS alert (RFC 8446, section 6).
const INTERNAL_ERROR_ALERT: &[u8] = &[21, 3, 3, 0, 2, 2, 80];
