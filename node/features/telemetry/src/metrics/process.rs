//! The metrics of the process, with the names that the client libraries of Prometheus use.

use graticule_node_runtime::world::Clock;
use graticule_node_telemetry_core::metrics::Exposition;

/// Adds the metric families. Those that the world cannot measure are left out.
pub(super) fn write(clock: &dyn Clock, page: &mut Exposition) {
    let cpu = clock.cpu_time().as_secs_f64();
    page.counter("process_cpu_seconds_total", "Processor time, user and system.", cpu);
    let usage = clock.process_usage();
    for (name, help, value) in [
        ("process_start_time_seconds", "When the process started, in seconds since 1970.", usage.started_s),
        ("process_resident_memory_bytes", "Resident memory.", usage.resident_bytes),
        ("process_virtual_memory_bytes", "Virtual memory.", usage.virtual_bytes),
        ("process_virtual_memory_max_bytes", "Limit of virtual memory.", usage.virtual_bytes_max),
        ("process_open_fds", "Open file descriptors, including sockets.", usage.descriptors),
        ("process_max_fds", "Limit of open file descriptors.", usage.descriptors_max),
        ("process_threads", "Threads of the operating system.", usage.threads),
    ] {
        if let Some(value) = value {
            page.gauge(name, help, value as f64);
        }
    }
}
