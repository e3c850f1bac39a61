//! Maintains the control tunnel to one peer: dials it, and dials again when it is closed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_link::tunnel::{self, Dial, PeeringError, Renewal, ShutdownReason};
use graticule_node_mesh::mesh::DialBackoff;
use graticule_node_runtime::task;
use graticule_node_state::PeerTarget;
use graticule_node_tls::identity::{ExpectedPeer, PeerIdentity};
use quinn::Connection;
use rand::Rng;
use tokio::time::timeout;

use super::long_messages::HISTORY_TIMEOUT;
use super::tracking::Outage;
use super::{Mesh, Role};

/// How an established tunnel was closed.
pub(super) struct ClosedTunnel {
    /// The reason given by the peer or by this node, or the network error.
    pub(super) reason: String,
    /// How long the tunnel was established.
    pub(super) lifetime: Duration,
    /// Set if the peer closed the tunnel because it shuts down.
    pub(super) shutdown_reason: Option<ShutdownReason>,
}

impl Mesh {
    /// Maintains and probes a control tunnel to `target` until its task is dropped.
    pub(super) async fn keep_link(self: Rc<Self>, target: PeerTarget) {
        let mut backoff = DialBackoff::default();
        let mut random = self.world.random.generator();
        let mut last_error = None;
        loop {
            let mut known = self.links.newest();
            let outcome = Rc::clone(&self).dial_and_serve(&target).await;
            if self.shared.drain.is_finished() {
                // This node shuts down and has closed the tunnel itself.
                return;
            }
            let is_silent = matches!(outcome, Err(PeeringError::Silent { .. }));
            let reason = match outcome {
                Ok(closed) => {
                    backoff.ended(closed.lifetime);
                    known = self.links.newest();
                    last_error = None;
                    log_close(&target, &closed);
                    closed.reason
                }
                Err(error) => {
                    let error = error.to_string();
                    log_dial_failure(&target, &error, last_error.as_ref() == Some(&error));
                    last_error.insert(error).clone()
                }
            };
            self.tracking.disconnected(target.id, Outage { reason, is_silent });
            let pause = backoff.next(random.next_u32()).min(self.pause_max(&target));
            // If the peer dials this node in the meantime, it is reachable again and is dialled without
            // further delay.
            let _ = timeout(pause, self.links.newer(&target.node, known)).await;
        }
    }

    /// Returns the longest pause before `target` is dialled again. A node that lacks a leader may be rejecting
    /// requests, so it must not wait for long after a partition has ended.
    fn pause_max(&self, target: &PeerTarget) -> Duration {
        let is_urgent = self.shared.leases.status().lacks_leader() && self.voters().contains(&target.node);
        if is_urgent { URGENT_PAUSE_MAX } else { Duration::MAX }
    }

    /// Dials a peer, and serves the tunnel until it is closed.
    async fn dial_and_serve(self: Rc<Self>, target: &PeerTarget) -> Result<ClosedTunnel, PeeringError> {
        let expect = ExpectedPeer::node(target.node.clone(), target.region.clone());
        let admit = |peer: &_| self.admit(peer);
        let dial = || {
            let expect = expect.clone();
            let expected_rtt = target.expected_rtt;
            let dial = Dial { address: target.base, expect, expected_rtt, carries: self.purpose() };
            tunnel::dial(&self.endpoint, &self.identity, dial, admit)
        };
        let seen = Cell::new(self.links.newest());
        let back = || async {
            self.links.newer(&target.node, seen.get()).await;
            seen.set(self.links.newest());
        };
        let renewal = Renewal::new(&self.identity, &*self.world.clock);
        let dialled = tunnel::dial_with_restart(dial, back, target.expected_rtt).await?;
        tracing::info!(node = %target.node, address = %target.base, "tunnel up");
        let (connection, peer) = dialled;
        self.tracking.connected(target.id);
        Ok(self.serve_dialled(connection, peer, Role::Target(target.id), renewal).await)
    }

    /// Serves a tunnel that this node has dialled, and then its successors, until the newest one is closed.
    pub(super) async fn serve_dialled(
        self: &Rc<Self>,
        mut connection: Connection,
        mut peer: PeerIdentity,
        role: Role,
        mut renewal: Renewal<'_>,
    ) -> ClosedTunnel {
        let opened_at = self.world.clock.now();
        let reason = loop {
            let mut serving =
                Box::pin(Rc::clone(self).serve_admitted(connection.clone(), peer.clone(), role));
            let successor = tokio::select! {
                biased;
                reason = &mut serving => break reason,
                successor = renewal.successor(&peer, || self.dial_again(&connection, &peer)) => successor,
            };
            tracing::info!(node = %peer.node, "tunnel renewed with a newer certificate");
            task::spawn_detached("replaced tunnel", async move {
                // Only the longest messages of the history take longer, and these are repeated.
                if timeout(HISTORY_TIMEOUT, &mut serving).await.is_err() {
                    tunnel::close_superseded(&connection);
                }
            });
            (connection, peer) = successor;
        };
        let lifetime = self.world.clock.now().since(opened_at);
        ClosedTunnel { reason, lifetime, shutdown_reason: ShutdownReason::of(&connection) }
    }

    /// Serves a tunnel for as long as its peer is admitted. Returns why it was closed.
    async fn serve_admitted(
        self: Rc<Self>,
        connection: Connection,
        peer: PeerIdentity,
        role: Role,
    ) -> String {
        let serving = Rc::clone(&self).serve_link(connection.clone(), peer.clone(), role);
        tokio::join!(tunnel::until_closed(&connection, &peer, |peer| self.admit(peer)), serving).0
    }

    async fn dial_again(
        &self,
        connection: &Connection,
        peer: &PeerIdentity,
    ) -> Result<(Connection, PeerIdentity), PeeringError> {
        let dial = Dial {
            address: connection.remote_address(),
            expect: ExpectedPeer::node(peer.node.clone(), peer.region.clone()),
            expected_rtt: connection.rtt(),
            carries: self.purpose(),
        };
        tunnel::dial(&self.endpoint, &self.identity, dial, |peer| self.admit(peer)).await
    }
}

fn log_close(target: &PeerTarget, closed: &ClosedTunnel) {
    let node = &target.node;
    let reason = &closed.reason;
    if closed.shutdown_reason == Some(ShutdownReason::Left) {
        tracing::info!(%node, reason, "tunnel closed by a peer that shuts down");
    } else {
        tracing::warn!(%node, reason, "tunnel down");
    }
}

fn log_dial_failure(target: &PeerTarget, error: &str, is_repeated: bool) {
    if is_repeated {
        tracing::debug!(node = %target.node, error, "still cannot dial a peer");
    } else {
        tracing::warn!(node = %target.node, address = %target.base, error, "cannot dial a peer");
    }
}

const URGENT_PAUSE_MAX: Duration = Duration::from_millis(250);
