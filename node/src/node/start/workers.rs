//! Starts the workers of a node one after the other, and waits until each has bound its sockets.

use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_config::config::NodeConfig;
use graticule_node_dns::server::DnsSettings;
use graticule_node_dns_core::RateLimiter;
use graticule_node_link::tunnel::Congestion;
use graticule_node_policy::policy::ListenerName;
use graticule_node_proxy::gateway::{GatewaySettings, Recorders};
use graticule_node_proxy::ingress::{GroupMember, Http3Config, IngressLimits};
use graticule_node_runtime::task::{self, Threads};
use graticule_node_state::Phase;
use graticule_node_tls::certificates::ListenerCertificates;
use rand::RngExt;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::node::resources::Resources;
use crate::node::worker::{self, ClientAddresses, ClientListeners, WorkerSetup, workers};
use crate::node::{StartError, Worker};

/// The running workers, and the addresses at which all of them accept clients.
pub(super) struct StartedWorkers {
    pub(super) running: Vec<Worker>,
    pub(super) clients: ClientAddresses,
}

/// Starts all workers. Each has its own `recorders`.
pub(super) async fn start(
    resources: &Resources,
    recorders: impl Fn() -> Recorders,
    phases: watch::Receiver<Phase>,
) -> Result<StartedWorkers, StartError> {
    let tls_at = |listener| {
        let configs = certificates_at(resources, listener).map(ListenerCertificates::server_configs);
        configs.transpose().map_err(StartError::tls)
    };
    let tls = tls_at(None)?;
    let mut named = Vec::new();
    for listener in &resources.config.ingress.listeners {
        named.push((listener.clone(), tls_at(Some(listener.name))?));
    }
    let mut started = StartedWorkers { running: Vec::new(), clients: exclusive_addresses(resources)? };
    let dns = dns_settings(resources)?;
    let mut http3 = http3_configs(resources)?.into_iter();
    for index in 0..workers(&resources.config) {
        let listeners = ClientListeners {
            http: started.clients.http,
            https: started.clients.https.zip(tls.clone()),
            named: named.clone(),
            http3: http3.next(),
            announces_http3: resources.config.ingress.http3,
            redirect_port: resources.config.ingress.redirect_port,
            tcp: resources.config.ingress.tcp.clone(),
            // On a single thread, further sockets gain nothing.
            dns: dns.clone().filter(|_| index == 0 || resources.threads != Threads::This),
            proxy_protocol_networks: resources.config.ingress.proxy_protocol.as_slice().into(),
        };
        let setup = setup(resources, index, listeners, recorders())?;
        let (ready, is_ready) = oneshot::channel();
        started.running.push(spawn(setup, ready, phases.clone(), resources.threads)?);
        started.clients = bound(index, is_ready).await?;
    }
    Ok(started)
}

/// Returns `None` if the node has no HTTPS.
fn certificates_at(resources: &Resources, listener: Option<ListenerName>) -> Option<ListenerCertificates> {
    let shared = Arc::clone(&resources.shared);
    let is_concealed = move |host: &str| shared.snapshot().policy.claims.is_only_elsewhere(listener, host);
    Some(ListenerCertificates::new(resources.certificates.clone()?, listener, is_concealed))
}

/// Returns the configured addresses for clients. Fails if another process listens on one of them.
fn exclusive_addresses(Resources { world, config, .. }: &Resources) -> Result<ClientAddresses, StartError> {
    let http = config.ingress.http;
    let https = config.ingress.https.as_ref().map(|(listen, _)| *listen);
    let others = config.ingress.named_addresses().chain(config.ingress.tcp.iter().copied());
    // Workers bind with `SO_REUSEPORT`, so another such process could take some clients. A bind without
    // it fails then.
    for address in std::iter::once(http).chain(https).chain(others) {
        drop(worker::listen(world, address, false)?);
    }
    Ok(ClientAddresses { http, https })
}

/// Returns the configuration of each worker that listens for HTTP/3. Fails if another process uses the port.
fn http3_configs(resources: &Resources) -> Result<Vec<Http3Config>, StartError> {
    let Resources { world, config, threads, .. } = resources;
    let (true, Some((address, _)), Some(certificates)) =
        (config.ingress.http3, &config.ingress.https, certificates_at(resources, None))
    else {
        return Ok(Vec::new());
    };
    drop(world.net.bind_udp(*address).map_err(|error| StartError::Http3(*address, error))?);
    let tls = certificates.http3_server_config().map_err(StartError::tls)?;
    // On a single thread, further sockets gain nothing.
    let sockets = if *threads == Threads::This { 1 } else { workers(config) as u8 };
    let configure = |member| Http3Config {
        member,
        tls: Arc::clone(&tls),
        proxy_protocol_networks: config.ingress.proxy_protocol.as_slice().into(),
    };
    Ok(GroupMember::group(sockets).into_iter().map(configure).collect())
}

