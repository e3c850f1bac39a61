//! The simulated network: the state that all sockets share, and the task that processes its events in
//! virtual time.

use std::collections::BTreeMap;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Waker};

use graticule_node_atomics::Moment;
use link::{Delivery, Links};
use nat::Nats;
use parking_lot::Mutex;
use tcp::{Segment, Tcp};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use udp::{Datagram, Udp};

mod bindings;
mod hosts;
pub(crate) mod link;
mod nat;
mod recording;
mod schedule;
pub(crate) mod tcp;
pub(crate) mod udp;

pub(crate) use bindings::Bindings;
pub(crate) use hosts::{HostBoot, HostId, Hosts, seen_by};
pub use link::Link;
pub use nat::{Nat, NatFault};
pub use recording::{RecordedDatagram, Recording, SentTraffic};
pub(crate) use schedule::Schedule;

/// The network between all hosts.
///
/// Everything runs on one thread. The lock only exists because sockets must be `Send` and `Sync`.
#[derive(Debug)]
pub(crate) struct Network {
    seed: u64,
    origin: Instant,
    state: Mutex<State>,
    sooner: Notify,
}

/// The complete state of the network.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) wire: Wire,
    pub(crate) udp: Udp,
    pub(crate) tcp: Tcp,
}

/// The state that UDP and TCP share: hosts, links, routers and pending events.
#[derive(Debug)]
pub(crate) struct Wire {
    /// Virtual time since the simulation began.
    pub(crate) now: Moment,
    pub(crate) hosts: Hosts,
    pub(crate) links: Links,
    pub(crate) nats: Nats,
    pub(crate) recording: Option<Recording>,
    /// Traffic so far, by source port.
    departed: BTreeMap<u16, SentTraffic>,
    schedule: Schedule<Event>,
    awaited: Option<Moment>,
    wakes: Vec<Waker>,
}

/// An event that the network processes at a given time.
#[derive(Debug)]
pub(crate) enum Event {
    /// A datagram reaches its host.
    Datagram(Datagram),
    /// A TCP segment reaches its host.
    Segment(Segment),
}

impl Network {
    /// Creates an empty network whose time begins now.
    pub(crate) fn new(seed: u64) -> Self {
        let wire = Wire {
            now: Moment::default(),
            hosts: Hosts::default(),
            links: Links::new(seed),
            nats: Nats::new(seed),
            recording: None,
            departed: BTreeMap::new(),
            schedule: Schedule::default(),
            awaited: None,
            wakes: Vec::new(),
        };
        let state = State { wire, udp: Udp::default(), tcp: Tcp::default() };
        Self { seed, origin: Instant::now(), state: Mutex::new(state), sooner: Notify::new() }
    }

    /// Returns the seed of the simulation.
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns when the simulation began.
    pub(crate) fn origin(&self) -> Instant {
        self.origin
    }

    /// Reads or changes the state. Tasks are woken after the lock is released, because a waker may drop
    /// a socket.
    pub(crate) fn enter<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        state.wire.now = state.wire.now.max(Moment::default() + self.origin.elapsed());
        let result = act(&mut state);
        let wakes = mem::take(&mut state.wire.wakes);
        let next = state.wire.schedule.next_due();
        let sooner = next.is_some_and(|next| state.wire.awaited.is_none_or(|awaited| next < awaited));
        drop(state);
        if sooner {
            self.sooner.notify_one();
        }
        for waker in wakes {
            waker.wake();
        }
        result
    }

    /// Processes events when they are due, for as long as the simulation runs.
    pub(crate) async fn drive(self: Arc<Self>) {
        loop {
            let next = self.enter(|state| {
                state.process_due_events();
                state.wire.await_next()
            });
            tokio::select! {
                biased;
                () = self.until(next) => {}
                () = self.sooner.notified() => {}
            }
        }
    }

    async fn until(&self, moment: Option<Moment>) {
        match moment {
            Some(moment) => sleep_until(self.origin + moment.since(Moment::default())).await,
            None => std::future::pending().await,
        }
    }
}

impl State {
    /// Removes the host's sockets without notifying their peers.
    pub(crate) fn crash(&mut self, host: HostId) {
        if self.wire.hosts.is_up(host) {
            self.wire.hosts.crash(host);
            self.udp.crash(host);
            self.tcp.crash(host);
        }
    }

    fn process_due_events(&mut self) {
        let Self { wire, udp, tcp } = self;
        while let Some(event) = wire.schedule.pop_due(wire.now) {
            match event {
                Event::Datagram(datagram) => udp.arrive(wire, datagram),
                Event::Segment(segment) => tcp.arrive(wire, segment),
            }
        }
    }
}

impl Wire {
    /// Returns how a datagram of this many bytes, sent now, is delivered; `None` if it is lost.
    pub(crate) fn cross(&mut self, from: HostId, to: HostId, bytes: usize) -> Option<Delivery> {
        self.links.cross(&self.hosts, from, to, bytes, self.now)
    }

    /// Schedules `event` for `due`.
    pub(crate) fn post(&mut self, due: Moment, event: Event) {
        self.schedule.push(due, event);
    }

    /// Returns the number of pending events.
    pub(crate) fn waiting(&self) -> usize {
        self.schedule.len()
    }

    /// Schedules the task in `slot` to be woken once the state's lock is released.
    pub(crate) fn wake(&mut self, slot: &mut Option<Waker>) {
        self.wakes.extend(slot.take());
    }

    /// Returns the traffic sent from ports with this number so far, on all hosts.
    pub(crate) fn departed(&self, port: u16) -> SentTraffic {
        self.departed.get(&port).copied().unwrap_or_default()
    }

    /// Counts a sent datagram, and adds it to the recording if there is one.
    pub(crate) fn record(&mut self, from: SocketAddr, to: SocketAddr, bytes: usize, arrives: Option<Moment>) {
        let departed = self.departed.entry(from.port()).or_default();
        departed.datagrams += 1;
        departed.bytes += bytes as u64;
        if let Some(recording) = &mut self.recording {
            recording.add(RecordedDatagram { left: self.now, arrives, from, to, bytes });
        }
    }

    fn await_next(&mut self) -> Option<Moment> {
        self.awaited = self.schedule.next_due();
        self.awaited
    }
}

/// Stores the task's waker for [`Wire::wake`].
pub(crate) fn register(slot: &mut Option<Waker>, cx: &Context<'_>) {
    match slot {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *slot = Some(cx.waker().clone()),
    }
}

/// Returns the error for operations on a host that is down, or on sockets from before its last crash.
pub(crate) fn host_is_down() -> io::Error {
    io::Error::new(io::ErrorKind::NetworkDown, "the host is down")
}
