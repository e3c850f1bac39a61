//! UDP sockets for the QUIC library.
//!
//! The library's own socket prepares 32 buffers for each call, and calls again after every datagram to
//! learn that there is no other. Both cost more than receiving the one datagram that usually arrives.

use std::future::Future;
use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

mod outbox;

use outbox::Outbox;

/// A kernel socket.
#[derive(derive_more::Debug)]
pub(super) struct QuicSocket {
    /// Registered only for reading. Otherwise, the kernel would wake the thread whenever a datagram has left.
    io: AsyncFd<UdpSocket>,
    state: UdpSocketState,
    /// Sends batches of jumbo frames. Older kernels refuse one that exceeds the MTU with an error after which the
    /// library would never use ECN again.
    jumbo_state: UdpSocketState,
    /// The most datagrams in one batch. The library's own limit becomes 1 after errors that concern only one address.
    segments_max: AtomicUsize,
    /// Whether the kernel's buffer had no room for the last datagram.
    is_full: AtomicBool,
    /// Only the thread of the endpoint takes the lock, and not for single datagrams.
    outbox: Mutex<Outbox>,
    has_unsent: AtomicBool,
    /// The task that receives also empties the outbox.
    receiver: AtomicWaker,
    /// What that task waits for while the kernel has no room.
    #[debug(skip)]
    room: Mutex<Option<Writable>>,
}