/// Returns `None` if the node is no name server. Fails if another process uses one of the addresses.
fn dns_settings(
    Resources { world, config, name_server, .. }: &Resources,
) -> Result<Option<DnsSettings>, StartError> {
    let addresses = config.ingress.dns.clone();
    for &address in &addresses {
        drop(worker::listen(world, address, false)?);
        drop(world.net.bind_datagrams(address, false).map_err(|error| StartError::Listen(address, error))?);
    }
    let limits = config.ingress.limits;
    Ok((!addresses.is_empty()).then(|| DnsSettings {
        state: Arc::clone(name_server),
        addresses,
        limiter: Arc::new(RateLimiter::new(
            limits.dns_responses_per_second_max,
            world.random.generator().random(),
        )),
        connections_max: (limits.dns_connections_max as usize / workers(config)).max(1),
    }))
}

fn setup(
    resources: &Resources,
    index: usize,
    listeners: ClientListeners,
    recorders: Recorders,
) -> Result<WorkerSetup, StartError> {
    let config = &resources.config;
    Ok(WorkerSetup {
        world: resources.world.clone(),
        shared: Arc::clone(&resources.shared),
        identity: resources.identity.clone(),
        listeners,
        mesh: worker_address(config.mesh.listen, index)?,
        workers: workers(config) as u16,
        congestion: Congestion::new(config.mesh.congestion_control, &resources.world),
        limits: limits(config),
        settings: GatewaySettings { certificates: resources.certificates.clone(), ..settings(config, index) },
        links: resources.pools.clone(),
        recorders,
    })
}

/// Waits until a worker has bound its sockets, and returns its addresses for clients.
async fn bound(
    index: usize,
    ready: oneshot::Receiver<Result<ClientAddresses, StartError>>,
) -> Result<ClientAddresses, StartError> {
    timeout(worker::START_DEADLINE, ready)
        .await
        .map_err(|_| StartError::Thread(format!("worker {index} did not start in time")))?
        .map_err(|_| StartError::Thread(format!("worker {index} ended while it started")))?
}

fn worker_address(control: SocketAddr, index: usize) -> Result<SocketAddr, StartError> {
    let port = u16::try_from(index + 1).ok().and_then(|offset| control.port().checked_add(offset));
    let port = port.filter(|_| control.port() != 0).ok_or_else(|| {
        let message = "mesh.listen needs a port with one more free after it for each worker";
        StartError::Listen(control, std::io::Error::other(message))
    })?;
    Ok(SocketAddr::new(control.ip(), port))
}

fn spawn(
    setup: WorkerSetup,
    ready: oneshot::Sender<Result<ClientAddresses, StartError>>,
    phases: watch::Receiver<Phase>,
    threads: Threads,
) -> Result<Worker, StartError> {
    if threads == Threads::This {
        return Ok(Worker::Here { _task: task::spawn("worker", worker::run(setup, ready, phases)) });
    }
    let name = format!("worker-{}", setup.settings.worker);
    let thread = std::thread::Builder::new().name(name).spawn(move || match task::local_runtime() {
        Ok(runtime) => runtime.block_on(worker::run(setup, ready, phases)),
        Err(error) => tracing::error!(%error, "cannot create the runtime of a worker"),
    });
    thread.map(|thread| Worker::Thread(Some(thread))).map_err(StartError::thread)
}

pub(super) fn limits(config: &NodeConfig) -> IngressLimits {
    let mut client = config.ingress.limits;
    client.connections_max = (client.connections_max / workers(config) as u32).max(1);
    IngressLimits {
        client,
        http2: config.ingress.http2,
        growth_bytes_max: config.worker_limits.growth_bytes_max,
    }
}

pub(super) fn settings(config: &NodeConfig, worker: usize) -> GatewaySettings {
    let listened = config.ingress.https.as_ref().map(|(listen, _)| listen.port());
    GatewaySettings {
        client_address: config.ingress.client_address.clone(),
        body_timeout: config.ingress.limits.body_timeout,
        buffered_bytes_max: config.ingress.limits.buffered_bytes_max as usize,
        encoders_max: config.worker_limits.encoders_max,
        open_timeout: config.mesh.open_timeout,
        requests_in_flight_max: (config.requests_in_flight_max / workers(config) as u32).max(1),
        tcp_timeout: config.ingress.limits.tcp_timeout,
        admin_port: config.admin.listen.port(),
        certificates: None,
        alt_svc: None,
        listeners: config.ingress.listeners.clone(),
        worker,
        name: config.name.clone(),
        ready_path: config.ingress.ready_path.clone(),
        https_port: config.ingress.redirect_port.or(listened).filter(|port| *port != HTTPS_PORT),
    }
}

/// The default port of HTTPS.
const HTTPS_PORT: u16 = 443;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_port_must_be_followed_by_worker_ports() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(worker_address(at(7_400), 1).unwrap(), at(7_402));
        for (port, index) in [(0, 0), (u16::MAX, 0), (u16::MAX - 1, 1), (7_400, usize::from(u16::MAX))] {
            let text = worker_address(at(port), index).unwrap_err().to_string();
            assert!(text.contains("one more free after it for each worker"), "{text}");
        }
    }
}
