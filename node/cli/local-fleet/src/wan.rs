//! Simulates a wide-area network on one machine: relays that delay, duplicate and drop datagrams.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_runtime::task;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

mod relays;

pub use relays::{Relays, Route};

/// The link over which one node dials another. Forwards datagrams from its own ports to those of the
/// target, and back.
pub struct Link {
    sockets: Vec<UdpSocket>,
    target: SocketAddr,
    conditions: LinkConditions,
}

/// Returns the delay of each copy of a datagram of the given size in bytes. Without copies, the datagram
/// is lost.
pub type LinkConditions = Arc<dyn Fn(Direction, usize) -> [Option<Duration>; 2] + Send + Sync>;

/// The direction of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the node that dials.
    There,
    /// To the node that dials.
    Back,
}

/// Returns conditions under which each datagram arrives once, after `one_way`.
pub(crate) fn constant_delay(one_way: Duration) -> LinkConditions {
    Arc::new(move |_, _| [Some(one_way), None])
}

impl Link {
    /// Binds a link to `ports` consecutive loopback ports, which lead to the same number of ports from
    /// `target` on.
    pub fn bind(target: SocketAddr, ports: u16, conditions: LinkConditions) -> io::Result<Self> {
        let sockets = consecutive(ports)?;
        let sockets = sockets.into_iter().map(UdpSocket::from_std).collect::<io::Result<_>>()?;
        Ok(Self { sockets, target, conditions })
    }

    /// Returns the address with the first of its ports.
    pub fn base(&self) -> io::Result<SocketAddr> {
        self.sockets.first().ok_or(io::ErrorKind::NotFound)?.local_addr()
    }

    /// Forwards datagrams until this thread's runtime ends.
    pub fn start(self) {
        for (at, socket) in self.sockets.into_iter().enumerate() {
            let mut target = self.target;
            target.set_port(self.target.port() + at as u16);
            task::spawn_detached("wan link", relay(Arc::new(socket), target, Arc::clone(&self.conditions)));
        }
    }
}

/// Binds free consecutive UDP ports on loopback.
pub fn consecutive(ports: u16) -> io::Result<Vec<std::net::UdpSocket>> {
    let mut last = io::Error::from(io::ErrorKind::AddrInUse);
    for _ in 0..BIND_ATTEMPTS_MAX {
        match bind_run(ports) {
            Ok(sockets) => return Ok(sockets),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn bind_run(ports: u16) -> io::Result<Vec<std::net::UdpSocket>> {
    let bind = |port: u16| {
        let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    let first = bind(0)?;
    let base = first.local_addr()?.port();
    let rest = (1..ports).map(|at| bind(base.checked_add(at).ok_or(io::ErrorKind::AddrInUse)?));
    std::iter::once(Ok(first)).chain(rest).collect()
}

/// A datagram in flight, ordered by its time of arrival.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DelayedDatagram {
    arrives: Instant,
    number: u64,
    datagram: Vec<u8>,
}

/// Forwards the datagrams that arrive at `socket`, with one flow for each sender.
async fn relay(socket: Arc<UdpSocket>, target: SocketAddr, conditions: LinkConditions) {
    let mut flows: HashMap<SocketAddr, DatagramDelayer> = HashMap::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // An error reports an earlier datagram that could not be delivered. Later ones can still arrive.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        if flows.len() >= FLOWS_MAX && !flows.contains_key(&from) {
            flows.clear();
        }
        let flow = match flows.get_mut(&from) {
            Some(flow) => flow,
            None => match open_flow(&socket, from, target, &conditions).await {
                Ok(flow) => flows.entry(from).or_insert(flow),
                Err(error) => {
                    tracing::warn!(%error, "cannot forward datagrams of a new sender");
                    continue;
                }
            },
        };
        flow.delay(&buffer[..length]);
    }
}

/// Applies delay, duplication and loss to the datagrams of one direction of a flow.
struct DatagramDelayer {
    way: Direction,
    conditions: LinkConditions,
    queue: mpsc::Sender<DelayedDatagram>,
    departed: u64,
}

impl DatagramDelayer {
    fn delay(&mut self, datagram: &[u8]) {
        for late in (self.conditions)(self.way, datagram.len()).into_iter().flatten() {
            self.departed += 1;
            let passing =
                DelayedDatagram { arrives: now() + late, number: self.departed, datagram: datagram.to_vec() };
            // A full queue drops datagrams, as in a router.
            let _ = self.queue.try_send(passing);
        }
    }
}

/// Starts both directions of a flow. The flow ends when the returned value is dropped.
async fn open_flow(
    socket: &Arc<UdpSocket>,
    from: SocketAddr,
    target: SocketAddr,
    conditions: &LinkConditions,
) -> io::Result<DatagramDelayer> {
    let upstream = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?);
    let direction = |way| {
        let (queue, arrivals) = mpsc::channel(QUEUE_DATAGRAMS_MAX);
        (DatagramDelayer { way, conditions: Arc::clone(conditions), queue, departed: 0 }, arrivals)
    };
    let (there, arrivals) = direction(Direction::There);
    let (back, back_arrivals) = direction(Direction::Back);
    let listening = task::spawn("wan flow", receive(Arc::clone(&upstream), back));
    task::spawn_detached("wan flow", async move {
        deliver(upstream, target, arrivals).await;
        drop(listening);
    });
    task::spawn_detached("wan flow", deliver(Arc::clone(socket), from, back_arrivals));
    Ok(there)
}

