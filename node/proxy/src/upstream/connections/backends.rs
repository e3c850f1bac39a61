//! Tracks the idle connections and the load of each backend.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_routing::pool::{Fault, PeakEwma};
use graticule_node_tls::received_alert::ReceivedAlert;

use super::connection::Connection;
use super::descriptors::Descriptors;
use super::http1::SpareHttp1;
use super::http2::Http2Connections;
use super::spares::{BackendKey, Spare, SpareConnections, Spares};
use crate::upstream::transport::Endpoint;

/// All backends that a pool in use, a request or an idle connection refers to.
#[derive(Debug)]
pub(super) struct Backends {
    by_endpoint: RefCell<HashMap<BackendKey, Rc<Backend>>>,
    spares: SpareConnections,
    pub(super) descriptors: Descriptors,
    /// The number of idle connections to all backends, with those that were spare at the last tick.
    idle: Cell<usize>,
    /// The number of ticks of the sweeper so far: a clock that costs nothing to read.
    ticks: Cell<u32>,
}

/// One worker's state of a backend.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) endpoint: Endpoint,
    /// How long its connections may be idle.
    pub(super) idle_timeout: Duration,
    /// Its HTTP/2 connections.
    pub(super) multiplexed: Http2Connections,
    in_flight: Cell<u32>,
    ewma: Cell<PeakEwma>,
    /// The share of its latest requests that it has rejected or failed.
    pub(super) unserved_share: Cell<f32>,
    /// Why the last attempt to connect failed.
    unreachable: Cell<Fault>,
    /// The TLS alert that has ended the last new connection.
    pub(super) alert: ReceivedAlert,
    /// Idle HTTP/1.1 connections. The most recently used one is last, and is taken first.
    idle: RefCell<Vec<Idle>>,
    /// Set at the first use, or by the next sweep if that would have had to wait for another worker.
    spares: OnceCell<Arc<Spares>>,
}

#[derive(Debug)]
struct Idle {
    connection: Connection,
    since: u32,
}

impl Backend {
    /// Returns the number of this worker's requests to the backend.
    pub(super) fn in_flight(&self) -> u32 {
        self.in_flight.get()
    }

    /// Returns the expected latency of a response, in microseconds.
    pub(super) fn expected(&self, now: Moment) -> Option<f32> {
        self.ewma.get().expected(now)
    }

    /// Returns why the last attempt to connect failed.
    pub(super) fn unreachable(&self) -> Fault {
        self.unreachable.get()
    }

    /// Records why an attempt to connect failed.
    pub(super) fn set_unreachable(&self, fault: Fault) {
        self.unreachable.set(fault);
    }

    /// Counts one more request.
    pub(super) fn add_request(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    /// Counts one request less.
    pub(super) fn remove_request(&self) {
        self.in_flight.set(self.in_flight.get() - 1);
    }

    pub(super) fn count_result(&self, is_served: bool) {
        let share = self.unserved_share.get() * (1.0 - SMOOTHING) + f32::from(!is_served) * SMOOTHING;
        // Arithmetic with numbers that are almost zero is slow.
        self.unserved_share.set(if share < 0.001 { 0.0 } else { share });
    }

    /// Updates the latency estimate with the outcome of a request.
    pub(super) fn learn(&self, learn: impl FnOnce(&mut PeakEwma)) {
        let mut ewma = self.ewma.get();
        learn(&mut ewma);
        self.ewma.set(ewma);
    }
}

impl Backends {
    pub(super) fn new(spares: SpareConnections, descriptors: Descriptors) -> Self {
        Self { by_endpoint: RefCell::default(), spares, descriptors, idle: Cell::new(0), ticks: Cell::new(0) }
    }

    /// Returns the state of a backend, and creates it if there is none.
    pub(super) fn get(&self, endpoint: Endpoint, idle_timeout: Duration) -> Rc<Backend> {
        let fresh = |key: &BackendKey| Backend {
            endpoint: key.0.clone(),
            idle_timeout,
            multiplexed: Http2Connections::default(),
            in_flight: Cell::default(),
            ewma: Cell::default(),
            unserved_share: Cell::default(),
            unreachable: Cell::new(Fault::Unreachable),
            alert: ReceivedAlert::default(),
            idle: RefCell::default(),
            spares: self.spares.try_join(key).map_or_default(OnceCell::from),
        };
        let mut known = self.by_endpoint.borrow_mut();
        Rc::clone(known.entry((endpoint, idle_timeout)).or_insert_with_key(|key| Rc::new(fresh(key))))
    }

    /// Returns the number of ticks of the sweeper so far.
    pub(super) fn ticks(&self) -> u32 {
        self.ticks.get()
    }