impl QuicSocket {
    /// Wraps a bound socket. Must be called on the runtime that will use it.
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        let jumbo_state = UdpSocketState::new((&socket).into())?;
        Ok(Self {
            io: register(socket, Interest::READABLE)?,
            segments_max: AtomicUsize::new(state.max_gso_segments()),
            state,
            jumbo_state,
            is_full: AtomicBool::new(false),
            outbox: Mutex::default(),
            has_unsent: AtomicBool::new(false),
            receiver: AtomicWaker::new(),
            room: Mutex::default(),
        })
    }

    /// Fails only if the kernel has no room.
    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        // Anyone can send from this port. The kernel refuses the response with an error that ends the library's use of ECN.
        if transmit.destination.port() == 0 {
            return Ok(());
        }
        let sent = match transmit.segment_size {
            Some(segment_bytes) => self.send_batch(transmit, segment_bytes),
            None => self.state.send((&self.io).into(), transmit),
        };
        sent.inspect_err(|error| {
            if error.kind() == ErrorKind::WouldBlock {
                self.is_full.store(true, Ordering::Relaxed);
            }
        })
    }

    fn send_batch(&self, transmit: &Transmit<'_>, segment_bytes: usize) -> io::Result<()> {
        let state = if segment_bytes > ETHERNET_PAYLOAD_BYTES_MAX { &self.jumbo_state } else { &self.state };
        let error = match state.try_send((&self.io).into(), transmit) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => error,
            sent => return sent,
        };
        // If the first datagram passes alone, the device takes no batches. Otherwise, the address is unusable, or the MTU
        // has shrunk, and the last datagram may still fit.
        let single = |contents| Transmit { contents, segment_size: None, ..*transmit };
        let mut datagrams = transmit.contents.chunks(segment_bytes).map(single);
        if datagrams.next().is_some_and(|first| self.state.try_send((&self.io).into(), &first).is_ok())
            && matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::INVAL))
        {
            self.segments_max.store(1, Ordering::Relaxed);
        }
        datagrams.try_for_each(|datagram| self.state.send((&self.io).into(), &datagram))
    }

    /// Empties the outbox as soon as all other tasks have had a turn without adding to it.
    fn send_unsent(&self, cx: &mut Context<'_>) {
        let mut outbox = self.outbox.lock();
        if outbox.is_growing() {
            return cx.waker().wake_by_ref();
        }
        if outbox.flush(|transmit| self.send(transmit)).is_ok() {
            self.has_unsent.store(false, Ordering::Relaxed);
        } else if self.poll_room(&mut self.room.lock(), cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// Waits for room in the kernel's buffer, with a second descriptor that is registered only meanwhile.
    fn poll_room(&self, waiting: &mut Option<Writable>, cx: &mut Context<'_>) -> Poll<()> {
        let room = waiting.get_or_insert_with(|| {
            let copy = self.io.get_ref().try_clone().and_then(|copy| register(copy, Interest::WRITABLE));
            Box::pin(async move {
                match copy {
                    Ok(copy) => drop(copy.writable().await),
                    // No descriptor is free.
                    Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
                }
            })
        });
        ready!(room.as_mut().poll(cx));
        *waiting = None;
        Poll::Ready(())
    }
}

/// Registers a socket with the runtime of this thread.
#[expect(deprecated, reason = "it is sound for a socket that is owned, and never replaced")]
pub(super) fn register(socket: UdpSocket, interest: Interest) -> io::Result<AsyncFd<UdpSocket>> {
    AsyncFd::with_interest(socket, interest)
}

impl AsyncUdpSocket for QuicSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(SendRoom { socket: self, waiting: None })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if transmit.segment_size.is_none() && !self.has_unsent.load(Ordering::Relaxed) {
            return self.send(transmit);
        }
        let mut outbox = self.outbox.lock();
        let accepted = outbox.push(transmit, |transmit| self.send(transmit));
        self.has_unsent.store(!outbox.is_empty(), Ordering::Relaxed);
        if !outbox.is_empty() {
            self.receiver.wake();
        }
        accepted
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.receiver.register(cx.waker());
        if self.has_unsent.load(Ordering::Relaxed) {
            self.send_unsent(cx);
        }
        // On macOS, the library fills only one buffer, however many datagrams have arrived.
        let buffers_max = buffers.len().min(RECEIVED_MAX.min(quinn::udp::BATCH_SIZE));
        loop {
            let mut readiness = ready!(self.io.poll_read_ready(cx))?;
            let mut received = 0;
            let done = readiness.try_io(|_| {
                received = self.state.recv((&self.io).into(), &mut buffers[..buffers_max], meta)?;
                // Fewer datagrams than buffers mean that no more have arrived. Reporting this here
                // saves the call that would find nothing.
                if received < buffers_max { Err(ErrorKind::WouldBlock.into()) } else { Ok(()) }
            });
            if received > 0 || matches!(done, Ok(Ok(()))) {
                return Poll::Ready(Ok(received));
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.io.get_ref().local_addr()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.segments_max.load(Ordering::Relaxed)
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }
}

/// Waits until a full socket has room again, for one connection.
#[derive(derive_more::Debug)]
struct SendRoom {
    socket: Arc<QuicSocket>,
    #[debug(skip)]
    waiting: Option<Writable>,
}

type Writable = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

impl UdpPoller for SendRoom {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.socket.is_full.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let Self { socket, waiting } = &mut *self;
        ready!(socket.poll_room(waiting, cx));
        socket.is_full.store(false, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// The number of datagrams that are received with one call. Each can consist of many packets.
const RECEIVED_MAX: usize = 8;
const ETHERNET_PAYLOAD_BYTES_MAX: usize = 1_472;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::Ipv4Addr;

    use super::*;

    fn socket() -> QuicSocket {
        QuicSocket::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()).unwrap()
    }

    /// Receives until `count` datagrams of one byte have arrived. Returns these bytes.
    async fn received(socket: &QuicSocket, count: usize) -> Vec<u8> {
        let mut contents = Vec::new();
        while contents.len() < count {
            let mut memory = [[0; 16]; 2 * RECEIVED_MAX];
            let mut buffers = memory.each_mut().map(|buffer| IoSliceMut::new(buffer));
            let mut meta = [RecvMeta::default(); 2 * RECEIVED_MAX];
            let datagrams = poll_fn(|cx| socket.poll_recv(cx, &mut buffers, &mut meta)).await.unwrap();
            for (buffer, meta) in buffers.iter().zip(&meta).take(datagrams) {
                contents.extend_from_slice(&buffer[..meta.len]);
            }
        }
        contents
    }

    #[tokio::test]
    async fn every_datagram_is_received_in_bursts_of_any_size() {
        let sender = Arc::new(socket());
        let receiver = socket();
        let destination = receiver.local_addr().unwrap();
        let mut poller = Arc::clone(&sender).create_io_poller();
        let mut number = 0_u8;
        for burst in [1, RECEIVED_MAX - 1, RECEIVED_MAX, RECEIVED_MAX + 1, 3 * RECEIVED_MAX, 1, 1] {
            let first = number;
            for _ in 0..burst {
                let contents = &[number];
                let transmit =
                    Transmit { destination, ecn: None, contents, segment_size: None, src_ip: None };
                while sender.try_send(&transmit).is_err() {
                    poll_fn(|cx| poller.as_mut().poll_writable(cx)).await.unwrap();
                }
                number += 1;
            }
            assert_eq!(received(&receiver, burst).await, (first..number).collect::<Vec<_>>());
        }
        let mut nothing = std::pin::pin!(received(&receiver, 1));
        assert!(poll_fn(|cx| Poll::Ready(nothing.as_mut().poll(cx))).await.is_pending());
    }

    #[tokio::test]
    async fn socket_that_was_full_becomes_writable_for_every_connection() {
        let sender = Arc::new(socket());
        let mut pollers = [(); 2].map(|()| Arc::clone(&sender).create_io_poller());
        for _ in 0..2 {
            sender.is_full.store(true, Ordering::Relaxed);
            let [first, second] = &mut pollers;
            let first = poll_fn(|cx| first.as_mut().poll_writable(cx));
            tokio::try_join!(first, poll_fn(|cx| second.as_mut().poll_writable(cx))).unwrap();
            assert!(!sender.is_full.load(Ordering::Relaxed));
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn batches_end_only_if_the_kernel_takes_their_datagrams_singly() {
        let (sender, receiver) = (socket(), socket());
        let segments_max = sender.max_transmit_segments();
        let destination = receiver.local_addr().unwrap();
        let batch =
            Transmit { destination, ecn: None, contents: &[0; 2], segment_size: Some(1), src_ip: None };
        for segment_size in [None, Some(1)] {
            let to_port_zero = (Ipv4Addr::LOCALHOST, 0).into();
            sender.send(&Transmit { destination: to_port_zero, segment_size, ..batch }).unwrap();
            // The response to a broadcast. The error is the same as for a route of the type `blackhole`.
            sender
                .send(&Transmit { src_ip: Some(Ipv4Addr::BROADCAST.into()), segment_size, ..batch })
                .unwrap();
        }
        assert_eq!(sender.max_transmit_segments(), segments_max);

        // No kernel takes so many at once.
        let contents: Vec<u8> = (0..150).collect();
        sender.send(&Transmit { contents: &contents, ..batch }).unwrap();
        assert_eq!(received(&receiver, contents.len()).await, contents);
        assert_eq!(sender.max_transmit_segments(), 1);
    }
}
