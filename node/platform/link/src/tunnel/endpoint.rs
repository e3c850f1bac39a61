//! Binds QUIC endpoints, which accept and dial on the same UDP port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_runtime::world::World;
use graticule_node_tls::identity::TunnelSecret;
use quinn::{Endpoint, EndpointConfig, ServerConfig, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use rand::RngCore;

use super::Congestion;
use super::transport::{TransportSettings, TunnelPurpose, transport};

/// The error if an endpoint cannot be bound, with advice for the operator.
#[derive(Debug, thiserror::Error)]
#[error("cannot bind UDP {address}: {error}; {}", advice(.error))]
pub struct EndpointError {
    address: SocketAddr,
    error: std::io::Error,
}

fn advice(error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::AddrNotAvailable {
        "assign this address to an interface of this machine first, or choose another in `mesh.listen`"
    } else {
        "choose another address in `mesh.listen`, or stop what has this one; each worker takes one port behind it"
    }
}

/// Binds an endpoint at `address` that accepts tunnels of the given kind with the TLS configuration
/// `server`.
///
/// If the node was restarted with the same `secret`, connections from before the restart are reset when
/// the peer sends the next packet.
pub fn bind(
    world: &World,
    address: SocketAddr,
    server: ServerConfig,
    secret: &TunnelSecret,
    carries: TunnelPurpose,
) -> Result<Endpoint, EndpointError> {
    let server = with_transport(server, carries, carries != TunnelPurpose::Control);
    let config = config(world, secret, address.port());
    world
        .net
        .bind_udp(address)
        .and_then(|socket| {
            Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
        })
        .map_err(|error| EndpointError { address, error })
}

/// Returns the configuration for accepting request tunnels from releases without credit.
pub fn without_credit(server: ServerConfig, congestion: Congestion) -> Arc<ServerConfig> {
    Arc::new(with_transport(server, TunnelPurpose::Requests(congestion), false))
}

fn with_transport(mut server: ServerConfig, carries: TunnelPurpose, has_credit: bool) -> ServerConfig {
    server.migration(false);
    server.transport_config(transport(TransportSettings {
        initial_rtt: UNKNOWN_RTT,
        carries,
        dialled: false,
        has_credit,
    }));
    server
}

fn config(world: &World, secret: &TunnelSecret, port: u16) -> EndpointConfig {
    let mut seed = [0; 32];
    world.random.generator().fill_bytes(&mut seed);
    let mut config = EndpointConfig::new(Arc::new(secret.reset_key(port)));
    let connection_ids = secret.connection_id_key(port);
    config
        .rng_seed(Some(seed))
        .cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(connection_ids)))
        .min_reset_interval(RESET_INTERVAL);
    config
}

/// The minimum interval between stateless resets. Within a second, the tunnels of 200 peers can be
/// reset.
const RESET_INTERVAL: Duration = Duration::from_millis(1);
/// The initial round trip of accepted connections, whose origin is unknown.
const UNKNOWN_RTT: Duration = Duration::from_millis(100);
