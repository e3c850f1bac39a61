//! Keeps the heap off huge pages until the node is busy.
//!
//! They save a few percent of CPU time. But each thread then occupies several MiB even while it is idle, and the unused parts
//! of every connection's buffers take memory too.

use std::time::Duration;

use graticule_node_runtime::os::{Native, Os};
use graticule_node_runtime::world::World;

/// Huge pages that the process could use, and does not yet.
pub(super) struct Deferred(());

impl Deferred {
    /// Turns huge pages off. Returns `None` if they are off already, for example by `MIMALLOC_ALLOW_THP=0`.
    pub(super) fn new() -> Option<Self> {
        Native::allow_huge_pages(false).then_some(Self(()))
    }

    /// Turns huge pages on for good, once a node with this many `workers` is busy.
    pub(super) async fn allow_when_busy(self, workers: usize) {
        let clock = World::system().clock;
        until_busy(|| clock.cpu_time(), workers as u32).await;
        Native::allow_huge_pages(true);
    }
}

async fn until_busy(cpu_time: impl Fn() -> Duration, workers: u32) {
    let mut busy_intervals = 0;
    while busy_intervals < BUSY_INTERVALS_MIN {
        let before = cpu_time();
        tokio::time::sleep(INTERVAL).await;
        let is_busy = cpu_time().saturating_sub(before) >= BUSY_TIME_MIN * workers;
        busy_intervals = if is_busy { busy_intervals + 1 } else { 0 };
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
/// The CPU time of each worker in one interval: a tenth.
const BUSY_TIME_MIN: Duration = Duration::from_millis(200);
/// A reload or a burst of handshakes is shorter.
const BUSY_INTERVALS_MIN: u32 = 5;

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_lasting_work_of_all_workers_counts_as_busy() {
        let started_at = Instant::now();
        let half_a_core = || started_at.elapsed() / 2;
        until_busy(half_a_core, 2).await;
        assert_eq!(started_at.elapsed().as_secs(), 10);
        let minute = Duration::from_mins(1);
        assert!(timeout(minute, until_busy(half_a_core, 16)).await.is_err());

        let started_at = Instant::now();
        let burst = || started_at.elapsed().min(Duration::from_secs(5));
        assert!(timeout(minute, until_busy(burst, 1)).await.is_err());
    }
}
