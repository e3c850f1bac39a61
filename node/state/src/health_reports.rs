//! The queue in which workers report how requests to pools have fared. The control runtime computes from the reports which
//! regions are degraded, and how many requests to spill from them.

use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_routing::spill::{Report, TICK};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The reports of all workers. Each takes the lock once for each tick, and no request does.
#[derive(Debug, Default)]
pub struct HealthReports {
    batches: Mutex<Vec<Vec<Report>>>,
    /// Notified with every batch.
    pub arrived: Notify,
    /// What this node tells its neighbours about the pools that it avoids.
    pub verdicts: ArcSwap<Vec<u8>>,
}

impl HealthReports {
    /// Returns the time until workers next hand their reports over. All do so together, so that none waits for long.
    pub fn until_tick(now: Moment) -> Duration {
        let rest = TICK.saturating_sub(Duration::from_micros(now.as_micros() % TICK.as_micros() as u64));
        // A timer may expire just before the clock has reached the tick.
        if rest < TICK / 4 { rest + TICK } else { rest }
    }

    /// Queues a worker's reports; drops them if the control runtime is too far behind.
    pub fn push(&self, batch: Vec<Report>) {
        let mut batches = self.batches.lock();
        if !batch.is_empty() && batches.iter().map(Vec::len).sum::<usize>() < REPORTS_MAX {
            batches.push(batch);
            self.arrived.notify_one();
        }
    }

    pub fn take(&self) -> Vec<Vec<Report>> {
        std::mem::take(&mut self.batches.lock())
    }
}

const REPORTS_MAX: usize = 16_384;
