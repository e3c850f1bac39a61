//! Maintains tunnels to seeds: the configured nodes through which this node joins the mesh.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_link::tunnel::{self, Dial, PeeringError, Renewal};
use graticule_node_mesh::mesh::DialBackoff;
use graticule_node_runtime::task;
use graticule_node_tls::identity::{ExpectedPeer, PeerIdentity};
use quinn::Connection;
use rand::Rng;
use tokio::time::timeout;

use super::link::ClosedTunnel;
use super::{Mesh, Role, Seed};

impl Mesh {
    /// Maintains a tunnel to each seed.
    pub(super) async fn keep_seeds(self: Rc<Self>) {
        let seed_tasks: Vec<_> = self
            .settings
            .seeds
            .iter()
            .map(|seed| task::spawn("seed", Rc::clone(&self).keep_seed(seed.clone())))
            .collect();
        std::future::pending::<()>().await;
        drop(seed_tasks);
    }

    async fn keep_seed(self: Rc<Self>, seed: Seed) {
        let mut backoff = DialBackoff::default();
        let mut random = self.world.random.generator();
        let mut logged_error = None;
        loop {
            let outcome = self.meet_seed(&seed).await;
            if self.shared.drain.is_finished() {
                return;
            }
            match outcome {
                Ok(None) => backoff.ended(Duration::ZERO),
                Ok(Some(ClosedTunnel { reason, lifetime, .. })) => {
                    backoff.ended(lifetime);
                    logged_error = None;
                    tracing::info!(
                        seed = seed.host_and_port,
                        reason,
                        "tunnel to a seed closed; dialling again"
                    );
                }
                Err(error) if logged_error.as_ref() != Some(&error) => {
                    tracing::warn!(seed = seed.host_and_port, %error, "cannot reach a seed; trying again");
                    logged_error = Some(error);
                }
                Err(error) => tracing::debug!(seed = seed.host_and_port, %error, "cannot reach a seed"),
            }
            tokio::time::sleep(backoff.next(random.next_u32())).await;
        }
    }

    /// Dials a seed and serves the tunnel until it is closed. Returns `None` if the seed is this node,
    /// because all nodes can have the same list of seeds.
    async fn meet_seed(self: &Rc<Self>, seed: &Seed) -> Result<Option<ClosedTunnel>, PeeringError> {
        let renewal = Renewal::new(&self.identity, &*self.world.clock);
        let Some((connection, peer)) = self.dial_seed(seed).await? else { return Ok(None) };
        self.links.learn_address(seed.alias, &peer.node);
        Ok(Some(self.serve_dialled(connection, peer, Role::Seed, renewal).await))
    }

    /// Dials the addresses of a seed in order until one accepts the connection. Returns `None` if all of
    /// them are this node's own.
    async fn dial_seed(&self, seed: &Seed) -> Result<Option<(Connection, PeerIdentity)>, PeeringError> {
        let resolving = self.world.names.resolve(&seed.host_and_port);
        let resolved =
            timeout(RESOLVE_TIMEOUT, resolving).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        let addresses =
            resolved.map_err(|error| PeeringError::Local(format!("cannot resolve its name: {error}")))?;
        if addresses.is_empty() {
            return Err(PeeringError::Local("its name has no address".to_owned()));
        }
        let others = addresses.into_iter().filter(|address| !self.is_own(*address));
        let mut failure = None;
        for address in others.take(ADDRESSES_MAX) {
            match self.dial_any(address).await {
                Ok(connected) => return Ok(Some(connected)),
                Err(error) => {
                    tracing::debug!(seed = seed.host_and_port, %address, %error, "cannot connect to a seed address");
                    failure = Some(more_specific(failure, error));
                }
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Dials whichever member has `address`.
    pub(super) async fn dial_any(
        &self,
        address: SocketAddr,
    ) -> Result<(Connection, PeerIdentity), PeeringError> {
        // A dial-only node on this network answers under its alias.
        let address = self.shared.detours.routes().source(0, address).unwrap_or(address);
        let dial =
            Dial { address, expect: ExpectedPeer::ANY, expected_rtt: SEED_RTT, carries: self.purpose() };
        tunnel::dial(&self.endpoint, &self.identity, dial, |peer| self.admit(peer)).await
    }

    fn is_own(&self, address: SocketAddr) -> bool {
        let own = &self.shared.snapshot().here.node;
        let announced = self.view.borrow().members.get(own).map(|member| member.announcement.mesh.base);
        announced == Some(address) || self.endpoint.local_addr().is_ok_and(|local| local == address)
    }
}

/// Returns the more informative of two addresses' errors: a refusal by a node, then a timeout, then a
/// local error.
fn more_specific(known: Option<PeeringError>, error: PeeringError) -> PeeringError {
    let rank = |error: &PeeringError| match error {
        PeeringError::Local(_) => 0,
        PeeringError::Silent { .. } => 1,
        PeeringError::Refused(_) | PeeringError::NotAdmitted(_) => 2,
    };
    known.filter(|known| rank(known) >= rank(&error)).unwrap_or(error)
}

/// Maximum number of addresses that are dialed in one attempt to reach a seed.
const ADDRESSES_MAX: usize = 16;
/// The initial round trip, because the region of a seed is unknown before the handshake.
const SEED_RTT: Duration = Duration::from_millis(200);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
