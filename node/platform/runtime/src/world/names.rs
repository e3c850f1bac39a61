//! Resolves names as the machine does: with its hosts file, then with DNS. Follows changes of its
//! configuration files.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use graticule_node_base::resolved::{Instance, Resolved};
use tokio::sync::{OnceCell, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{NameRecord, Names};

mod hosts;
mod servers;
mod sources;
#[cfg(test)]
mod tests;

use servers::Servers;
use sources::{Files, Sources};

/// Looks names up in the hosts file and DNS.
#[derive(derive_more::Debug)]
#[debug("SystemNames {{ files: {files:?}, .. }}")]
pub(super) struct SystemNames {
    files: Files,
    /// DNS servers for backends that replace the machine's own, or why they cannot be used.
    chosen: Option<Result<Arc<Servers>, String>>,
    /// Read at the first lookup: a node that has only addresses in its configuration needs none.
    sources: OnceCell<ArcSwap<Sources>>,
    /// Limits the threads that wait for the operating system, which cannot be interrupted.
    system_lookups: Arc<Semaphore>,
}

impl SystemNames {
    /// Looks up backends with `servers`, or with the machine's own servers if there are none.
    pub(super) fn with_servers(servers: &[SocketAddr]) -> Self {
        let files = Files { hosts: "/etc/hosts".into(), resolv_conf: "/etc/resolv.conf".into() };
        Self::with_files(files, servers)
    }

    fn with_files(files: Files, servers: &[SocketAddr]) -> Self {
        let make = || Servers::at(servers).map(Arc::new).map_err(|error| error.to_string());
        let chosen = (!servers.is_empty()).then(make);
        Self {
            files,
            chosen,
            sources: OnceCell::new(),
            system_lookups: Arc::new(Semaphore::new(SYSTEM_LOOKUPS_MAX)),
        }
    }

    async fn sources(&self) -> io::Result<&ArcSwap<Sources>> {
        let files = self.files.clone();
        let read = move || spawn_blocking(move || ArcSwap::from_pointee(Sources::new(files.read(), None)));
        Ok(self.sources.get_or_try_init(read).await?)
    }

    /// Returns the addresses of `name`: from the hosts file, or else from the `chosen` servers or the
    /// machine's own.
    async fn find(&self, name: &str, chosen: Option<&Result<Arc<Servers>, String>>) -> io::Result<Resolved> {
        let sources = self.sources().await?;
        loop {
            let current = sources.load_full();
            let found = match (current.hosts.addresses(name), chosen.unwrap_or(&current.servers)) {
                (Some(addresses), _) => Ok(Resolved { addresses, ttl: Duration::MAX, failed: None }),
                (None, Ok(servers)) => servers.lookup(name).await,
                (None, Err(error)) => Err(io::Error::other(format!("no DNS servers: {error}"))),
            };
            // Results of outdated files must not replace those of the current ones, so the lookup is
            // repeated.
            if Arc::ptr_eq(&current, &sources.load()) {
                return found?.reachable(has_route).ok_or_else(|| io::ErrorKind::NetworkUnreachable.into());
            }
        }
    }
}

#[async_trait]
impl Names for SystemNames {
    async fn resolve(&self, host_and_port: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host_and_port.parse() {
            return Ok(vec![address]);
        }
        if let Some((host, port)) = host_and_port.rsplit_once(':')
            && let Ok(port) = port.parse()
            && let Ok(found) = self.find(host, None).await
        {
            return Ok(found.addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect());
        }
        // The operating system may have further sources, such as mDNS.
        let permit = Arc::clone(&self.system_lookups).acquire_owned().await.map_err(io::Error::other)?;
        let host_and_port = host_and_port.to_owned();
        spawn_blocking(move || {
            let _permit = permit;
            Ok(host_and_port.to_socket_addrs()?.collect())
        })
        .await?
    }

    async fn lookup(&self, name: &str) -> io::Result<Resolved> {
        self.find(name, self.chosen.as_ref()).await
    }

    async fn targets(&self, name: &str, kind: NameRecord) -> io::Result<Vec<String>> {
        let sources = self.sources().await?.load_full();
        match self.chosen.as_ref().unwrap_or(&sources.servers) {
            Ok(servers) => servers.targets(name, kind).await,
            Err(error) => Err(io::Error::other(format!("no DNS servers: {error}"))),
        }
    }

    async fn lookup_srv(&self, name: &str) -> io::Result<(Vec<Instance>, Duration)> {
        let current = self.sources().await?.load_full();
        match self.chosen.as_ref().unwrap_or(&current.servers) {
            Ok(servers) => servers.lookup_srv(name).await,
            Err(error) => Err(io::Error::other(format!("no DNS servers: {error}"))),
        }
    }

    async fn changed(&self) {
        let mut seen = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(sources) = self.sources.get() else { continue };
            let files = self.files.clone();
            let current = sources.load_full();
            let Ok(contents) = spawn_blocking(move || files.read()).await else { continue };
            if current.has_contents(&contents) {
                seen = None;
            } else if seen.as_ref() != Some(&contents) {
                // The file may be half written, or missing for a moment while it is replaced.
                seen = Some(contents);
            } else if let Ok(new) = spawn_blocking(move || Sources::new(contents, Some(&current))).await {
                sources.store(Arc::new(new));
                tracing::info!("name resolution files changed; repeating lookups");
                return;
            }
        }
    }
}

/// Returns whether this machine has a route to an address. Sends nothing.
fn has_route(address: IpAddr) -> bool {
    let any = match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((address, DISCARD_PORT))).is_ok()
}

/// How often the files are compared with the contents in use. A change counts when it is seen twice.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Half of the threads that the runtime has for blocking calls.
const SYSTEM_LOOKUPS_MAX: usize = 256;
const DISCARD_PORT: u16 = 9;
