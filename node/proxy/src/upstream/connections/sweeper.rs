//! Closes idle connections and forgets unused backends and pools, once per second.

use std::rc::Rc;
use std::time::Duration;

use super::backends::Backends;
use super::handle::PoolHandles;
use super::idle_timer::IDLE_TICKS_MAX;

/// Sweeps once per tick until dropped.
pub(super) async fn run(backends: Rc<Backends>, handles: Rc<PoolHandles>) {
    let mut interval = tokio::time::interval(TICK);
    loop {
        interval.tick().await;
        sweep(&backends, &handles);
    }
}

/// Advances idle times by one tick, and removes what was idle for too long.
pub(super) fn sweep(backends: &Backends, handles: &PoolHandles) {
    handles.sweep(backends.count_tick(), IDLE_TICKS_MAX);
    backends.remove_unused();
}

/// The resolution of idle times.
const TICK: Duration = Duration::from_secs(1);
