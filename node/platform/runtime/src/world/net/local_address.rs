//! Asks the kernel whether an address is one of this machine.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

use rustix::io::Errno;

/// Returns whether the machine can send from `address` to `address`. Connecting a UDP socket sends nothing.
///
/// Binding alone proves nothing, because `ip_nonlocal_bind` permits it for every address.
pub(super) fn is_local(address: IpAddr) -> io::Result<bool> {
    // IPv6 prefers the destination as the source (RFC 6724, rule 1). IPv4 would select the primary address of an
    // interface for its others, but finds no route from a source that the machine does not have.
    let source = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };
    let selected = UdpSocket::bind((source, 0)).and_then(|socket| {
        socket.connect((address, DISCARD_PORT))?;
        socket.local_addr()
    });
    match selected {
        Ok(selected) => Ok(selected.ip() == address),
        Err(error) if is_exhaustion(&error) => Err(error),
        Err(_) => Ok(false),
    }
}

/// Returns whether an error is a lack of descriptors, ports or memory, which says nothing about the address.
fn is_exhaustion(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::OutOfMemory | ErrorKind::WouldBlock)
        || matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOBUFS))
}

const DISCARD_PORT: u16 = 9;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_local_and_an_address_for_documentation_is_not() {
        assert!(is_local([127, 0, 0, 1].into()).unwrap());
        assert!(!is_local([203, 0, 113, 77].into()).unwrap());
    }
}
