//! Keeps the starts and orderly stops of this node in its data directory. A run without a stop has crashed.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_api::Status;
use graticule_node_control::state_file::StateFile;
use graticule_node_diagnosis::Starts;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Clock, World};
use graticule_node_shared::Moment;
use tokio::time::timeout;

/// The starts up to that of this process.
#[derive(Debug)]
pub struct StartLog {
    starts: Starts,
    started: Moment,
    file: StateFile,
}

impl StartLog {
    /// Adds this start to the file in the directory `data`. Blocks, and no failure prevents the start.
    pub fn begin(world: &World, data: &Path, threads: Threads) -> Self {
        let path = data.join(FILE);
        let read = world.disk.read(&path, Starts::BYTES_MAX).and_then(|bytes| {
            Starts::parse(&String::from_utf8_lossy(&bytes)).ok_or_else(|| io::Error::other("unknown format"))
        });
        let mut starts = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "cannot read earlier starts; counting anew");
            }
            Starts::default()
        });
        starts.handle_start(now_ms(&*world.clock));
        let text = starts.to_string();
        if let Err(error) = world.disk.replace(&path, text.as_bytes()) {
            tracing::warn!(path = %path.display(), %error, "cannot record this start; restarts are not counted");
        }
        Self {
            starts,
            started: world.clock.now(),
            file: StateFile::new(Arc::clone(&world.disk), data, FILE, text, threads),
        }
    }

    /// Records that the node stops in order.
    pub async fn end(&self) {
        let mut starts = self.starts.clone();
        starts.handle_stop();
        let saved = timeout(SAVE_TIMEOUT, self.file.save(|| starts.to_string())).await;
        if let Err(error) = saved.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            let path = self.file.path().display();
            tracing::warn!(%path, %error, "cannot record this stop; it may count as a crash");
        }
    }

    /// Returns a status that has only the fields about starts.
    pub(super) fn status(&self, clock: &dyn Clock) -> Status {
        let now_ms = now_ms(clock);
        Status {
            started_ms: self.starts.started_ms(),
            // More digits would change with every sample.
            uptime_s: Some(clock.now().since(self.started).as_secs() / 10 * 10),
            restarts: Some(self.starts.restarts(now_ms).count() as u32),
            crashes: Some(self.starts.crashes(now_ms).count() as u32),
            crash_loop: self.starts.crash_loop(now_ms),
            ..Status::default()
        }
    }
}

fn now_ms(clock: &dyn Clock) -> u64 {
    clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// The name of the file in the data directory.
const FILE: &str = "starts";
/// How long a stopping node waits for its disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
