//! The socket below a QUIC endpoint of a node. It sends datagrams over detours, unwraps those that arrive over one,
//! forwards those of other nodes, and responds to pings. It also exchanges the addresses of dial-only peers with
//! their mappings.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures_util::task::AtomicWaker;
use graticule_node_mesh::detour::{
    Arrival, ENVELOPE_BYTES, Echo, Greeting, Halves, Mapping, NodeId, Routes, is_alias, is_quic, split,
};
use graticule_node_mesh::packet_size::DATAGRAM_BYTES_MAX;
use graticule_node_runtime::world::Clock;
use parking_lot::Mutex;
use quinn::udp::{EcnCodepoint, RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator};

use super::detours::{Detours, EchoEvent, MeshSocket, in_family_of};
use super::dialled_ids::DialledIds;

/// The socket of one endpoint.
#[derive(Debug)]
pub struct DetourSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    local: SocketAddr,
    /// The offset of its port: 0 for the control endpoint.
    endpoint: u8,
    detours: Arc<Detours>,
    clock: Arc<dyn Clock>,
    /// Datagrams for QUIC that one call has received among or in envelopes. They are returned before the next call. Only
    /// the thread of the endpoint takes the lock.
    unwrapped: Mutex<VecDeque<Batch>>,
    has_unwrapped: AtomicBool,
    halves: Mutex<Halves>,
    dialled_ids: DialledIds,
    spare: OnceLock<Arc<Self>>,
    /// Present if this is the socket of a spare port.
    handover: Option<Handover>,
}

/// How the socket of the usual port recognises and delivers the datagrams of the spare port.
#[derive(derive_more::Debug)]
#[debug("Handover")]
struct Handover {
    connection_ids: HashedConnectionIdGenerator,
    receiver: AtomicWaker,
}

/// Datagrams with one address, of which only the last may be shorter than the first.
#[derive(Debug)]
struct Batch {
    meta: RecvMeta,
    contents: Vec<u8>,
}

impl DetourSocket {
    pub(super) fn new(
        socket: Arc<dyn AsyncUdpSocket>,
        endpoint: u8,
        detours: Arc<Detours>,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let local = socket.local_addr()?;
        Ok(Self {
            socket,
            local,
            endpoint,
            detours,
            clock,
            unwrapped: Mutex::default(),
            has_unwrapped: AtomicBool::new(false),
            halves: Mutex::default(),
            dialled_ids: DialledIds::default(),
            spare: OnceLock::new(),
            handover: None,
        })
    }

    /// Returns the socket of this endpoint's spare port. On a detour, its tunnels appear to come from the usual port, and
    /// this socket hands over what returns with one of `connection_ids`.
    pub(super) fn add_spare(
        &self,
        socket: Arc<dyn AsyncUdpSocket>,
        connection_ids: HashedConnectionIdGenerator,
    ) -> io::Result<Arc<Self>> {
        let mut spare = Self::new(socket, self.endpoint, Arc::clone(&self.detours), Arc::clone(&self.clock))?;
        spare.handover = Some(Handover { connection_ids, receiver: AtomicWaker::new() });
        Ok(Arc::clone(self.spare.get_or_init(|| Arc::new(spare))))
    }

    /// Queues a datagram if it belongs to a tunnel of this spare port. Returns whether it does.
    fn take_over(&self, datagram: &[u8], meta: RecvMeta) -> bool {
        let Some(Handover { connection_ids, receiver }) = &self.handover else { return false };
        let is_own = has_short_header(datagram)
            && datagram
                .get(1..=connection_ids.cid_len())
                .is_some_and(|id| connection_ids.validate(&ConnectionId::new(id)).is_ok());
        if is_own {
            let mut unwrapped = self.unwrapped.lock();
            if unwrapped.len() < HANDED_OVER_BATCHES_MAX {
                batch_for(&mut unwrapped, meta, datagram.len(), self.socket.max_receive_segments())
                    .extend_from_slice(datagram);
            }
            self.has_unwrapped.store(true, Relaxed);
            receiver.wake();
        }
        is_own
    }

    fn send_through(&self, routes: &Routes, via: NodeId, destination: NodeId, echo: &Echo) {
        if let Some(hop) = routes.echo_through(via, destination, self.endpoint) {
            let mut datagram = Vec::new();
            hop.seal(&echo.encode(), &mut datagram);
            let _ = self.send(hop.address, &datagram, None, None);
        }
    }

