//! UDP sockets for servers that respond to each datagram with at most one.

use std::fmt::Debug;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

use quinn::AsyncUdpSocket;
use quinn::udp::{RecvMeta, Transmit};

pub trait DatagramSocket: Debug + Send + Sync {
    /// Fills some buffers, and returns their number. One can have several datagrams of `stride` bytes.
    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>>;

    /// Sends without waiting. What cannot be sent is lost, as it could be on its way.
    fn send(&self, datagrams: &[Datagram]);
}

#[derive(Debug)]
pub struct Datagram {
    pub destination: SocketAddr,
    /// The address to send from, if the socket is bound to all.
    pub source: Option<IpAddr>,
    pub contents: Vec<u8>,
}

impl Datagram {
    /// The most datagrams for one system call.
    pub const BATCH_MAX: usize = 32;

    pub(super) fn transmit(&self) -> Transmit<'_> {
        Transmit {
            destination: self.destination,
            ecn: None,
            contents: &self.contents,
            segment_size: None,
            src_ip: self.source,
        }
    }
}

impl DatagramSocket for Arc<dyn AsyncUdpSocket> {
    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.poll_recv(cx, buffers, meta)
    }

    fn send(&self, datagrams: &[Datagram]) {
        for datagram in datagrams {
            let _ = self.try_send(&datagram.transmit());
        }
    }
}
