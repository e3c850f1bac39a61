//! Chooses `mesh.advertise` and `mesh.listen` for a new node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Parses the value of `--advertise`.
pub(super) fn parse(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, PORT_DEFAULT)));
    address.map_err(|_| "expected an IP address with an optional port, such as 10.0.0.7 or [fd00::7]:7400")
}

/// Returns this machine's address on the route to `destination`, with the default port. Nothing is sent.
pub(super) fn towards(destination: SocketAddr) -> io::Result<SocketAddr> {
    let socket = UdpSocket::bind((wildcard(destination), 0))?;
    socket.connect(destination)?;
    Ok(SocketAddr::new(socket.local_addr()?.ip(), PORT_DEFAULT))
}

/// Returns the address to listen on. Behind NAT, no interface has the advertised one.
pub(super) fn listen(advertise: SocketAddr) -> SocketAddr {
    if advertise.ip().is_loopback() {
        advertise
    } else {
        SocketAddr::new(wildcard(advertise), advertise.port())
    }
}

fn wildcard(address: SocketAddr) -> IpAddr {
    if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// `mesh.advertise` of the starter configuration: an address for documentation, which only a default route covers.
pub(super) const PLACEHOLDER: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7)), PORT_DEFAULT);
const PORT_DEFAULT: u16 = 7400;
