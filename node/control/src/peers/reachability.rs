//! Finds out whether other nodes can dial this one.
//!
//! A peer sends two kinds of *knocks*: one along the tunnel's own path, and others to the announced address, from ports that
//! this node has never sent to. If only the first kind arrives, again and again, a NAT or a stateful firewall is in the way.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_link::tunnel::send_from_new_port;
use graticule_node_mesh::detour::{Echo, is_alias};
use graticule_node_mesh::mesh::{Inbound, Reachability};
use rand::Rng;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::streams::exchange_call;
use super::{Link, Mesh};
use crate::peer_calls::{Access, PeerCall, Reply, encode_call};

/// Makes a node knock at the caller, who announces `address`.
#[derive(Clone, Copy)]
pub(super) struct Knock {
    address: SocketAddr,
    token: u64,
}

/// Which knocks of the current test have arrived.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Knocks {
    /// The token of unsolicited knocks. Those along the tunnel's path have its complement.
    token: u64,
    has_unsolicited: bool,
    has_solicited: bool,
}

impl PeerCall for Knock {
    /// The address at which the node sees the caller; `None` if it has not knocked.
    type Reply = Option<SocketAddr>;
    const PREFIX: &'static str = "/v1/knock/";

    /// Every member can make nodes dial an address by announcing it.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.address, self.token)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (address, token) = arguments.split_once('/')?;
        Some(Self { address: address.parse().ok()?, token: token.parse().ok()? })
    }
}

impl Mesh {
    /// Has the first peers test this node at once, and later all in turn, until the future is dropped.
    pub(super) async fn keep_reachability(&self) {
        let mut reachability = Reachability::new(self.identity.own().region);
        let mut random = self.world.random.generator();
        let mut public_ip = None;
        let mut newest_tested = 0;
        let mut turn = 0;
        let mut due = Instant::now() + TEST_INTERVAL;
        loop {
            let mut links = self.links.all();
            // A firewall's fault can make all nodes dial-only at once. They must notice its end without a public one.
            let asks_all = public_ip.is_none()
                && self.is_dial_only()
                && !links.iter().any(|link| self.can_test(&link.peer.node));
            let here = self.identity.own().region;
            links.retain(|link| self.can_test(&link.peer.node) || asks_all && link.peer.region != here);
            let new = links
                .iter()
                .filter(|link| link.number > newest_tested && reachability.wants(&link.peer.node));
            let link = if let Some(link) = new.min_by_key(|link| link.number) {
                newest_tested = link.number;
                Some(Rc::clone(link))
            } else if due <= Instant::now() {
                due = Instant::now() + TEST_INTERVAL;
                turn += 1;
                links.dedup_by(|other, link| other.peer.node == link.peer.node);
                usize::checked_rem(turn, links.len()).and_then(|at| self.links.to(&links[at].peer.node))
            } else {
                None
            };
            // A link keeps its connection open.
            drop(links);
            let Some(link) = link else {
                let _ = timeout_at(due, self.links.changed(self.links.version())).await;
                continue;
            };
            let Some((inbound, seen_at)) = self.test_inbound(&link, random.next_u64()).await else {
                continue;
            };
            let (node, region) = (link.peer.node.clone(), link.peer.region.clone());
            reachability.record(node, region, inbound, |node| self.can_test(node));
            self.set_dial_only(reachability.is_dial_only(), &link.peer.node);
            if inbound == Inbound::Translated && public_ip.replace(seen_at).is_some_and(|ip| ip != seen_at) {
                tracing::info!(address = %seen_at, "the public address has changed");
            }
        }
    }

    /// Another dial-only node says nothing about the way from outside.
    fn can_test(&self, node: &NodeName) -> bool {
        self.links.to(node).is_some() && !self.dial_only.borrow().contains(node)
    }

    /// Returns the result of a peer, and where it sees this node. Returns `None` if the direct path is in doubt, or if the
    /// peer does not knock.
    async fn test_inbound(&self, link: &Link, token: u64) -> Option<(Inbound, IpAddr)> {
        let address = self.view().address(&self.shared.snapshot().here.node)?.base;
        let call = encode_call(&Knock { address, token }, None);
        let mut result = None;
        for _ in 0..ROUNDS {
            self.knocks.set(Knocks { token, ..Knocks::default() });
            let answer = timeout(CALL_TIMEOUT, exchange_call(&link.connection, &call, REPLY_BYTES_MAX)).await;
            let seen_at = Option::<SocketAddr>::from_answer(answer.ok()?.ok()?).ok()??.ip().to_canonical();
            sleep(KNOCK_DELAY_MAX).await;
            let inbound = match self.knocks.get() {
                Knocks { has_unsolicited: true, .. } => return Some((Inbound::Open, seen_at)),
                Knocks { has_solicited: false, .. } => return None,
                _ if seen_at == address.ip().to_canonical() => Inbound::Filtered,
                _ => Inbound::Translated,
            };
            result = Some((inbound, seen_at));
        }
        result
    }

    pub(super) fn handle_knock(&self, token: u64) {
        self.knocks.update(|knocks| Knocks {
            has_unsolicited: knocks.has_unsolicited || token == knocks.token,
            has_solicited: knocks.has_solicited || token == !knocks.token,
            ..knocks
        });
    }

    fn set_dial_only(&self, is_dial_only: bool, tested_by: &NodeName) {
        if self.shared.is_dial_only.swap(is_dial_only, Ordering::Relaxed) == is_dial_only {
            return;
        }
        if is_dial_only {
            tracing::info!(%tested_by, "no peer can dial this node; it serves through its outgoing connections");
        } else {
            tracing::info!(%tested_by, "peers can dial this node again");
        }
        self.turned_dial_only.notify_one();
        self.shared.republish();
    }

    pub(super) fn answer_knock(&self, link: &Link, call: Knock) -> Option<SocketAddr> {
        let Knock { address, token } = call;
        let detours = &self.shared.detours;
        let remote = link.connection.remote_address();
        let mapping = detours.routes().mapping(0, remote);
        let seen_at = mapping.map_or(remote, |mapping| mapping.address);
        // The caller's NAT admits only the address that it has dialled, which may be a secondary one of this machine.
        let dialled_ip = mapping.map_or_else(|| link.connection.local_ip(), |mapping| mapping.own_ip);
        // With `mesh.dial`, the operator has said how this node reaches the caller.
        if is_alias(seen_at) || self.settings.dial.contains_key(&link.peer.node) {
            return None;
        }
        let unsolicited = Echo::knock(token).encode();
        let own_ip = self.endpoint.local_addr().ok()?.ip();
        let first_worker = SocketAddr::new(address.ip(), address.port().checked_add(1)?);
        for _ in 0..COPIES {
            send_from_new_port(&self.world, own_ip, address, &unsolicited).ok()?;
            // A firewall may admit only the mesh ports of peers, and no worker ever sends to a control port.
            detours.send(0, dialled_ip, first_worker, &unsolicited);
        }
        detours.send(0, dialled_ip, seen_at, &Echo::knock(!token).encode());
        Some(seen_at)
    }
}

const TEST_INTERVAL: Duration = Duration::from_secs(5);
/// Random loss hardly ever drops all unsolicited knocks of this many rounds, and none of the others.
const ROUNDS: usize = 3;
const COPIES: usize = 2;
/// How much later than the answer a knock may arrive.
const KNOCK_DELAY_MAX: Duration = Duration::from_millis(20);
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);
const REPLY_BYTES_MAX: usize = 1_024;
