//! How much of its capacity a node uses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use graticule_node_atomics::InFlightGauges;
use graticule_node_routing::slots::SharedSlots;

use crate::fair_queue::FairQueues;

/// The requests and connections of all workers, and the load that follows from them.
#[derive(Debug)]
pub struct Capacity {
    /// Requests in flight, by worker.
    pub in_flight: Arc<InFlightGauges>,
    /// The request slots of its workers and pools: which clients hold them, and in which pools requests
    /// wait for one.
    pub slots: SharedSlots,
    /// The limits and queues of the pools that tenants share.
    pub fair_queues: FairQueues,
    /// Client connections by worker. While a worker accepts connections, its listener counts as one more.
    pub connections: Arc<InFlightGauges>,
    /// The limit of `in_flight`, for all workers together.
    pub in_flight_max: u32,
    /// The limit of `connections`, for all workers together.
    pub connections_max: u32,
    load: AtomicU32,
}

impl Capacity {
    pub(super) fn new(workers: usize) -> Self {
        Self {
            in_flight: InFlightGauges::new(workers),
            slots: SharedSlots::new(workers),
            fair_queues: FairQueues::default(),
            connections: InFlightGauges::new(workers),
            in_flight_max: u32::MAX,
            connections_max: u32::MAX,
            load: AtomicU32::new(0),
        }
    }

    /// Returns the node's load: 0 idle, 1 at the limit.
    pub fn load(&self) -> f32 {
        f32::from_bits(self.load.load(Ordering::Relaxed))
    }

    pub fn set_load(&self, load: f32) {
        self.load.store(load.to_bits(), Ordering::Relaxed);
    }
}
