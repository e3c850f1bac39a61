//! Asks the kernel how large the packets to an address may be.

use std::net::SocketAddr;

/// Returns the MTU of the route to `address`. Connecting a UDP socket sends nothing.
#[cfg(target_os = "linux")]
pub(super) fn mtu(mut address: SocketAddr) -> Option<u32> {
    use std::net::{Ipv4Addr, Ipv6Addr, UdpSocket};

    use rustix::net::sockopt;

    address.set_ip(address.ip().to_canonical());
    let socket = match address {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = socket.ok()?;
    socket.connect(address).ok()?;
    if address.is_ipv4() { sockopt::ip_mtu(&socket) } else { sockopt::ipv6_mtu(&socket) }.ok()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn mtu(_: SocketAddr) -> Option<u32> {
    None
}
