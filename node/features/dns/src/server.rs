//! Serves DNS queries over UDP and TCP, also while the node drains. `graticule_node_dns_core` decides the responses.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_dns_core::{Arrival, Code, Outcome, RateLimiter, Transport};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Datagram, DatagramSocket, IncomingConnection, Listener, Stream, World};
use quinn::udp::RecvMeta;
use rand::RngExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::state::NameServer;

/// The part of one worker in a name server.
#[derive(Debug, Clone)]
pub struct DnsSettings {
    pub state: Arc<NameServer>,
    pub addresses: Vec<SocketAddr>,
    pub limiter: Arc<RateLimiter>,
    pub connections_max: usize,
}

struct Server {
    world: World,
    settings: DnsSettings,
}

/// The TCP connections of a worker with the networks of their clients, the oldest first.
type Connections = RefCell<Vec<(u64, Task)>>;

/// Binds all addresses, and serves them until the tasks are dropped.
pub fn start(world: &World, settings: DnsSettings) -> Result<Vec<Task>, (SocketAddr, io::Error)> {
    let server = Rc::new(Server { world: world.clone(), settings });
    let connections = Rc::default();
    let mut tasks = Vec::new();
    for &address in &server.settings.addresses {
        let socket = world.net.bind_datagrams(address, true).map_err(|error| (address, error))?;
        let listener = world.net.listen(address, true).map_err(|error| (address, error))?;
        tasks.push(task::spawn("dns datagrams", Rc::clone(&server).serve_datagrams(socket)));
        tasks.push(task::spawn("dns listener", Rc::clone(&server).accept(listener, Rc::clone(&connections))));
    }
    Ok(tasks)
}

impl Server {
    async fn serve_datagrams(self: Rc<Self>, socket: Box<dyn DatagramSocket>) {
        let mut memory = vec![0; Datagram::BATCH_MAX * BUFFER_BYTES];
        let mut buffers: Vec<_> = memory.chunks_mut(BUFFER_BYTES).map(IoSliceMut::new).collect();
        let mut meta = [RecvMeta::default(); Datagram::BATCH_MAX];
        let mut responses = [(); Datagram::BATCH_MAX].map(|()| Datagram {
            destination: (Ipv4Addr::UNSPECIFIED, 0).into(),
            source: None,
            contents: Vec::new(),
        });
        let mut random = self.world.random.generator();
        let transport = Transport::Udp(&self.settings.limiter);
        let state = &self.settings.state;
        loop {
            let Ok(received) = poll_fn(|cx| socket.poll_receive(cx, &mut buffers, &mut meta)).await else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            let authority = state.authority.load();
            let now = self.world.clock.now();
            let mut filled = 0;
            // Workers share the counters, so the usual outcome is added once for each batch.
            let mut successes = 0;
            for (buffer, meta) in buffers.iter().zip(&meta).take(received) {
                for query in buffer[..meta.len.min(BUFFER_BYTES)].chunks(meta.stride.max(1)) {
                    let arrival =
                        Arrival { resolver: meta.addr.ip(), transport, now, random: random.random() };
                    let response = &mut responses[filled];
                    response.destination = meta.addr;
                    response.source = meta.dst_ip;
                    let outcome = authority.respond(query, &arrival, &mut response.contents);
                    match outcome {
                        SUCCESS => successes += 1,
                        _ => state.count(transport, outcome, 1),
                    }
                    filled += usize::from(outcome.has_response());
                    if filled == responses.len() {
                        socket.send(&responses);
                        filled = 0;
                    }
                }
            }
            drop(authority);
            state.count(transport, SUCCESS, successes);
            socket.send(&responses[..filled]);
            // A flood of queries must not delay the worker's requests.
            if received == buffers.len() {
                yield_now().await;
            }
        }
    }

    async fn accept(self: Rc<Self>, listener: Box<dyn Listener>, connections: Rc<Connections>) {
        loop {
            let Ok(IncomingConnection { stream, peer, .. }) = poll_fn(|cx| listener.poll_accept(cx)).await
            else {
                sleep(ERROR_PAUSE).await;
                continue;
            };
            self.make_room(&mut connections.borrow_mut());
            let serving = task::spawn("dns connection", Rc::clone(&self).serve_connection(stream, peer.ip()));
            connections.borrow_mut().push((RateLimiter::network(peer.ip()), serving));
            yield_now().await;
        }
    }

    /// At the limit, closes the oldest connection of the network with the most, so that idle ones keep nobody out.
    fn make_room(&self, connections: &mut Vec<(u64, Task)>) {
        connections.retain(|(_, task)| !task.has_ended());
        if connections.len() < self.settings.connections_max {
            return;
        }
        let mut counts = BTreeMap::new();
        for (network, _) in &*connections {
            *counts.entry(*network).or_insert(0_usize) += 1;
        }
        let most = counts.values().max();
        if let Some(oldest) = connections.iter().position(|(network, _)| counts.get(network) == most) {
            drop(connections.remove(oldest));
            self.settings.state.connections_evicted.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn serve_connection(self: Rc<Self>, stream: Stream, resolver: IpAddr) {
        let mut stream = BufReader::with_capacity(QUERY_BYTES_MAX, stream);
        let mut query = Vec::new();
        let mut response = Vec::new();
        let mut random = self.world.random.generator();
        let state = &self.settings.state;
        let mut exchange = async || {
            let length =
                stream.read_u16().await.ok().map(usize::from).filter(|length| *length <= QUERY_BYTES_MAX)?;
            query.resize(length, 0);
            stream.read_exact(&mut query).await.ok()?;
            let arrival = Arrival {
                resolver,
                transport: Transport::Tcp,
                now: self.world.clock.now(),
                random: random.random(),
            };
            let outcome = state.authority.load().respond(&query, &arrival, &mut response);
            state.count(Transport::Tcp, outcome, 1);
            if !outcome.has_response() {
                return None;
            }
            let prefix = (response.len() as u16).to_be_bytes();
            response.splice(..0, prefix);
            stream.write_all(&response).await.ok()
        };
        while let Ok(Some(())) = timeout(EXCHANGE_TIMEOUT, exchange()).await {
            yield_now().await;
        }
    }
}

const SUCCESS: Outcome = Outcome::Responded(Code::NoError);
/// The kernel joins up to 64 datagrams of one sender. This is no power of two, which would put the beginnings of all
/// buffers into one set of the CPU's cache.
const BUFFER_BYTES: usize = 64 * 515;
const QUERY_BYTES_MAX: usize = 4_096;
/// The time for waiting for a query, reading it, and writing its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ERROR_PAUSE: Duration = Duration::from_millis(50);
