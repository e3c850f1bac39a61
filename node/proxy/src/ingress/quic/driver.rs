//! Moves the datagrams of one QUIC connection, and runs its timers.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use graticule_node_http::http3::Code;
use quinn::UdpPoller;
use quinn_proto::{Connection, ConnectionHandle, EndpointEvent, Transmit};
use tokio::time::{Sleep, sleep_until};

use super::connection::{QuicConnection, register};
use super::path::ClientPath;
use super::port::{Port, now};

/// The part of a connection that only its task uses. Each poll of that task begins with [`receive`](Self::receive), and
/// ends with [`transmit`](Self::transmit).
pub(in crate::ingress) struct Driver {
    pub(in crate::ingress) quic: Rc<QuicConnection>,
    port: Rc<Port>,
    /// `None` once the endpoint has forgotten the connection.
    handle: Option<ConnectionHandle>,
    path: ClientPath,
    /// When the library's next timer expires.
    due: Option<Instant>,
    /// Never later than `due`. It is moved only to earlier times, because almost every packet postpones `due`.
    alarm: Pin<Box<Sleep>>,
    blocked: Option<Box<Blocked>>,
}

/// Datagrams for which the socket had no room.
struct Blocked {
    transmit: Transmit,
    output: Vec<u8>,
    room: Pin<Box<dyn UdpPoller>>,
}

impl Driver {
    /// Takes over a connection that the endpoint of `port` has just accepted.
    pub(in crate::ingress) fn new(port: &Rc<Port>, handle: ConnectionHandle, state: Connection) -> Self {
        Self {
            path: ClientPath::new(state.remote_address().ip()),
            quic: Rc::new(QuicConnection::new(state)),
            port: Rc::clone(port),
            handle: Some(handle),
            due: None,
            alarm: Box::pin(sleep_until(now().into())),
            blocked: None,
        }
    }

    /// Returns the last address that the client has proven to have; during the handshake, the one that it claims.
    pub(in crate::ingress) fn address(&self) -> IpAddr {
        self.path.proven().to_canonical()
    }

    /// Returns whether the client has yet to prove a new address.
    pub(in crate::ingress) fn is_moving(&self) -> bool {
        self.path.is_moving(&self.quic.state())
    }

    /// Processes the datagrams that have arrived, and expired timers. Returns the number of datagrams.
    pub(in crate::ingress) fn receive(&mut self, now: Instant, cx: &Context<'_>) -> usize {
        register(&self.quic.driver, cx.waker());
        self.quic.is_woken.set(true);
        let mut state = self.quic.state();
        let mut inbox = self.quic.inbox.borrow_mut();
        let datagrams = inbox.len();
        while let Some(datagram) = inbox.pop_front() {
            state.handle_event(datagram);
        }
        inbox.shrink_to(INBOX_DATAGRAMS_KEPT);
        if self.due.is_some_and(|due| due <= now) {
            state.handle_timeout(now);
        }
        while let Some(event) = state.poll_endpoint_events()
            && let Some(handle) = self.handle
        {
            if event.is_drained() {
                self.handle = None;
            }
            if let Some(event) = self.port.endpoint.borrow_mut().handle_event(handle, event) {
                state.handle_event(event);
            }
        }
        datagrams
    }

    /// Sends what may be sent now, and has the task woken for the next timer, or at `deadline`. Returns the bytes sent.
    pub(in crate::ingress) fn transmit(
        &mut self,
        now: Instant,
        deadline: Option<Instant>,
        cx: &mut Context<'_>,
    ) -> usize {
        self.quic.is_woken.set(false);
        let sent_bytes = if self.poll_unblocked(cx).is_ready() { self.send(now, cx) } else { 0 };
        self.due = self.quic.state().poll_timeout();
        if let Some(next) = self.due.into_iter().chain(deadline).min() {
            let set_for = self.alarm.deadline().into_std();
            if next < set_for || set_for <= now {
                self.alarm.as_mut().reset(next.into());
            }
            if self.alarm.as_mut().poll(cx).is_ready() {
                self.quic.wake();
            }
        }
        sent_bytes
    }

    /// Completes when a closed connection no longer has to answer the client's packets (RFC 9000, section 10.2).
    pub(in crate::ingress) fn poll_drained(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let now = now();
        self.receive(now, cx);
        self.transmit(now, None, cx);
        if self.quic.state().is_drained() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn send(&mut self, now: Instant, cx: &mut Context<'_>) -> usize {
        let segments_max = self.port.socket.max_transmit_segments().clamp(1, SEGMENTS_MAX);
        let mut state = self.quic.state();
        let mut output = self.port.output.borrow_mut();
        let mut sent_bytes = 0;
        for _ in 0..TRANSMITS_PER_POLL_MAX {
            output.clear();
            let moving = self.path.is_moving(&state).then(|| self.path.before_transmit(&mut state));
            let Some(transmit) = state.poll_transmit(now, segments_max, &mut output) else {
                return sent_bytes;
            };
            if moving.is_some_and(|before| self.path.after_transmit(&state, before)) {
                self.quic.wake();
            }
            sent_bytes += transmit.size;
            // After any other error, the datagrams count as lost.
            if self.port.send(&transmit, &output).is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                let room = Arc::clone(&self.port.socket).create_io_poller();
                self.blocked = Some(Box::new(Blocked { transmit, output: output.clone(), room }));
                break;
            }
        }
        cx.waker().wake_by_ref();
        sent_bytes
    }

    fn poll_unblocked(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(blocked) = &mut self.blocked else { return Poll::Ready(()) };
        let sent = std::task::ready!(blocked.room.as_mut().poll_writable(cx))
            .and_then(|()| self.port.send(&blocked.transmit, &blocked.output));
        if sent.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.blocked = None;
        Poll::Ready(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let Some(handle) = self.handle else { return };
        self.port.endpoint.borrow_mut().handle_event(handle, EndpointEvent::drained());
        self.quic.close(Code::NO_ERROR, "the node stops");
        // Unlike with TCP, the kernel tells the client nothing. After a panic, the library's state is not trusted.
        let mut output = Vec::new();
        if !std::thread::panicking()
            && let Some(transmit) = self.quic.state().poll_transmit(now(), 1, &mut output)
        {
            let _ = self.port.send(&transmit, &output);
        }
    }
}

/// The datagrams of one system call. Together they must not exceed the size of one.
const SEGMENTS_MAX: usize = 40;
/// The system calls after which other tasks get their turn.
const TRANSMITS_PER_POLL_MAX: usize = 8;
const INBOX_DATAGRAMS_KEPT: usize = 8;
