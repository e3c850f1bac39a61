//! Reconnects to members that gossip considers dead or has forgotten: dials their last addresses in turn, and resumes gossip
//! with whoever responds.
//!
//! The regular tunnels (see `targets`) are not enough. They go to a few lost members of each region, which may be gone for
//! good, and they refuse another member that has the address now.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use graticule_gossip_core::MemberState;
use graticule_node_link::tunnel::{self, Renewal};
use graticule_node_runtime::task::{self, Task};
use graticule_node_tls::identity::PeerIdentity;
use quinn::Connection;
use tokio::time::{sleep, timeout};

use super::{Mesh, Role};

impl Mesh {
    /// Runs until the future is dropped.
    pub(super) async fn search_lost_members(self: Rc<Self>) {
        let mut found = BTreeMap::new();
        let mut turn = 0;
        loop {
            sleep(SEARCH_PAUSE).await;
            if self.shared.drain.is_finished() {
                return;
            }
            found.retain(|_, serving: &mut Task| !serving.has_ended());
            let addresses = in_turn(self.lost_addresses(), &mut turn, DIALS_MAX);
            let mut dials: FuturesUnordered<_> =
                addresses.into_iter().map(|address| self.dial_any(address)).collect();
            while let Some(dialled) = dials.next().await {
                match dialled {
                    Ok((connection, peer)) if self.links.to(&peer.node).is_none() => {
                        let node = peer.node.clone();
                        tracing::info!(%node, address = %connection.remote_address(), "found a lost member");
                        found.insert(
                            node,
                            task::spawn("found member", Rc::clone(&self).meet(connection, peer)),
                        );
                    }
                    Ok((connection, _)) => tunnel::close_superseded(&connection),
                    Err(error) => tracing::debug!(%error, "cannot reach a lost member"),
                }
            }
        }
    }

    /// Returns the addresses of dead members without a tunnel, except those that live members have taken over.
    /// Nodes that have left count if their region has no other live one: after a restart of the whole fleet, the node that
    /// stopped last may be the only one with a new address.
    fn lost_addresses(&self) -> Vec<SocketAddr> {
        let view = self.view.borrow();
        let dead = view.members.values().filter(|member| member.state() == MemberState::Dead);
        let lost = dead.map(|member| &member.announcement).filter(|dead| self.links.to(&dead.node).is_none());
        let mut addresses: BTreeSet<_> = lost.map(|lost| self.dial_address(lost)).collect();
        let snapshot = self.shared.snapshot();
        let peers = view.live().filter(|live| live.node != snapshot.here.node);
        let reached: BTreeSet<_> = peers.map(|peer| &peer.region).collect();
        for left in self.members.roster().departed() {
            let is_awaited = !reached.contains(&left.region)
                && snapshot.policy.fleet.region_by_name(&left.region).is_some();
            if is_awaited && self.links.to(&left.node).is_none() {
                addresses.insert(self.dial_address(&left));
            }
        }
        for live in view.live() {
            addresses.remove(&self.dial_address(live));
        }
        addresses.into_iter().collect()
    }

    /// Serves a tunnel until gossip has had the time to make its peer known. If it is a target, it has another one by then.
    async fn meet(self: Rc<Self>, connection: Connection, peer: PeerIdentity) {
        let renewal = Renewal::new(&self.identity, &*self.world.clock);
        let mut serving = Box::pin(self.serve_dialled(connection.clone(), peer, Role::Seed, renewal));
        if timeout(MEETING_TIME, &mut serving).await.is_err() {
            tunnel::close_superseded(&connection);
        }
    }

    /// Has gossip contact the peers that this node has dialled, until it considers them alive. By itself, it contacts only
    /// seeds and the nodes of the last 15 minutes. Runs until the future is dropped.
    pub(super) async fn resume_gossip(self: Rc<Self>) {
        let mut turn = 0;
        loop {
            sleep(CONTACT_INTERVAL).await;
            let view = self.view.borrow();
            let mut links = self.links.all();
            links.retain(|link| {
                link.role != Role::Accepted && view.member(&link.peer.node).is_none_or(|member| !member.alive)
            });
            for link in in_turn(links, &mut turn, CONTACTS_MAX) {
                let address = link.connection.remote_address();
                self.links.learn_address(address, &link.peer.node);
                // If the queue is full, the peer gets another turn.
                let _ = self.gossip_contacts.try_send(address);
            }
        }
    }
}

/// Returns at most `count_max` items from the position `turn` on, and advances that.
fn in_turn<T>(mut items: Vec<T>, turn: &mut usize, count_max: usize) -> Vec<T> {
    let first = turn.checked_rem(items.len()).unwrap_or(0);
    items.rotate_left(first);
    items.truncate(count_max);
    *turn = first + items.len();
    items
}

/// The time between two rounds of dials. A dial that gets no response takes another 3 s.
const SEARCH_PAUSE: Duration = Duration::from_secs(4);
/// The maximum number of addresses in one round.
const DIALS_MAX: usize = 16;
const MEETING_TIME: Duration = Duration::from_mins(2);
/// Not a multiple of gossip's interval: chitchat serves a contact and a round that are due together in random order, which a
/// simulation could not repeat.
const CONTACT_INTERVAL: Duration = Duration::from_millis(487);
/// As many as in a round of gossip. Each response can have the announcements of all nodes.
const CONTACTS_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_gets_its_turn() {
        let mut turn = 0;
        let rounds = [5, 5, 5, 1, 0].map(|count| in_turn((0..count).collect(), &mut turn, 2));
        assert_eq!(rounds, [vec![0, 1], vec![2, 3], vec![4, 0], vec![0], vec![]]);
    }
}