    fn send(
        &self,
        destination: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
        ecn: Option<EcnCodepoint>,
    ) -> io::Result<()> {
        let segment_size = segment_size.filter(|size| *size < contents.len());
        let transmit = Transmit { destination, ecn, contents, segment_size, src_ip: None };
        self.send_directly(&self.detours.routes(), &transmit)
    }

    /// Sends datagrams without a detour. Those for a dial-only peer go to its mapping, and are lost while it has none.
    fn send_directly(&self, routes: &Routes, transmit: &Transmit<'_>) -> io::Result<()> {
        match routes.mapping(self.endpoint, transmit.destination) {
            Some(mapping) => {
                self.dialled_ids.record(transmit.contents);
                self.transmit(&to_mapping(transmit, mapping))
            }
            None if is_alias(transmit.destination) => Ok(()),
            None => self.transmit(transmit),
        }
    }

    fn transmit(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.socket
            .try_send(&Transmit { destination: in_family_of(self.local, transmit.destination), ..*transmit })
    }

    /// A forwarder has no queue: what the kernel does not take is lost, as in a router.
    fn forward(&self, routes: &Routes, batch: &Batch) {
        let Batch { meta, contents } = batch;
        let Some(mapping) = routes.nearest_mapping(self.endpoint, meta.addr) else {
            let _ = self.send_batch(batch);
            return;
        };
        let segment_size = (meta.stride < contents.len()).then_some(meta.stride);
        let transmit =
            Transmit { destination: meta.addr, ecn: meta.ecn, contents, segment_size, src_ip: None };
        if let Some(socket) = self.detours.socket(mapping.own_endpoint) {
            socket.send_as_is(&to_mapping(&transmit, mapping));
        }
    }

    /// Returns the address by which QUIC knows the sender of a datagram that has come directly.
    fn source(&self, routes: &Routes, datagram: &[u8], from: SocketAddr) -> SocketAddr {
        match routes.source(self.endpoint, from) {
            Some(source) if !self.dialled_ids.is_inbound_handshake(datagram) => {
                in_family_of(self.local, source)
            }
            _ => from,
        }
    }

    fn send_batch(&self, Batch { meta, contents }: &Batch) -> io::Result<()> {
        self.send(meta.addr, contents, Some(meta.stride), meta.ecn)
    }

    fn sent_segments_max(&self) -> usize {
        self.socket.max_transmit_segments().min(SENT_SEGMENTS_MAX)
    }

    #[inline(never)]
    fn send_with_routes(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let routes = self.detours.routes();
        let hop = match self.handover {
            None => routes.departure(self.endpoint, transmit.destination),
            Some(_) if has_short_header(transmit.contents) => {
                routes.spare_departure(self.endpoint, transmit.destination)
            }
            // A handshake cannot move to another address.
            Some(_) => None,
        };
        let Some(hop) = hop else {
            return self.send_directly(&routes, transmit);
        };
        let payload_bytes = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let payloads = transmit.contents.chunks(payload_bytes);
        if !hop.takes_whole(payload_bytes) {
            let meta = RecvMeta { addr: hop.address, ecn: transmit.ecn, ..RecvMeta::default() };
            let mut batches = VecDeque::new();
            for half in payloads.flat_map(split) {
                hop.seal(
                    &half,
                    batch_for(&mut batches, meta, half.len() + ENVELOPE_BYTES, self.sent_segments_max()),
                );
            }
            return batches.iter().try_for_each(|batch| self.send_batch(batch));
        }
        let mut contents = Vec::with_capacity(transmit.contents.len() + payloads.len() * ENVELOPE_BYTES);
        payloads.for_each(|payload| hop.seal(payload, &mut contents));
        self.send(hop.address, &contents, Some(payload_bytes + ENVELOPE_BYTES), transmit.ecn)
    }

