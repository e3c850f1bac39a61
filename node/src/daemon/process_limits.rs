//! Reads the process's limits of memory and open files, and fits the configuration to them.

use graticule_node_config::config::NodeConfig;
use graticule_node_runtime::os::{Native, Os};

use crate::node::workers;

/// Raises the limit of open files as far as the system permits, and lowers the settings that exceed either limit.
pub(super) fn fit(config: &mut NodeConfig) {
    let workers = workers(config) as u64;
    match Native::memory_bytes_max() {
        Ok(Some(memory_bytes_max)) => {
            config.fit_memory(memory_bytes_max, workers);
            tracing::info!(
                memory_bytes_max,
                cache_bytes_max = config.cache.bytes_max,
                buffered_bytes_max = config.ingress.limits.buffered_bytes_max,
                "fitted the default sizes to the memory limit"
            );
        }
        Ok(None) => {}
        Err(error) => {
            tracing::warn!(%error, "cannot read the memory limit of the cgroup; assuming that it has none");
        }
    }
    match Native::raise_open_files_limit() {
        Ok(open_files_max) => {
            let needed = config.open_files_needed(workers);
            config.fit_open_files(open_files_max, workers);
            if (OPEN_FILES_AMPLE_MIN..needed).contains(&open_files_max) && !config.sets_traffic_limits() {
                tracing::info!(
                    open_files_max,
                    connections_max = config.ingress.limits.connections_max,
                    requests_in_flight_max = config.requests_in_flight_max,
                    "fitted the default limits to the limit of open files"
                );
            } else if open_files_max < needed {
                tracing::warn!(
                    open_files_max,
                    needed,
                    connections_max = config.ingress.limits.connections_max,
                    requests_in_flight_max = config.requests_in_flight_max,
                    "the limit of open files is lower than the node's limits can need, so it serves fewer clients at \
                     once: raise it (ulimit -n, LimitNOFILE)"
                );
            }
        }
        Err(error) => tracing::warn!(%error, "cannot raise the limit of open files"),
    }
}

/// Enough for about a thousand clients at once.
const OPEN_FILES_AMPLE_MIN: u64 = 4_096;
