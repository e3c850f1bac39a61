//! One worker's UDP socket for clients, with the QUIC endpoint behind it.

use std::cell::RefCell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use quinn::{AsyncUdpSocket, udp};
use quinn_proto::{EcnCodepoint, Endpoint, Transmit};

/// What the connections of one endpoint share.
pub(in crate::ingress) struct Port {
    pub(in crate::ingress) socket: Arc<dyn AsyncUdpSocket>,
    pub(in crate::ingress) endpoint: RefCell<Endpoint>,
    /// The datagrams that are about to be sent.
    pub(in crate::ingress) output: RefCell<Vec<u8>>,
}

/// A datagram of a client.
#[derive(Debug)]
pub(in crate::ingress) struct Datagram {
    pub(in crate::ingress) source: SocketAddr,
    pub(in crate::ingress) destination: Option<IpAddr>,
    pub(in crate::ingress) ecn: Option<EcnCodepoint>,
    pub(in crate::ingress) bytes: BytesMut,
}

impl Port {
    /// Sends the datagrams that the library has written to `output`.
    pub(in crate::ingress) fn send(&self, transmit: &Transmit, output: &[u8]) -> io::Result<()> {
        self.socket.try_send(&udp::Transmit {
            destination: transmit.destination,
            ecn: transmit.ecn.and_then(|ecn| udp::EcnCodepoint::from_bits(ecn as u8)),
            contents: &output[..transmit.size],
            segment_size: transmit.segment_size,
            src_ip: transmit.src_ip,
        })
    }
}

impl Datagram {
    /// Returns the datagrams that the kernel has joined in `buffer`. Each is copied separately, so that one which waits
    /// for its reader does not keep the others in memory.
    pub(in crate::ingress) fn split(meta: &udp::RecvMeta, buffer: &[u8]) -> impl Iterator<Item = Self> {
        buffer[..meta.len].chunks(meta.stride.max(1)).map(|bytes| Self {
            source: meta.addr,
            destination: meta.dst_ip,
            ecn: meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
            bytes: BytesMut::from(bytes),
        })
    }
}

/// Returns the time of the runtime in the form that the library takes.
pub(in crate::ingress) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
