//! Binds QUIC endpoints, which accept and dial on the same UDP port.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_node_mesh::packet_size::DATAGRAM_BYTES_MAX;
use graticule_node_runtime::world::{Datagram, Net, World};
use graticule_node_tls::identity::TunnelSecret;
use quinn::{AsyncUdpSocket, Endpoint, EndpointConfig, ServerConfig, TokioRuntime};
use quinn_proto::HashedConnectionIdGenerator;
use rand::Rng;

use super::detours::{MeshSocket, in_family_of};
use super::transport::{TransportSettings, TunnelPurpose, transport};
use super::{Congestion, DetourSocket, Detours};

/// The error if an endpoint cannot be bound, with advice for the operator.
#[derive(Debug, thiserror::Error)]
#[error("cannot bind UDP {address}: {error}; {}", advice(.error))]
pub struct EndpointError {
    address: SocketAddr,
    error: io::Error,
}

fn advice(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::AddrNotAvailable {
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
    let socket = world.net.bind_udp(address);
    socket
        .and_then(|socket| start(world, socket, address, server, secret, carries))
        .map_err(|error| EndpointError { address, error })
}

/// One of the ports of a running node, whose tunnels can take detours.
#[derive(Debug)]
pub struct MeshPort<'a> {
    pub address: SocketAddr,
    /// Its offset from the control port.
    pub number: u8,
    pub detours: &'a Arc<Detours>,
}

impl MeshPort<'_> {
    /// Like [`bind`]. Also returns the socket, for [`bind_spare`].
    pub fn bind(
        self,
        world: &World,
        server: ServerConfig,
        secret: &TunnelSecret,
        carries: TunnelPurpose,
    ) -> Result<(Endpoint, Arc<DetourSocket>), EndpointError> {
        let Self { address, number, detours } = self;
        let failed = |error| EndpointError { address, error };
        let socket = world.net.bind_udp(address).map_err(failed)?;
        let socket = Arc::new(
            DetourSocket::new(socket, number, Arc::clone(detours), Arc::clone(&world.clock))
                .map_err(failed)?,
        );
        let registered: Weak<dyn MeshSocket> = Arc::<DetourSocket>::downgrade(&socket);
        detours.register(number, &registered);
        let endpoint = start(world, Arc::<DetourSocket>::clone(&socket), address, server, secret, carries)
            .map_err(failed)?;
        Ok((endpoint, socket))
    }
}

/// Binds an endpoint at any free port beside the socket `usual`, which can have only one. It only dials.
pub fn bind_spare(world: &World, usual: &DetourSocket, secret: &TunnelSecret) -> io::Result<Endpoint> {
    let socket = world.net.bind_udp(SocketAddr::new(usual.local_addr()?.ip(), 0))?;
    let port = socket.local_addr()?.port();
    let socket =
        usual.add_spare(socket, HashedConnectionIdGenerator::from_key(secret.connection_id_key(port)))?;
    let config = config(world, secret, port, true);
    Endpoint::new_with_abstract_socket(config, None, socket, Arc::new(TokioRuntime))
}

/// Sends a datagram from a free port of `own_ip`, to which no NAT or firewall has seen the receiver send anything.
pub fn send_from_new_port(
    world: &World,
    own_ip: IpAddr,
    destination: SocketAddr,
    contents: &[u8],
) -> io::Result<()> {
    let local = SocketAddr::new(own_ip, 0);
    let datagram =
        Datagram { destination: in_family_of(local, destination), source: None, contents: contents.to_vec() };
    // Unlike a socket for QUIC, this one sends at once, and logs nothing if a private address has no route.
    world.net.bind_datagrams(local, false)?.send(&[datagram]);
    Ok(())
}

fn start(
    world: &World,
    socket: Arc<dyn AsyncUdpSocket>,
    address: SocketAddr,
    server: ServerConfig,
    secret: &TunnelSecret,
    carries: TunnelPurpose,
) -> io::Result<Endpoint> {
    let is_for_requests = !carries.is_control();
    let server = with_transport(server, carries, address);
    let config = config(world, secret, address.port(), is_for_requests);
    Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(TokioRuntime))
}

/// Configures each request tunnel that an endpoint accepts.
#[derive(Debug, Clone)]
pub struct RequestAcceptor {
    pub server: ServerConfig,
    pub congestion: Congestion,
    pub net: Arc<dyn Net>,
}

impl RequestAcceptor {
    pub(super) fn config(&self, peer: SocketAddr) -> Arc<ServerConfig> {
        let carries =
            TunnelPurpose::Requests { congestion: self.congestion, route_mtu: self.net.route_mtu(peer) };
        Arc::new(with_transport(self.server.clone(), carries, peer))
    }
}

/// A tunnel follows its dialler to another address, which a NAT may give it at any time.
fn with_transport(mut server: ServerConfig, carries: TunnelPurpose, address: SocketAddr) -> ServerConfig {
    server.migration(true);
    server.transport_config(transport(TransportSettings {
        initial_rtt: UNKNOWN_RTT,
        carries,
        dialled: false,
        address,
    }));
    server
}

fn config(world: &World, secret: &TunnelSecret, port: u16, takes_jumbo_frames: bool) -> EndpointConfig {
    let mut seed = [0; 32];
    world.random.generator().fill_bytes(&mut seed);
    let mut config = EndpointConfig::new(Arc::new(secret.reset_key(port)));
    let connection_ids = secret.connection_id_key(port);
    config
        .rng_seed(Some(seed))
        // The bit tells QUIC from the datagrams of detours.
        .grease_quic_bit(false)
        .cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(connection_ids)))
        .min_reset_interval(RESET_INTERVAL);
    if takes_jumbo_frames {
        // Fails only for sizes that UDP or QUIC forbid.
        let _ = config.max_udp_payload_size(DATAGRAM_BYTES_MAX);
    }
    config
}

/// The minimum interval between stateless resets. Within a second, the tunnels of 200 peers can be
/// reset.
const RESET_INTERVAL: Duration = Duration::from_millis(1);
/// The initial round trip of accepted connections, whose origin is unknown.
const UNKNOWN_RTT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
