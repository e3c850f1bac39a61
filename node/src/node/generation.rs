//! Numbers the starts of this node: gossip prefers the announcement with the highest generation.

use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use graticule_gossip_core::Generation;
use graticule_node_runtime::world::World;

/// Returns the generation of this start: the Unix time in milliseconds, or the last generation plus one
/// if that is higher because the clock was set back. The last generation is stored in the data
/// directory. If it cannot be read or written, only the time is used.
pub(super) fn next(world: &World, data: &Path) -> Generation {
    let path = data.join(FILE);
    let last = read(world, &path).unwrap_or_else(|error| {
        tracing::warn!(
            path = %path.display(), %error,
            "cannot read the last start's generation; using the current time"
        );
        0
    });
    let next = since_epoch_ms(world).max(last.saturating_add(1));
    let written = world.disk.create_directory(data);
    let written = written.and_then(|()| world.disk.replace(&path, next.to_string().as_bytes()));
    if let Err(error) = written {
        tracing::warn!(
            path = %path.display(), %error,
            "cannot write this start's generation; the next start needs a correct clock"
        );
    }
    Generation(next)
}

/// Returns the generation that was given out last; 0 if that is unknown.
pub(super) fn last(world: &World, data: &Path) -> Generation {
    Generation(read(world, &data.join(FILE)).unwrap_or(0))
}

/// Returns the generation of the last start, or 0 if there is none.
fn read(world: &World, path: &Path) -> io::Result<u64> {
    match world.disk.read(path, BYTES_MAX) {
        Ok(bytes) => parse(&bytes).ok_or_else(|| io::Error::other("not a number")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(error) => Err(error),
    }
}

fn since_epoch_ms(world: &World) -> u64 {
    let since = world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}

fn parse(bytes: &[u8]) -> Option<u64> {
    std::str::from_utf8(bytes).ok()?.trim().parse().ok()
}

/// The name of the file in the data directory.
const FILE: &str = "generation";
const BYTES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;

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
        let ahead = u64::MAX - 2;
        fs::write(data.join("generation"), format!(" {ahead}\n")).unwrap();
        assert_eq!(next(&world, &data), Generation(ahead + 1), "the clock was set back");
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
