//! A simulation: a runtime with paused time, and a network of hosts.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_runtime::task;
use tokio::task::LocalSet;
use tokio::time::timeout;

use crate::entropy;
use crate::host::Host;
use crate::names::NameTable;
use crate::network::link::{Link, QueueCounts};
use crate::network::{Nat, NatFault, Network, Recording, SentTraffic};

/// A handle to a running simulation. Clones refer to the same simulation.
#[derive(Debug, Clone)]
pub struct Simulation {
    pub(crate) seed: u64,
    pub(crate) network: Arc<Network>,
    pub(crate) names: NameTable,
}

impl Simulation {
    /// Runs a scenario to completion and returns its result. All tasks that it spawned end with it.
    ///
    /// The scenario runs on a thread of its own with a current-thread runtime. Virtual time starts at
    /// zero and advances only when every task is waiting, in steps of a millisecond: timers that expire
    /// in between fire at the next step. The runtime has no I/O driver, so a node that opens a real
    /// socket panics. All randomness is derived from `seed`. A panic in the scenario is propagated to
    /// the caller.
    ///
    /// Fails if no thread can be started, or if the scenario does not end within 48 virtual hours, for
    /// example because all tasks wait forever.
    pub fn run<F, T>(seed: u64, scenario: impl FnOnce(Self) -> F + Send + 'static) -> io::Result<T>
    where
        F: Future<Output = T>,
        T: Send + 'static,
    {
        let thread = thread::Builder::new().name(format!("simulation-{seed}"));
        let running = thread.spawn(move || {
            entropy::decide(seed);
            let runtime = entropy::runtime()?;
            // Remaining values must also be dropped in virtual time.
            let _entered = runtime.enter();
            // In a local runtime, spawned tasks would not belong to the `LocalSet` of their process.
            LocalSet::new().block_on(&runtime, async {
                let network = Arc::new(Network::new(seed));
                let _driver = task::spawn("network", Arc::clone(&network).drive());
                let simulation = Self { seed, network, names: NameTable::default() };
                timeout(VIRTUAL_TIME_MAX, scenario(simulation)).await.map_err(|_| endless())
            })
        })?;
        running.join().unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Adds a running host at the given location, with its own addresses.
    pub fn host(&self, name: &str, coordinates: Coordinates, addresses: &[IpAddr]) -> io::Result<Host> {
        let id = self.network.enter(|state| state.wire.hosts.add(name, coordinates, addresses))?;
        Ok(Host::new(Arc::clone(&self.network), self.names.clone(), id, name, addresses))
    }

    /// Puts a host behind the NAT of a site. All hosts of a site share one public address, and the `nat` of the first.
    pub fn put_behind_nat(&self, host: &Host, site: &str, nat: Nat) {
        self.network.enter(|state| state.wire.nats.add(host.id, site, nat));
    }

    /// Applies a fault to the NAT of a site. Fails if the site has none.
    pub fn disturb_nat(&self, site: &str, fault: NatFault) -> io::Result<()> {
        let done = self.network.enter(|state| state.wire.nats.disturb(site, fault));
        done.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("`{site}` is not behind NAT")))
    }

    /// Returns the virtual time since the simulation began.
    pub fn elapsed(&self) -> Duration {
        self.network.origin().elapsed()
    }

    /// Returns the current properties of the link from one host to another.
    pub fn link(&self, from: &Host, to: &Host) -> Link {
        self.network.enter(|state| *state.wire.links.link(&state.wire.hosts, from.id, to.id))
    }

    /// Changes the link from one host to another, in this direction only. Packets in flight are not
    /// affected.
    pub fn change_link(&self, from: &Host, to: &Host, change: impl FnOnce(&mut Link)) {
        let mut link = self.link(from, to);
        change(&mut link);
        self.network.enter(|state| *state.wire.links.link(&state.wire.hosts, from.id, to.id) = link);
    }

    /// Changes the links between two hosts in both directions.
    pub fn change_links(&self, one: &Host, other: &Host, change: impl Fn(&mut Link)) {
        self.change_link(one, other, &change);
        self.change_link(other, one, &change);
    }

    /// Sets the addresses of a DNS name for all hosts. Without addresses, the name does not exist.
    pub fn name(&self, name: &str, addresses: &[IpAddr]) {
        self.names.set(name, addresses.to_vec());
    }

    /// Sets a CNAME record, which lookups of addresses do not follow.
    pub fn alias(&self, name: &str, target: &str) {
        self.names.set_alias(name, target);
    }

    /// Returns the counts of the queues of all links so far, by the numbers of their hosts.
    pub(crate) fn queue_counts(&self) -> BTreeMap<[u64; 2], QueueCounts> {
        self.network.enter(|state| state.wire.links.queue_counts())
    }

    /// Returns the number of TCP connections.
    pub(crate) fn tcp_connections(&self) -> usize {
        self.network.enter(|state| state.tcp.len())
    }

    /// Returns the number of packets in flight and pending network timers.
    pub(crate) fn events_waiting(&self) -> usize {
        self.network.enter(|state| state.wire.waiting())
    }

    /// Returns the number of datagrams sent from ports with this number so far, on all hosts, including
    /// lost ones.
    pub fn departed(&self, port: u16) -> SentTraffic {
        self.network.enter(|state| state.wire.departed(port))
    }

    /// Sets the window of new TCP connections: how many bytes each side may send before they are read.
    pub fn set_tcp_window(&self, bytes: usize) {
        self.network.enter(|state| state.tcp.set_window(bytes));
    }

    /// Starts to record datagrams and discards any earlier recording.
    pub fn record(&self) {
        self.network.enter(|state| state.wire.recording = Some(Recording::default()));
    }

    /// Ends the recording and returns it.
    pub fn recorded(&self) -> Recording {
        self.network.enter(|state| state.wire.recording.take()).unwrap_or_default()
    }
}

fn endless() -> io::Error {
    let message =
        format!("the scenario did not end within {} virtual hours", VIRTUAL_TIME_MAX.as_secs() / 3_600);
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Maximum virtual duration of a scenario.
const VIRTUAL_TIME_MAX: Duration = Duration::from_hours(48);

#[cfg(test)]
mod tests;
