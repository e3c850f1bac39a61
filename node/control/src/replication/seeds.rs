//! Copies the history from seeds, or from nodes that dial this one, before it has joined the mesh.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_ok;
use graticule_node_base::BodyError;
use graticule_node_config::config::NodeConfig;
use graticule_node_consensus::history::{CatalogueUpdate, Pages};
use graticule_node_link::tunnel::{self, Dial, TunnelPurpose};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{ExpectedPeer, Identity};
use quinn::{Connection, Endpoint};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::start_error::{HistoryStartError, SeedError};
use crate::peers;

/// The seeds of this node, and a temporary endpoint to dial them.
pub(super) struct Seeds<'a> {
    world: World,
    identity: &'a Identity,
    endpoint: Endpoint,
    /// Whether a seed has responded to `endpoint`.
    is_endpoint_reachable: Cell<bool>,
    names: Vec<String>,
    /// The address at which other nodes dial this one.
    listen: SocketAddr,
    /// When to begin to accept them, if no seed has had a history until then.
    listen_from: Instant,
    listener: Option<Listener>,
}

/// Asks the nodes that dial this one for their records, one at a time. The first node of a fleet often has no seeds.
struct Listener {
    endpoint: Endpoint,
    updates: mpsc::Receiver<CatalogueUpdate>,
    _accepting: Task,
}

impl<'a> Seeds<'a> {
    pub(super) fn new(
        world: &World,
        config: &NodeConfig,
        identity: &'a Identity,
    ) -> Result<Self, HistoryStartError> {
        let listen = config.mesh.listen;
        Ok(Self {
            world: world.clone(),
            identity,
            endpoint: bind(world, identity, SocketAddr::new(listen.ip(), 0))?,
            is_endpoint_reachable: Cell::new(false),
            names: config.mesh.seeds.iter().map(ToString::to_string).collect(),
            listen,
            listen_from: Instant::now() + LISTEN_DELAY,
            listener: None,
        })
    }

    /// Returns all records of the fastest seed that has any. Another one is asked only if that transfer fails.
    pub(super) async fn all_records(&self) -> Result<CatalogueUpdate, SeedError> {
        let mut result = Err(SeedError::NoSeed);
        let mut candidates: Vec<_> = self.names.iter().map(|seed| Box::pin(self.candidate(seed))).collect();
        while result.is_err() && !candidates.is_empty() {
            let ((seed, connection), others) = select_ok(candidates).await?;
            candidates = others;
            result = records(&connection, 0).await.map_err(|error| SeedError::failed(seed, error));
        }
        result
    }

    /// Connects to a seed. If there is a choice, it also waits until that seed shows that it has a history.
    async fn candidate<'s>(&self, seed: &'s str) -> Result<(&'s str, Connection), SeedError> {
        let connected = timeout(CONNECT_TIMEOUT, self.connect(seed)).await;
        let connection = connected.map_err(|_| SeedError::TimedOut(seed.to_owned()))??;
        if self.names.len() > 1 {
            records(&connection, u64::MAX).await.map_err(|error| SeedError::failed(seed, error))?;
        }
        Ok((seed, connection))
    }

    /// Returns the records of a node that has dialled this one, or `None` after `time`.
    pub(super) async fn offered_records(&mut self, time: Duration) -> Option<CatalogueUpdate> {
        if self.listener.is_none() && Instant::now() >= self.listen_from {
            // If the address cannot be bound, the start of the node reports it.
            self.listener = bind(&self.world, self.identity, self.listen).ok().map(Listener::start);
        }
        let Some(listener) = &mut self.listener else {
            sleep(time).await;
            return None;
        };
        timeout(time, listener.updates.recv()).await.ok()?
    }

    /// Stops listening, and waits until the node can bind the address.
    pub(super) async fn release_port(mut self) {
        let Some(listener) = self.listener.take() else { return };
        listener.endpoint.close(0u32.into(), CLOSE_REASON);
        drop(listener);
        let deadline = Instant::now() + RELEASE_TIME_MAX;
        while self.world.net.bind_udp(self.listen).is_err() && Instant::now() < deadline {
            sleep(RELEASE_POLL_INTERVAL).await;
        }
    }

    async fn connect(&self, seed: &str) -> Result<Connection, SeedError> {
        let addresses =
            self.world.names.resolve(seed).await.map_err(|error| SeedError::failed(seed, error))?;
        let address = addresses.first().copied().ok_or_else(|| SeedError::NoAddress(seed.to_owned()))?;
        let expect = ExpectedPeer::ANY;
        let carries = TunnelPurpose::Control;
        let dial = Dial { address, expect, expected_rtt: Duration::from_millis(100), carries };
        // A firewall that tracks no connections lets responses in only at the mesh port.
        let listener = self.listener.as_ref().filter(|_| !self.is_endpoint_reachable.get());
        let endpoint = listener.map_or(&self.endpoint, |listener| &listener.endpoint);
        let dialled = tunnel::dial(endpoint, self.identity, dial, |_| Ok(())).await;
        if dialled.is_ok() && listener.is_none() {
            self.is_endpoint_reachable.set(true);
        }
        dialled.map(|(connection, _)| connection).map_err(|error| SeedError::failed(seed, error))
    }
}

impl Listener {
    fn start(endpoint: Endpoint) -> Self {
        let (sender, updates) = mpsc::channel(1);
        let serve = move |connection: Connection, _| {
            let sender = sender.clone();
            async move {
                // The other node may be waiting for documents too, and must not wait for an answer.
                let refusing = async { while connection.accept_bi().await.is_ok() {} };
                let copying = async {
                    records(&connection, u64::MAX).await?;
                    sender.reserve().await?.send(records(&connection, 0).await?);
                    Ok::<_, BodyError>(())
                };
                tokio::select! {
                    biased;
                    copied = copying => if let Err(error) = copied {
                        tracing::debug!(%error, "cannot copy the history from a node that has dialled this one");
                    },
                    () = refusing => {}
                }
                connection.close(0u32.into(), CLOSE_REASON);
            }
        };
        let accepting =
            task::spawn("history listener", tunnel::accept(endpoint.clone(), None, |_| Ok(()), serve));
        Self { endpoint, updates, _accepting: accepting }
    }
}

fn bind(world: &World, identity: &Identity, address: SocketAddr) -> Result<Endpoint, HistoryStartError> {
    let server = identity.server_config()?;
    Ok(tunnel::bind(world, address, server, &identity.tunnel_secret(), TunnelPurpose::Control)?)
}

/// Returns the records that were modified after the entry at `since`.
async fn records(connection: &Connection, since: u64) -> Result<CatalogueUpdate, BodyError> {
    let stream = peers::copy_records(connection, since).await?;
    // A node without `[history]` does not respond.
    let decoded = (!stream.is_empty()).then(|| Pages::decode(stream)).transpose()?;
    Ok(decoded.map(|(update, _)| update).filter(|update| update.index > 0).ok_or("it has no history")?)
}

const CLOSE_REASON: &[u8] = b"waiting for documents";
const LISTEN_DELAY: Duration = Duration::from_secs(1);
/// Closed connections keep their socket for three round trips.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(10);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
