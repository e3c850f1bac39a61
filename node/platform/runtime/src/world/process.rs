//! What this process uses of the machine, according to `/proc`.

use std::fs;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_shared::Moment;
use rustix::process::{Resource, getrlimit};

use super::Clock;

/// The resources of a process. A value is `None` if it is unknown, and a limit also if there is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// When it started, in seconds since 1970.
    pub started_s: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub virtual_bytes_max: Option<u64>,
    /// Open file descriptors.
    pub descriptors: Option<u64>,
    pub descriptors_max: Option<u64>,
    pub threads: Option<u64>,
}

impl ProcessUsage {
    pub(super) fn measure(clock: &dyn Clock) -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let number = |key: &str| -> Option<u64> {
            status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
        };
        Self {
            started_s: started_s(clock),
            resident_bytes: number("VmRSS:").map(|kib| kib << 10),
            virtual_bytes: number("VmSize:").map(|kib| kib << 10),
            virtual_bytes_max: getrlimit(Resource::As).current,
            descriptors: descriptors(),
            descriptors_max: getrlimit(Resource::Nofile).current,
            threads: number("Threads:"),
        }
    }
}

/// The result is kept, so that a step of the wall clock does not look like a restart.
fn started_s(clock: &dyn Clock) -> Option<u64> {
    static STARTED_S: OnceLock<u64> = OnceLock::new();
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program, in parentheses, may contain spaces.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(START_FIELD)?.parse().ok()?;
    let age: Duration = clock.now().since(Moment::from_millis(ticks * TICK_MS));
    let started = clock.wall().duration_since(UNIX_EPOCH).ok()?.saturating_sub(age);
    Some(*STARTED_S.get_or_init(|| started.as_secs()))
}

/// Since Linux 6.2, the size of the directory is their number, which can be read even if no descriptor is left.
fn descriptors() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// The position of `starttime` among the fields that follow the name; see `proc(5)`.
const START_FIELD: usize = 19;
/// The unit of times in `/proc`.
const TICK_MS: u64 = 10;

#[cfg(test)]
mod tests {
    use crate::world::World;

    #[test]
    fn open_files_are_counted_and_the_start_is_recent() {
        let clock = World::system().clock;
        let files: Vec<_> = (0..50).map(|_| tempfile::tempfile().unwrap()).collect();
        let usage = clock.process_usage();
        assert!(usage.descriptors >= Some(files.len() as u64) && usage.threads >= Some(1), "{usage:?}");
        assert!(
            usage.resident_bytes > Some(1 << 20) && usage.virtual_bytes > usage.resident_bytes,
            "{usage:?}"
        );
        assert!(clock.wall_s() - usage.started_s.unwrap() < 3_600, "{usage:?}");
    }
}
