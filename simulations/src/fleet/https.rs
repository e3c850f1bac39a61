//! TLS clients of a fleet that gets its certificates from the simulated ACME authority.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_runtime::world::{Stream, World};
use graticule_node_tls::identity::WallClock;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{Fleet, Machine, absent};
use crate::Host;
use crate::plan::HTTPS_PORT;

impl Fleet {
    /// Returns the certificate that a client of `edge` gets for a host name. Fails unless it is valid.
    pub async fn certificate(&self, edge: &str, host: &str) -> io::Result<CertificateDer<'static>> {
        let machine = self.machine(edge)?;
        let world = self.client(machine.region())?.world();
        let address = *machine.host().addresses().first().ok_or_else(|| absent("address of", edge))?;
        let connecting = async {
            let stream = world.net.connect((address, HTTPS_PORT).into()).await?;
            handshake(stream, self.tls_config(&world)?, host).await
        };
        let stream = timeout(HANDSHAKE_TIME_MAX, Box::pin(connecting)).await??;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        chain.first().cloned().ok_or_else(|| absent("certificate for", host))
    }

    /// Waits until clients of all running nodes get a valid certificate for a host name, and returns how long
    /// that took.
    pub async fn wait_for_certificate(&self, host: &str, limit: Duration) -> io::Result<Duration> {
        let began = Instant::now();
        for machine in self.machines().filter(|machine| machine.is_running()) {
            let node = machine.name();
            while let Err(error) = self.certificate(node, host).await {
                if began.elapsed() > limit {
                    let message = format!("no certificate for {host} at {node} within {limit:?}: {error}");
                    return Err(io::Error::new(io::ErrorKind::TimedOut, message));
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
        Ok(began.elapsed())
    }

    /// Makes a host name resolve to all running nodes that are not behind NAT.
    pub fn point_at_nodes(&self, host: &str) {
        let is_public =
            |machine: &&Machine| self.plan.public_regions().any(|region| region.name == machine.region());
        let hosts = self.machines().filter(is_public).map(Machine::host).filter(|host| host.is_up());
        let addresses: Vec<_> = hosts.flat_map(Host::addresses).copied().collect();
        self.simulation.name(host, &addresses);
    }

    /// Returns the configuration of a new client that trusts only the ACME authority.
    pub(crate) fn tls_config(&self, world: &World) -> io::Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.acme()?.root().der().clone()).map_err(io::Error::other)?;
        Ok(Arc::new(config_builder(world)?.with_root_certificates(roots).with_no_client_auth()))
    }
}

pub(super) fn config_builder(world: &World) -> io::Result<ConfigBuilder<ClientConfig, WantsVerifier>> {
    let clock = WallClock(Arc::clone(&world.clock));
    ClientConfig::builder_with_details(Arc::new(default_provider()), Arc::new(clock))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)
}

pub(crate) async fn handshake(
    stream: Stream,
    config: Arc<ClientConfig>,
    host: &str,
) -> io::Result<TlsStream<Stream>> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    // The future is large, and would otherwise be part of every cleartext request.
    Box::pin(TlsConnector::from(config).connect(name, stream)).await
}

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
