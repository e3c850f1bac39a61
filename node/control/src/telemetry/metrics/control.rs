//! Metrics of the control runtime's responsiveness.

use graticule_node_runtime::task::Polls;
use graticule_node_telemetry::metrics::{Exposition, Kind};

/// Writes the CPU time of the longest poll of each task.
pub(super) fn write(polls: &Polls, page: &mut Exposition) {
    page.family(
        "graticule_control_poll_seconds_max",
        Kind::Gauge,
        "CPU time of the longest poll in the last minute on the control runtime, by task; it blocks all other tasks.",
    );
    for (task, longest) in polls.longest() {
        page.sample(&[("task", task)], longest.as_secs_f64());
    }
}
