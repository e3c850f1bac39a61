//! Clocks of a simulated host, derived from the runtime's paused time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_node_atomics::Moment;
use graticule_node_runtime::world::Clock;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct HostClock {
    origin: Instant,
    booted_before: Duration,
    pace: Mutex<Pace>,
    cpu_micros: AtomicU64,
}

/// Maps the runtime's time to the host's time.
#[derive(Debug, Clone, Copy, Default)]
struct Pace {
    /// The last change of drift, in runtime time and in host time.
    since: (Duration, Duration),
    /// Drift of the host's clock since then, in parts per million; positive if fast.
    drift_ppm: i32,
}

impl Pace {
    fn at(&self, elapsed: Duration) -> Duration {
        let passed = elapsed.saturating_sub(self.since.0);
        self.since.1 + passed.mul_f64(1.0 + f64::from(self.drift_ppm) / 1e6)
    }
}

impl HostClock {
    /// Returns the clocks of a host that had been up for `booted_before` when the simulation began at
    /// `origin`.
    pub(crate) fn new(origin: Instant, booted_before: Duration) -> Self {
        Self { origin, booted_before, pace: Mutex::default(), cpu_micros: AtomicU64::new(0) }
    }

    /// Sets the drift of the host's clocks from this moment on, in parts per million; negative if slow.
    pub(crate) fn drift(&self, drift_ppm: i32) {
        let elapsed = self.origin.elapsed();
        let mut pace = self.pace.lock();
        *pace = Pace { since: (elapsed, pace.at(elapsed)), drift_ppm };
    }

    /// Returns the host time since the simulation began.
    fn elapsed(&self) -> Duration {
        let pace = *self.pace.lock();
        if pace.drift_ppm == 0 && pace.since.0 == pace.since.1 {
            self.origin.elapsed()
        } else {
            pace.at(self.origin.elapsed())
        }
    }

    /// Adds to the CPU time that the host's process has used.
    pub(crate) fn add_cpu_time(&self, used: Duration) {
        self.cpu_micros.fetch_add(u64::try_from(used.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

impl Clock for HostClock {
    fn now(&self) -> Moment {
        Moment::default() + self.booted_before + self.elapsed()
    }

    fn wall(&self) -> SystemTime {
        UNIX_EPOCH + WALL_AT_START + self.elapsed()
    }

    fn cpu_time(&self) -> Duration {
        Duration::from_micros(self.cpu_micros.load(Ordering::Relaxed))
    }
}

/// The wall clock when a simulation begins, as time since the Unix epoch: 1 January 2027, 00:00 UTC.
const WALL_AT_START: Duration = Duration::from_hours(499_656);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_clocks_follow_virtual_time() {
        let clock = HostClock::new(Instant::now(), Duration::from_secs(1_000));
        let wall = clock.wall();
        tokio::time::sleep(Duration::from_hours(2)).await;
        assert_eq!(clock.now(), Moment::from_millis((1_000 + 7_200) * 1_000));
        assert_eq!(clock.wall().duration_since(wall).unwrap(), Duration::from_hours(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_keeps_its_offset_after_drift_ends() {
        let clock = HostClock::new(Instant::now(), Duration::ZERO);
        tokio::time::sleep(Duration::from_secs(10)).await;
        clock.drift(500_000);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(clock.now(), Moment::from_millis(25_000));
        clock.drift(0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(clock.now(), Moment::from_millis(26_000));
    }

    #[tokio::test(start_paused = true)]
    async fn cpu_time_is_the_sum_of_added_time() {
        let clock = HostClock::new(Instant::now(), Duration::ZERO);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(clock.cpu_time(), Duration::ZERO);
        clock.add_cpu_time(Duration::from_millis(300));
        clock.add_cpu_time(Duration::from_millis(200));
        assert_eq!(clock.cpu_time(), Duration::from_millis(500));
    }
}
