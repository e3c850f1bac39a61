//! Closes idle connections and forgets unused backends and pools, once per second.

use std::rc::Rc;
use std::time::Duration;

use super::backends::Backends;
use super::handle::PoolHandles;
use super::http1::SpareHttp1;
use super::idle_timer::IDLE_TICKS_MAX;

/// Sweeps once per tick until dropped.
pub(super) async fn run(backends: Rc<Backends>, handles: Rc<PoolHandles>) {
    let mut interval = tokio::time::interval(TICK);
    loop {
        interval.tick().await;
        let mut expired = sweep(&backends, &handles);
        // The connections of a burst expire together, and closing thousands takes tens of milliseconds.
        while expired.len() > CLOSED_PER_POLL_MAX {
            expired.truncate(expired.len() - CLOSED_PER_POLL_MAX);
            tokio::task::yield_now().await;
        }
    }
}

/// Advances idle times by one tick, and removes what was idle for too long. Returns the connections to close.
pub(super) fn sweep(backends: &Backends, handles: &PoolHandles) -> Vec<SpareHttp1> {
    handles.sweep(backends.count_tick(), IDLE_TICKS_MAX);
    backends.remove_unused()
}

const CLOSED_PER_POLL_MAX: usize = 128;
/// The resolution of idle times.
const TICK: Duration = Duration::from_secs(1);