    /// Handles the datagrams of one buffer, of which some are not for QUIC as they are.
    #[cold]
    fn sort_out(&self, received: &[u8], meta: &RecvMeta) {
        let routes = self.detours.routes();
        let now = self.clock.now();
        let mut unwrapped = self.unwrapped.lock();
        let mut forwarded = VecDeque::new();
        let received_segments_max = self.socket.max_receive_segments();
        let sent_segments_max = self.sent_segments_max();
        for datagram in received.chunks(meta.stride.max(1)) {
            if is_quic(datagram) {
                let meta = RecvMeta { addr: self.source(&routes, datagram, meta.addr), ..*meta };
                batch_for(&mut unwrapped, meta, datagram.len(), received_segments_max)
                    .extend_from_slice(datagram);
                continue;
            }
            match routes.arrival(datagram) {
                Some(Arrival::Deliver { from, mut payload }) => {
                    let joined;
                    if !is_quic(payload) {
                        joined = self.halves.lock().join(from, payload);
                        let Some(joined) = &joined else { continue };
                        payload = joined;
                    }
                    let meta = RecvMeta { addr: in_family_of(self.local, from), ..*meta };
                    if !self.spare.get().is_some_and(|spare| spare.take_over(payload, meta)) {
                        batch_for(&mut unwrapped, meta, payload.len(), received_segments_max)
                            .extend_from_slice(payload);
                    }
                }
                Some(Arrival::Forward { hop, payload }) => {
                    let is_admitted = self.detours.admit(
                        datagram.len(),
                        hop.is_control(),
                        routes.forwarded_bytes_per_second_max(),
                        now,
                    );
                    if is_admitted {
                        let meta = RecvMeta { addr: hop.address, ..*meta };
                        hop.seal(payload, batch_for(&mut forwarded, meta, datagram.len(), sent_segments_max));
                    }
                }
                Some(Arrival::Ping { echo, detour }) => self.respond(&routes, &echo, detour, meta),
                Some(Arrival::Pong { echo, detour: Some((peer, via)) })
                    if echo.tested_bytes > 0 && self.endpoint == 0 =>
                {
                    self.detours.report(EchoEvent::Fits { peer, via, bytes: echo.tested_bytes });
                }
                Some(Arrival::Pong { echo, detour }) => {
                    let event = EchoEvent::Pong { peer: echo.target, token: echo.token, at: now };
                    match detour {
                        Some(_) => self.detours.report(event),
                        None => self.detours.report_unauthenticated(event),
                    }
                }
                Some(Arrival::Knock { token }) => {
                    self.detours.report_unauthenticated(EchoEvent::Knock { token });
                }
                Some(Arrival::Greeting { peer, peer_endpoint, own_endpoint, sent_micros })
                    if own_endpoint == self.endpoint && self.handover.is_none() =>
                {
                    let mapping =
                        Mapping { own_endpoint, peer_endpoint, address: meta.addr, own_ip: meta.dst_ip };
                    self.detours.report(EchoEvent::Greeting(Greeting { peer, sent_micros, mapping }));
                }
                Some(Arrival::Greeting { .. }) | None => {}
            }
        }
        self.has_unwrapped.store(!unwrapped.is_empty(), Relaxed);
        for batch in &forwarded {
            self.forward(&routes, batch);
        }
    }

    /// A pong takes the path of its ping.
    fn respond(&self, routes: &Routes, ping: &Echo, detour: Option<(NodeId, NodeId)>, meta: &RecvMeta) {
        let Some((peer, via)) = detour else {
            let contents = &ping.pong().encode();
            let transmit = Transmit {
                destination: meta.addr,
                ecn: None,
                contents,
                segment_size: None,
                src_ip: meta.dst_ip,
            };
            let _ = self.socket.try_send(&transmit);
            return;
        };
        self.send_through(routes, via, peer, &ping.pong());
        if let Some((cause, rtt)) = ping.in_use {
            self.detours.report(EchoEvent::InUse { peer, via, cause, rtt });
        }
    }

    #[cold]
    fn take_unwrapped(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> usize {
        let mut unwrapped = self.unwrapped.lock();
        let count = unwrapped.len().min(buffers.len()).min(metas.len());
        for (Batch { meta, contents }, (buffer, out)) in
            unwrapped.drain(..count).zip(buffers.iter_mut().zip(metas))
        {
            let len = contents.len().min(buffer.len());
            buffer[..len].copy_from_slice(&contents[..len]);
            *out = RecvMeta { len, ..meta };
        }
        self.has_unwrapped.store(!unwrapped.is_empty(), Relaxed);
        count
    }
}

impl MeshSocket for DetourSocket {
    fn ping(&self, echo: &Echo, via: Option<NodeId>) {
        let routes = self.detours.routes();
        if let Some(via) = via {
            self.send_through(&routes, via, echo.target, echo);
        } else if let Some(address) =
            routes.neighbour(echo.target).and_then(|target| target.pinged_endpoint(self.endpoint))
        {
            let _ = self.send(address, &echo.encode(), None, None);
        }
    }

