//! A kernel socket that receives and sends many datagrams with one system call.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, UdpSocketState};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::udp::register;
use crate::os::{Native, Os};
use crate::world::datagrams::{Datagram, DatagramSocket};

#[derive(Debug)]
pub(super) struct BatchedSocket {
    /// Registered only for reading, so that sent datagrams wake nobody.
    io: AsyncFd<std::net::UdpSocket>,
    state: UdpSocketState,
    address: SocketAddr,
}

impl BatchedSocket {
    /// Wraps a bound socket. Must be called on the runtime that will use it.
    pub(super) fn new(socket: std::net::UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        Ok(Self { address: socket.local_addr()?, io: register(socket, Interest::READABLE)?, state })
    }
}

impl DatagramSocket for BatchedSocket {
    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.io.poll_read_ready(cx))?;
            match self.state.recv((&self.io).into(), buffers, meta) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => readiness.clear_ready(),
                // Fewer datagrams than buffers mean that no more have arrived.
                Ok(received) if received < buffers.len().min(quinn::udp::BATCH_SIZE) => {
                    readiness.clear_ready();
                    return Poll::Ready(Ok(received));
                }
                result => return Poll::Ready(result),
            }
        }
    }

    fn send(&self, datagrams: &[Datagram]) {
        // The library for batches cannot name a source address.
        if !self.address.ip().is_unspecified() {
            let datagrams = datagrams.iter().map(|datagram| (datagram.destination, &datagram.contents[..]));
            return Native::send_datagrams(self.io.get_ref(), datagrams);
        }
        for datagram in datagrams {
            let _ = self.state.try_send((&self.io).into(), &datagram.transmit());
        }
    }
}
