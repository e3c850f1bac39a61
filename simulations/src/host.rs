//! A simulated machine: the environment that it provides to its node, and faults of the machine.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_runtime::world::World;
use rand::RngExt;

use crate::clock::HostClock;
use crate::disk::MemoryDisk;
use crate::names::NameTable;
use crate::net::MemoryNet;
use crate::network::{HostId, Network};
use crate::random::{Purpose, SeededChance, generator};

/// A host. Clones refer to the same host.
#[derive(Debug, Clone)]
pub struct Host {
    network: Arc<Network>,
    names: NameTable,
    clock: Arc<HostClock>,
    random: Arc<SeededChance>,
    disk: MemoryDisk,
    name: Arc<str>,
    addresses: Arc<[IpAddr]>,
    pub(crate) id: HostId,
}

impl Host {
    pub(crate) fn new(
        network: Arc<Network>,
        names: NameTable,
        id: HostId,
        name: &str,
        addresses: &[IpAddr],
    ) -> Self {
        let seed = network.seed();
        let booted_before =
            generator(seed, Purpose::Clock, &[id.number()]).random_range(BOOTED_BEFORE_SECONDS);
        Self {
            clock: Arc::new(HostClock::new(network.origin(), Duration::from_secs(booted_before))),
            random: Arc::new(SeededChance::new(seed, id.number())),
            disk: MemoryDisk::default(),
            name: name.into(),
            addresses: addresses.into(),
            network,
            names,
            id,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the host's addresses. From the host itself, it can also be reached at the loopback
    /// addresses.
    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// Returns the host's disk, which keeps everything that was synced in a crash.
    pub fn disk(&self) -> &MemoryDisk {
        &self.disk
    }

    /// Returns the environment for a node on this host, valid until the host crashes. Call it again
    /// after a restart, because sockets of the previous environment stay dead.
    pub fn world(&self) -> World {
        let life = self.network.enter(|state| state.wire.hosts.life(self.id));
        World {
            net: Arc::new(MemoryNet::new(Arc::clone(&self.network), life)),
            clock: self.clock.clone(),
            random: self.random.clone(),
            disk: Arc::new(self.disk.clone()),
            names: Arc::new(self.names.clone()),
        }
    }

    /// Crashes the host: its sockets are gone, and packets to it are not answered. Tasks that use these
    /// sockets wait forever; drop them. Changes of files that were not synced may be lost.
    pub fn crash(&self) {
        let now = self.network.enter(|state| {
            state.crash(self.id);
            state.wire.now
        });
        let path = [self.id.number(), now.as_micros()];
        self.disk.crash(&mut generator(self.network.seed(), Purpose::Disk, &path));
    }

    /// Starts the host if it is down. It has forgotten all connections and answers their packets with a
    /// reset.
    pub fn start(&self) {
        self.network.enter(|state| state.wire.hosts.start(self.id));
    }

    /// Returns whether the host is up.
    pub fn is_up(&self) -> bool {
        self.network.enter(|state| state.wire.hosts.is_up(self.id))
    }

    /// Sets the drift of the host's clocks from this moment on, in parts per million; negative if slow.
    pub(crate) fn drift(&self, drift_ppm: i32) {
        self.clock.drift(drift_ppm);
    }

    /// Adds to the CPU time that the node on this host has used. Simulated nodes use none by themselves.
    pub fn add_cpu_time(&self, used: Duration) {
        self.clock.add_cpu_time(used);
    }
}

/// Uptime of hosts when the simulation begins, in seconds: no two boot clocks agree.
const BOOTED_BEFORE_SECONDS: std::ops::Range<u64> = 60..10_000_000;