    fn send_as_is(&self, transmit: &Transmit<'_>) {
        let _ = self.transmit(transmit);
    }
}

fn to_mapping<'t>(transmit: &Transmit<'t>, mapping: Mapping) -> Transmit<'t> {
    Transmit { destination: mapping.address, src_ip: mapping.own_ip, ..*transmit }
}

/// Returns whether a datagram of QUIC belongs to an established connection.
fn has_short_header(datagram: &[u8]) -> bool {
    datagram.first().is_some_and(|first| *first < 0x80)
}

/// Returns the contents to which a datagram of `bytes` is to be appended: those of the last batch if it fits there.
fn batch_for(
    batches: &mut VecDeque<Batch>,
    meta: RecvMeta,
    bytes: usize,
    segments_max: usize,
) -> &mut Vec<u8> {
    let fits = batches.back().is_some_and(|Batch { meta: last, contents }| {
        (last.addr, last.ecn, last.dst_ip) == (meta.addr, meta.ecn, meta.dst_ip)
            && bytes <= last.stride
            && contents.len().is_multiple_of(last.stride)
            && contents.len() / last.stride < segments_max
            && contents.len() + bytes <= BATCH_BYTES_MAX
    });
    if !fits {
        batches.push_back(Batch { meta: RecvMeta { stride: bytes.max(1), ..meta }, contents: Vec::new() });
    }
    let last = batches.len() - 1;
    &mut batches[last].contents
}

impl AsyncUdpSocket for DetourSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.detours.has_detours() || self.detours.has_dial_only_peers() {
            self.send_with_routes(transmit)
        } else {
            self.socket.try_send(transmit)
        }
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        if let Some(handover) = &self.handover {
            handover.receiver.register(cx.waker());
        }
        if self.has_unwrapped.load(Relaxed) {
            return Poll::Ready(Ok(self.take_unwrapped(buffers, metas)));
        }
        let count = ready!(self.socket.poll_recv(cx, buffers, metas))?;
        for (buffer, meta) in buffers.iter().zip(metas).take(count) {
            let received = &buffer[..meta.len];
            // The kernel joins datagrams of one sender, whatever their kinds.
            if !received.chunks(meta.stride.max(1)).all(is_quic) {
                self.sort_out(received, meta);
                meta.len = 0;
            } else if self.detours.has_dial_only_peers() {
                meta.addr = self.source(&self.detours.routes(), received, meta.addr);
            }
        }
        Poll::Ready(Ok(count))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    /// The library makes each of its buffers this many times as large as the largest datagram.
    fn max_receive_segments(&self) -> usize {
        let segments = self.socket.max_receive_segments();
        if self.endpoint == 0 {
            segments
        } else {
            segments.min(RECEIVED_BYTES_MAX.div_ceil(DATAGRAM_BYTES_MAX.into()))
        }
    }
}

const SENT_SEGMENTS_MAX: usize = 32;
/// The most that the kernel joins.
const RECEIVED_BYTES_MAX: usize = 64 * 1024;
const HANDED_OVER_BATCHES_MAX: usize = 1_024;
/// Less than the kernel sends with one call.
const BATCH_BYTES_MAX: usize = 60_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_are_joined_only_if_they_can_be_split_again() {
        let from = |port| RecvMeta { addr: SocketAddr::from(([192, 0, 2, 1], port)), ..RecvMeta::default() };
        let mut batches = VecDeque::new();
        for (port, bytes) in [(1, 9), (1, 9), (1, 4), (1, 4), (1, 9), (2, 9), (2, 9), (2, 9), (2, 9)] {
            batch_for(&mut batches, from(port), bytes, 3).extend(vec![0; bytes]);
        }
        let shape = |batch: &Batch| (batch.meta.addr.port(), batch.meta.stride, batch.contents.len());
        assert_eq!(
            batches.iter().map(shape).collect::<Vec<_>>(),
            [(1, 9, 22), (1, 4, 4), (1, 9, 9), (2, 9, 27), (2, 9, 9)]
        );
    }
}
