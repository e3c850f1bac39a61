//! Raises the limit of open files, and checks that it suffices for the node's limits.

use graticule_node_config::config::NodeConfig;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit as far as the system permits, and warns if that is less than the node's limits can
/// need: then, connections fail long before a limit is reached.
pub(super) fn raise(config: &NodeConfig) {
    let granted = getrlimit(Resource::Nofile);
    if let Some(limit) = raised(granted)
        && let Err(error) = setrlimit(Resource::Nofile, limit)
    {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let needed = needed(config);
    let open_files_max = granted.maximum.unwrap_or(u64::MAX);
    if open_files_max < needed {
        tracing::warn!(
            open_files_max,
            needed,
            "the limit of open files is lower than the node's limits can need: raise it (ulimit -n, LimitNOFILE), or \
             lower ingress.limits.connections_max and limits.requests_in_flight_max"
        );
    }
}

/// Returns the limit to request, or `None` if it is already `granted`.
fn raised(granted: Rlimit) -> Option<Rlimit> {
    (granted.current != granted.maximum).then_some(Rlimit { current: granted.maximum, ..granted })
}

/// Returns how many descriptors the node can need: one for each client, one to a backend for each
/// request, and some for everything else.
fn needed(config: &NodeConfig) -> u64 {
    let clients = u64::from(config.ingress.limits.connections_max);
    let resolvers = if config.ingress.dns.is_empty() { 0 } else { config.ingress.limits.dns_connections_max };
    clients + u64::from(resolvers) + u64::from(config.requests_in_flight_max) + OTHERS
}

/// Listeners, UDP sockets, files, admin connections, checks.
const OTHERS: u64 = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_raised_to_its_maximum() {
        let limit = |current, maximum| Rlimit { current, maximum };
        assert_eq!(raised(limit(Some(1_024), Some(4_096))), Some(limit(Some(4_096), Some(4_096))));
        assert_eq!(raised(limit(Some(1_024), None)), Some(limit(None, None)));
        assert_eq!(raised(limit(Some(4_096), Some(4_096))), None);
        assert_eq!(raised(limit(None, None)), None);
    }
}
