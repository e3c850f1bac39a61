//! Connects to a collector through the node's [`World`].

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_config::config::OtlpTarget;
use graticule_node_runtime::world::{Stream, World};
use graticule_node_tls::http_client::{Destinations, HttpClient, HttpError, ProxyUse, Server};
use graticule_node_tls::received_alert::ReceivedAlert;
use tokio::time::timeout;

use super::credentials::Credentials;

pub(super) struct Dialer {
    pub(super) world: World,
    pub(super) target: OtlpTarget,
    pub(super) credentials: Credentials,
    http_client: HttpClient,
    has_unusable_files: bool,
    /// The addresses by the last successful lookup, beginning with the one that last accepted a connection.
    pub(super) addresses: Vec<SocketAddr>,
    /// The TLS alert that has ended the last connection after its handshake.
    pub(super) alert: ReceivedAlert,
}

impl Dialer {
    pub(super) fn new(world: World, target: OtlpTarget, credentials: Credentials) -> Self {
        // A proxy would deliver the records to its own machine, which may be in another country.
        let proxy_use = if target.url.is_loopback() { ProxyUse::Never } else { ProxyUse::FromEnvironment };
        let http_client = HttpClient::new(world.clone(), Destinations::Any, proxy_use);
        Self {
            world,
            target,
            credentials,
            http_client,
            has_unusable_files: false,
            addresses: Vec::new(),
            alert: ReceivedAlert::default(),
        }
    }

    /// Opens a connection, with TLS if the endpoint has it. The caller must set a deadline.
    pub(super) async fn connect(&mut self) -> Result<Stream, HttpError> {
        self.reload_credentials();
        self.alert.clear();
        let is_direct = self.http_client.proxy_for(&self.target.url).is_none();
        if is_direct {
            self.resolve().await?;
        }
        let server = Server { url: &self.target.url, tls: self.credentials.tls.as_ref(), networks: None };
        let stream = if is_direct {
            self.http_client.connect_directly(server, &mut self.addresses, CONNECT_TIMEOUT).await
        } else {
            self.http_client.connect(server).await
        };
        Ok(self.alert.watch(stream?))
    }

    /// Returns the value for the `Host` header, without the trailing dot of an absolute DNS name.
    pub(super) fn authority(&self) -> String {
        self.target.url.authority.as_str().trim_end_matches('.').replace(".:", ":")
    }

    fn reload_credentials(&mut self) {
        let read = Credentials::read(&self.world, &self.target);
        let was_unusable = std::mem::replace(&mut self.has_unusable_files, read.is_err());
        match read {
            Ok(credentials) => self.credentials = credentials,
            Err(error) if !was_unusable => tracing::warn!(%error, "keeping the previous credentials"),
            Err(_) => {}
        }
    }

    /// Looks up the addresses. If the lookup fails, keeps the last known ones: telemetry is needed most in an outage.
    async fn resolve(&mut self) -> Result<(), HttpError> {
        let name = self.target.url.host_and_port();
        let resolving = timeout(self.target.timeout * 2 / 5, self.world.names.resolve(&name));
        match resolving.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(found) if !found.is_empty() => {
                let last = self.addresses.first().copied();
                self.addresses = found;
                self.addresses.sort_by_key(|address| Some(*address) != last);
            }
            Err(error) if self.addresses.is_empty() => return Err(HttpError::Resolve(error)),
            _ => {}
        }
        if self.target.url.is_loopback() {
            // DNS may answer for `localhost` too, and the tenants' rules take that name for this machine.
            self.addresses.retain(|address| address.ip().is_loopback());
        }
        Ok(())
    }
}

/// How long connecting to an address may take if there is another address to try.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
