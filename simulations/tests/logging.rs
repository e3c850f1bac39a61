//! The log of tests that call `Simulation::run` themselves, filtered by `RUST_LOG`.

use std::fmt;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Installs the global subscriber. Call it before every `Simulation::run`.
///
/// While only one subscriber exists, `tracing` lets the first thread that reaches a call site decide whether
/// it is enabled. A simulation without a subscriber would thus hide events from a scenario that runs beside it.
pub(crate) fn init() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_timer(VirtualTime).with_test_writer();
    // Another test may have initialised logging already.
    let _ = log.try_init();
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, w: &mut Writer<'_>) -> fmt::Result {
        // Every simulation starts just before its thread logs the first line.
        thread_local!(static ORIGIN: tokio::time::Instant = tokio::time::Instant::now());
        write!(w, "{:>10.3}", ORIGIN.with(tokio::time::Instant::elapsed).as_secs_f64())
    }
}
