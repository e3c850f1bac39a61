//! Keeps the starts and orderly stops of this node in its data directory. A run without a stop has crashed.

use std::time::{Duration, UNIX_EPOCH};

use graticule_node_api::Status;
use graticule_node_atomics::Moment;
use graticule_node_data::{DataDirectory, Invalid, StateFile, StoreKind};
use graticule_node_diagnosis::Starts;
use graticule_node_runtime::world::{Clock, World};
use tokio::time::timeout;

/// The recent starts of this node, including that of this process, and the file that keeps them.
#[derive(Debug)]
pub struct StartLog {
    starts: Starts,
    started: Moment,
    file: StateFile,
}

impl StartLog {
    /// Adds this start to the file. Blocks, and no failure prevents the start.
    pub fn begin(world: &World, data: &DataDirectory) -> Self {
        let file = data.state_file(StoreKind::Starts);
        let mut starts =
            file.load_or_default(Starts::BYTES_MAX, |text| Starts::parse(text).ok_or(Invalid::Damaged));
        starts.handle_start(now_ms(&*world.clock));
        file.set_now(starts.to_string());
        Self { starts, started: world.clock.now(), file }
    }

    /// Records that the node stops in order.
    pub async fn end(&self) {
        let mut starts = self.starts.clone();
        starts.handle_stop();
        let saved = timeout(SAVE_TIMEOUT, self.file.save(starts.to_string())).await;
        if let Err(error) = saved.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::warn!(%error, "cannot record this stop; it may count as a crash");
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

/// How long a stopping node waits for its disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
