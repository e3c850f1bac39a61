//! Copies records of the history from seeds, before the node has joined the mesh.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_ok;
use graticule_node_core::config::NodeConfig;
use graticule_node_core::history::{CatalogueUpdate, Request, Response};
use quinn::{Connection, Endpoint};
use tokio::time::timeout;

use crate::identity::{ExpectedPeer, Identity};
use crate::peers;
use crate::tunnel::{self, Dial, TunnelPurpose};
use crate::world::World;

/// The seeds of this node, and a temporary endpoint to dial them.
pub(super) struct Seeds<'a> {
    world: World,
    identity: &'a Identity,
    endpoint: Endpoint,
    names: Vec<String>,
}

impl<'a> Seeds<'a> {
    pub(super) fn new(world: &World, config: &NodeConfig, identity: &'a Identity) -> Result<Self, String> {
        let server =
            (identity.server_config().map_err(|error| error.to_string())?, &identity.tunnel_secret());
        let address = SocketAddr::new(config.mesh.listen.ip(), 0);
        let endpoint = tunnel::bind(world, address, server, TunnelPurpose::Control);
        let endpoint = endpoint.map_err(|error| error.to_string())?;
        let names = config.mesh.seeds.iter().map(ToString::to_string).collect();
        Ok(Self { world: world.clone(), identity, endpoint, names })
    }

    /// Returns the records after the entry at `index`, from the fastest seed that has any.
    pub(super) async fn records_since(&self, index: u64) -> Result<CatalogueUpdate, String> {
        if self.names.is_empty() {
            return Err("there is no seed".to_owned());
        }
        let copying = self.names.iter().map(|seed| Box::pin(self.records_of(seed, index)));
        select_ok(copying).await.map(|(update, _)| update)
    }

    async fn records_of(&self, seed: &str, index: u64) -> Result<CatalogueUpdate, String> {
        let connected = timeout(CONNECT_TIMEOUT, self.connect(seed)).await;
        let connection = connected.map_err(|_| format!("{seed} has not responded in time"))??;
        let response = peers::call_history(&connection, &Request::Since(index)).await;
        match response.and_then(|response| Ok(Response::decode(&response)?)) {
            Ok(Response::Update { update, .. }) if update.index > index => Ok(update),
            Ok(_) => Err(format!("{seed} has no newer documents")),
            Err(error) => Err(format!("{seed}: {error}")),
        }
    }

    async fn connect(&self, seed: &str) -> Result<Connection, String> {
        let addresses = self.world.names.resolve(seed).await.map_err(|error| format!("{seed}: {error}"))?;
        let address = addresses.first().copied().ok_or_else(|| format!("{seed} has no address"))?;
        let (expect, carries) = (ExpectedPeer::ANY, TunnelPurpose::Control);
        let dial = Dial { address, expect, expected_rtt: Duration::from_millis(100), carries };
        let dialled = tunnel::dial(&self.endpoint, self.identity, dial, |_| Ok(())).await;
        dialled.map(|(connection, _)| connection).map_err(|error| format!("{seed}: {error}"))
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
