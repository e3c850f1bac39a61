//! Connects to a collector through the node's [`World`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::BodyError;
use graticule_node_config::config::OtlpTarget;
use graticule_node_runtime::world::{Stream, World};
use graticule_node_tls::http_client::{self, HttpError, NO_ADDRESS};
use tokio::time::timeout;

use super::credentials::Credentials;

pub(super) struct Dialer {
    pub(super) world: World,
    pub(super) target: OtlpTarget,
    pub(super) credentials: Credentials,
    has_unusable_files: bool,
    /// The addresses by the last successful lookup, beginning with the one that last accepted a connection.
    pub(super) addresses: Vec<SocketAddr>,
}

impl Dialer {
    pub(super) fn new(world: World, target: OtlpTarget, credentials: Credentials) -> Self {
        Self { world, target, credentials, has_unusable_files: false, addresses: Vec::new() }
    }

    /// Opens a connection, with TLS if the endpoint has it. The caller must set a deadline.
    pub(super) async fn connect(&mut self) -> Result<Stream, BodyError> {
        self.reload_credentials();
        self.resolve().await?;
        let stream = self.connect_to_any().await?;
        let Some(tls) = &self.credentials.tls else { return Ok(stream) };
        let secured = http_client::secure(stream, Arc::clone(tls), self.target.url.server_name()).await;
        secured.map_err(|error| match error {
            HttpError::Certificate(_) => {
                format!("{error}; name the roots of a private CA in `otlp.ca`").into()
            }
            _ => error.into(),
        })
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
    async fn resolve(&mut self) -> Result<(), BodyError> {
        let name = self.target.url.host_and_port();
        let resolving = timeout(self.target.timeout * 2 / 5, self.world.names.resolve(&name));
        match resolving.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(found) if !found.is_empty() => {
                let last = self.addresses.first().copied();
                self.addresses = found;
                self.addresses.sort_by_key(|address| Some(*address) != last);
            }
            Err(error) if self.addresses.is_empty() => return Err(error.into()),
            _ => {}
        }
        Ok(())
    }

    async fn connect_to_any(&mut self) -> Result<Stream, BodyError> {
        let mut failure = NO_ADDRESS.into();
        for (at, address) in self.addresses.iter().copied().enumerate() {
            let is_last = at + 1 == self.addresses.len();
            let limit = if is_last { self.target.timeout } else { CONNECT_TIMEOUT };
            match timeout(limit, self.world.net.connect(address)).await {
                Ok(Ok(stream)) => {
                    self.addresses.swap(0, at);
                    return Ok(stream);
                }
                Ok(Err(error)) => failure = format!("{address}: {error}").into(),
                Err(_) => failure = format!("{address}: no connection in time").into(),
            }
        }
        Err(failure)
    }
}

/// How long connecting to an address may take if there is another address to try.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
