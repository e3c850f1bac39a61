//! The machine's clocks. This is the only file that reads them.

use std::time::{Duration, SystemTime};

use graticule_node_atomics::Moment;
use rustix::time::{ClockId, Timespec, clock_gettime};

use super::{Clock, ProcessUsage};
use crate::os::{Native, Os};

/// The time since boot, the wall clock, and the CPU time of the process and of the calling thread.
#[derive(Debug)]
pub(super) struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        // Every request reads this clock several times, so the result is not converted through a `Duration`.
        let Timespec { tv_sec, tv_nsec } = clock_gettime(Native::CLOCK);
        Moment::from_micros(tv_sec.unsigned_abs() * 1_000_000 + tv_nsec.unsigned_abs() / 1_000)
    }

    #[expect(clippy::disallowed_methods, reason = "the world's clock is read here")]
    fn wall(&self) -> SystemTime {
        SystemTime::now()
    }

    fn cpu_time(&self) -> Duration {
        duration(clock_gettime(ClockId::ProcessCPUTime))
    }

    fn thread_cpu_time(&self) -> Duration {
        duration(clock_gettime(ClockId::ThreadCPUTime))
    }

    fn process_usage(&self) -> ProcessUsage {
        Native::process_usage(self.now(), self.wall())
    }
}

fn duration(time: Timespec) -> Duration {
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}