async fn receive(socket: Arc<UdpSocket>, mut departures: DatagramDelayer) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let Ok((length, _)) = socket.recv_from(&mut buffer).await else { continue };
        departures.delay(&buffer[..length]);
    }
}

/// Delivers each datagram at its time of arrival, which can reorder them.
async fn deliver(socket: Arc<UdpSocket>, to: SocketAddr, mut queue: mpsc::Receiver<DelayedDatagram>) {
    let mut in_flight = BinaryHeap::new();
    loop {
        let next = in_flight.peek().map(|Reverse(DelayedDatagram { arrives, .. })| *arrives);
        tokio::select! {
            biased;
            () = sleep_until(next.unwrap_or_else(now)), if next.is_some() => {
                if let Some(Reverse(passing)) = in_flight.pop() {
                    // Fails if the target node is down. Its datagrams are lost, as in a real network.
                    let _ = socket.send_to(&passing.datagram, to).await;
                }
            }
            departed = queue.recv(), if in_flight.len() < QUEUE_DATAGRAMS_MAX => match departed {
                Some(passing) => in_flight.push(Reverse(passing)),
                None => return,
            }
        }
    }
}

fn now() -> Instant {
    Instant::now()
}

const BIND_ATTEMPTS_MAX: usize = 64;
const DATAGRAM_BYTES_MAX: usize = 65_535;
/// Maximum number of flows of one socket. A further one replaces all others.
const FLOWS_MAX: usize = 256;
/// Maximum number of datagrams in flight in one direction of a flow, and of those in the queue before
/// it.
const QUEUE_DATAGRAMS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// Returns the sockets of a client and a server, and the address of the link between them.
    async fn linked(conditions: LinkConditions) -> (UdpSocket, UdpSocket, SocketAddr) {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let link = Link::bind(server.local_addr().unwrap(), 1, conditions).unwrap();
        let base = link.base().unwrap();
        link.start();
        (UdpSocket::bind("127.0.0.1:0").await.unwrap(), server, base)
    }

    fn run(test: impl Future<Output = ()>) {
        task::local_runtime().unwrap().block_on(test);
    }

    #[test]
    fn datagrams_are_dropped_duplicated_and_reordered() {
        run(async {
            let ms = Duration::from_millis;
            let sent = AtomicU32::new(0);
            let (client, server, base) = linked(Arc::new(move |way, bytes| {
                assert_eq!((way, bytes), (Direction::There, 1));
                match sent.fetch_add(1, Ordering::Relaxed) {
                    0 => [Some(ms(60)), None],
                    1 => [None, None],
                    _ => [Some(ms(20)), Some(ms(100))],
                }
            }))
            .await;
            for datagram in [b"a", b"b", b"c"] {
                client.send_to(datagram, base).await.unwrap();
            }
            let mut arrived = String::new();
            while arrived.len() < 3 {
                let mut buffer = [0; 16];
                let (length, _) = server.recv_from(&mut buffer).await.unwrap();
                arrived += std::str::from_utf8(&buffer[..length]).unwrap();
            }
            assert_eq!(arrived, "cac", "the first was overtaken, the second lost, the third doubled");
        });
    }

    #[test]
    fn constant_delay_keeps_order_in_both_directions() {
        run(async {
            let (client, server, base) = linked(constant_delay(Duration::from_millis(40))).await;
            let sent = now();
            client.send_to(b"first", base).await.unwrap();
            client.send_to(b"second", base).await.unwrap();
            let mut buffer = [0; 16];
            let (length, from) = server.recv_from(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"first");
            assert!(now() - sent >= Duration::from_millis(40));
            server.send_to(b"answer", from).await.unwrap();
            let (length, _) = server.recv_from(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"second");
            let (length, from) = client.recv_from(&mut buffer).await.unwrap();
            assert_eq!((&buffer[..length], from), (&b"answer"[..], base));
            assert!(now() - sent >= Duration::from_millis(80));
        });
    }
}