    /// Returns the most recently used idle connection to `backend` that is still open. A request that
    /// must not be sent again `is_delicate`.
    pub(super) async fn take_idle(&self, backend: &Backend, is_delicate: bool) -> Option<Connection> {
        let mut noticed = false;
        loop {
            let Some(Idle { mut connection, since }) = self.pop(backend) else {
                // Boxed, because it would enlarge the future of every request.
                return Box::pin(self.take_spare(backend)).await;
            };
            // The backend may have closed an idle connection since the runtime last polled its sockets,
            // so it polls them once. Under load, connections are idle for less than a tick, and this
            // costs nothing. Some backends close connections right after a response, so a delicate
            // request always checks.
            if (since != self.ticks.get() || is_delicate) && !noticed {
                tokio::task::yield_now().await;
                noticed = true;
            }
            if poll_fn(|cx| Poll::Ready(connection.watch(cx))).await {
                return Some(connection);
            }
        }
    }

    /// Takes over a spare connection to `backend` that is still open.
    async fn take_spare(&self, backend: &Backend) -> Option<Connection> {
        loop {
            let mut connection = Box::new(backend.spares.get()?.take()?.resume(&self.descriptors)?);
            // Lets the runtime notice if the backend has closed it.
            tokio::task::yield_now().await;
            if poll_fn(|cx| Poll::Ready(connection.watch(cx))).await {
                return Some(Connection::Http1(connection));
            }
        }
    }

    /// Counts a tick of the sweeper, and returns the number of ticks.
    pub(super) fn count_tick(&self) -> u32 {
        let now = self.ticks.get().wrapping_add(1);
        self.ticks.set(now);
        now
    }

    /// Keeps the connection of a finished request for another one, if it is reusable and the limits
    /// allow it.
    pub(super) fn keep(&self, backend: &Backend, mut connection: Connection) {
        let mut idle = backend.idle.borrow_mut();
        let has_capacity = idle.len() < IDLE_PER_BACKEND_MAX && self.idle.get() < IDLE_MAX;
        if has_capacity && connection.is_reusable() {
            connection.release_buffer();
            idle.push(Idle { connection, since: self.ticks.get() });
            self.idle.set(self.idle.get() + 1);
        }
    }

    /// Makes the connections spare that were idle for a whole tick, and removes unused backends. Returns the connections that
    /// were idle for too long or are too many, which close when they are dropped.
    pub(super) fn remove_unused(&self) -> Vec<SpareHttp1> {
        let now = self.ticks.get();
        let mut expired = Vec::new();
        let mut idle_count = 0;
        let mut known = self.by_endpoint.borrow_mut();
        let unused = known.extract_if(|key, backend| {
            let mut idle = backend.idle.borrow_mut();
            let offered = idle
                .extract_if(.., |idle| !idle.connection.is_reusable() || now.wrapping_sub(idle.since) > 1)
                .filter_map(|Idle { connection, since }| {
                    Some(Spare { connection: connection.into_spare()?, since })
                })
                .collect();
            let spares = backend.spares.get_or_init(|| self.spares.join(key));
            let (removed, spare_count) = spares.renew(offered, &self.descriptors, IDLE_PER_BACKEND_MAX, now);
            expired.extend(removed);
            idle_count += idle.len() + spare_count;
            let multiplexed = backend.multiplexed.sweep();
            idle.is_empty() && spare_count == 0 && !multiplexed && Rc::strong_count(backend) == 1
        });
        for (key, backend) in unused {
            if let Some(spares) = Rc::into_inner(backend).and_then(|backend| backend.spares.into_inner()) {
                self.spares.leave(&key, spares);
            }
        }
        self.idle.set(idle_count);
        expired
    }

    /// Closes some idle connections to free their descriptors: of those to one backend, the spare ones and the older half.
    pub(super) fn close_idle(&self) {
        let mut closed = 0;
        for backend in self.by_endpoint.borrow().values() {
            let mut idle = backend.idle.borrow_mut();
            let older = idle.len().div_ceil(2);
            idle.drain(..older);
            self.idle.set(self.idle.get() - older);
            let spare = backend.spares.get().map_or(0, |spares| spares.close(&self.descriptors));
            closed += older + spare + backend.multiplexed.close_idle();
            if closed >= CLOSED_AT_ONCE {
                break;
            }
        }
    }

    /// Returns the number of this worker's requests to an address, over all protocols.
    pub(super) fn in_flight(&self, address: std::net::SocketAddr) -> u32 {
        let known = self.by_endpoint.borrow();
        known.values().filter(|backend| backend.endpoint.address == address).map(|b| b.in_flight()).sum()
    }

    fn pop(&self, backend: &Backend) -> Option<Idle> {
        let idle = backend.idle.borrow_mut().pop()?;
        self.idle.set(self.idle.get() - 1);
        Some(idle)
    }
}

/// The weight of one request in a share.
const SMOOTHING: f32 = 1.0 / 8.0;
/// The maximum number of idle connections of one worker to one backend, and of the spare ones of all workers.
const IDLE_PER_BACKEND_MAX: usize = 256;
/// The maximum number of idle connections of one worker to all backends.
const IDLE_MAX: usize = 8_192;
/// How many descriptors one search for idle connections tries to free, so that searches are rare and short.
const CLOSED_AT_ONCE: usize = 32;
