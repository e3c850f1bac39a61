//! Numbers the starts of this node: gossip prefers the announcement with the highest generation.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use graticule_gossip_core::Generation;
use graticule_node_data::{DataDirectory, Invalid, StateFile, StoreKind};
use graticule_node_runtime::world::{Clock, World};

/// Each generation is the Unix time in milliseconds, or a little above the last one if that is higher because the clock
/// was set back. Without a usable file, only the time is used.
#[derive(Clone)]
pub(super) struct Generations {
    clock: Arc<dyn Clock>,
    file: StateFile,
    /// The last one of the process before this one; 0 if that is unknown.
    pub(super) previous: Generation,
    pub(super) current: Generation,
}

impl Generations {
    /// Begins the generation of this start. Blocks.
    pub(super) fn begin(world: &World, data: &DataDirectory) -> Self {
        let file = data.state_file(StoreKind::Generation);
        let previous = Generation(
            file.load_or_default(BYTES_MAX, |text| text.trim().parse().map_err(|_| Invalid::Damaged)),
        );
        let current = after(previous, &*world.clock);
        file.set_now(current.0.to_string());
        Self { clock: Arc::clone(&world.clock), file, previous, current }
    }

    /// Begins another one while the node runs, without waiting for the disk.
    pub(super) fn advance(&mut self) -> Generation {
        self.current = after(self.current, &*self.clock);
        self.file.set(self.current.0.to_string());
        self.current
    }
}

fn after(last: Generation, clock: &dyn Clock) -> Generation {
    let since = clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    after_at(last, u64::try_from(since.as_millis()).unwrap_or_default())
}

fn after_at(last: Generation, now_ms: u64) -> Generation {
    // With a fixed step, a disk from a snapshot would repeat the number of a lost run, and hide that run in evidence.
    let step = if last.0.saturating_sub(now_ms) > LEAD_MS_MAX { 1 + now_ms % STEP_MAX } else { 1 };
    Generation(now_ms.max(last.0.saturating_add(step)))
}

/// A generation that is further ahead of the clock can still be ahead at the next start.
const LEAD_MS_MAX: u64 = 1_000;
const STEP_MAX: u64 = 1 << 16;
const BYTES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::Duration;

    use graticule_node_runtime::task::Threads;

    use super::*;

    fn next(world: &World, path: &Path) -> Generation {
        let data = DataDirectory::new(world, path, Threads::This);
        data.claim("atlas", "node-1");
        Generations::begin(world, &data).current
    }

    #[test]
    fn every_start_has_a_higher_generation() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("new/data");
        let world = World::system();
        let first = next(&world, &data);
        // 1 January 2026.
        assert!(first.0 > 1_767_225_600_000, "{first:?} is not a Unix time in milliseconds");
        let second = next(&world, &data);
        assert!(second > first);
        assert_eq!(fs::read_to_string(data.join("generation")).unwrap(), second.0.to_string());
        let ahead = u64::MAX - STEP_MAX;
        fs::write(data.join("generation"), format!(" {ahead}\n")).unwrap();
        assert!(next(&world, &data) > Generation(ahead), "the clock was set back");
    }

    #[test]
    fn two_starts_from_one_snapshot_differ_even_if_the_clock_was_set_back() {
        let last = Generation(9_000_000);
        assert_ne!(after_at(last, 5_000), after_at(last, 6_000));
        assert_eq!(after_at(last, last.0), Generation(last.0 + 1));
    }

    #[test]
    fn generation_is_current_time_if_data_directory_is_unusable() {
        let directory = tempfile::tempdir().unwrap();
        let world = World::system();
        let file = directory.path().join("file");
        let before = next(&world, directory.path());
        std::thread::sleep(Duration::from_millis(2));
        fs::write(&file, "").unwrap();
        assert!(next(&world, &file) > before, "`data` is not a directory");
        for broken in ["", "x", "-1", "99999999999999999999999999999999999"] {
            fs::write(directory.path().join("generation"), broken).unwrap();
            assert!(next(&world, directory.path()) > before, "{broken}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}
