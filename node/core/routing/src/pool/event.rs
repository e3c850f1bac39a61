//! Events that report changes of backends.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use graticule_node_policy::policy::{PoolName, TenantId};

use super::{CheckFailure, CheckTarget, Fault};

/// A change of a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolEvent {
    /// The backend fails its health check and gets no more requests.
    BackendFailed {
        /// The backend and its check.
        target: Arc<CheckTarget>,
        /// The pools that use the check.
        askers: AffectedPools,
        /// Why the last check failed.
        failure: CheckFailure,
    },
    /// The backend passes its health check again.
    BackendRecovered {
        /// The backend and its check.
        target: Arc<CheckTarget>,
        /// The pools that use the check.
        askers: AffectedPools,
    },
    /// The backend was added to a pool with healthy backends, and has passed its first health check.
    BackendAdmitted {
        /// The backend and its check.
        target: Arc<CheckTarget>,
        /// The pools that use the check.
        askers: AffectedPools,
    },
    /// Requests to the backend fail. This is reported at most once per
    /// [`Pools::FAILING_PAUSE`](super::Pools::FAILING_PAUSE).
    BackendFailing {
        pool: PoolId,
        /// The address of the backend.
        address: SocketAddr,
        /// Why the last request failed.
        fault: Fault,
    },
    /// The backend was ejected because too many consecutive requests failed.
    BackendEjected {
        pool: PoolId,
        /// The address of the backend.
        address: SocketAddr,
        /// The duration of the ejection.
        out: Duration,
        /// Why the last request failed.
        fault: Option<Fault>,
    },
    /// The ejection of the backend has ended.
    BackendReturned {
        pool: PoolId,
        /// The address of the backend.
        address: SocketAddr,
    },
}

/// The number of events since the node's start, by kind.
#[derive(Debug, Default)]
pub struct PoolEventCounts([AtomicU64; LABELS.len()]);

impl PoolEventCounts {
    pub fn count(&self, event: &PoolEvent) {
        let at = match event {
            PoolEvent::BackendFailed { .. } => 0,
            PoolEvent::BackendRecovered { .. } => 1,
            PoolEvent::BackendEjected { .. } => 2,
            PoolEvent::BackendReturned { .. } => 3,
            PoolEvent::BackendAdmitted { .. } => 4,
            // Not counted, because the failed requests are.
            PoolEvent::BackendFailing { .. } => return,
        };
        self.0[at].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the label of each kind of event with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        LABELS.into_iter().zip(self.0.iter().map(|count| count.load(Ordering::Relaxed)))
    }
}

/// The pools that use a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedPools {
    /// One of the pools.
    pub first: PoolId,
    /// The number of pools.
    pub count: usize,
}

/// Identifies a pool of this region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolId {
    /// `None` for a pool that tenants share.
    pub tenant: Option<TenantId>,
    /// The name of the pool; `None` for the tenant's unnamed pool.
    pub name: Option<PoolName>,
}

impl PoolId {
    /// Stands for the tenant of a shared pool in logs, metrics and lists. It is not a valid tenant id.
    pub const SHARED: &str = "(shared)";

    /// Returns the id of the pool's tenant, or [`SHARED`](Self::SHARED).
    pub fn owner(&self) -> &str {
        self.tenant.as_ref().map_or(Self::SHARED, TenantId::as_str)
    }

    /// Returns the name of the pool in documents, which is `default` for the unnamed pool.
    pub fn document_name(&self) -> &str {
        self.name.as_ref().map_or("default", PoolName::as_str)
    }
}

impl fmt::Display for PoolId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.owner())?;
        self.name.iter().try_for_each(|name| write!(f, "/{name}"))
    }
}

/// In the order of the counters of [`PoolEventCounts`].
const LABELS: [&str; 5] = ["check-failed", "check-recovered", "ejected", "returned", "admitted"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_pool_is_called_default_in_documents_only() {
        let unnamed = PoolId { tenant: Some("acme".parse().unwrap()), name: None };
        assert_eq!((unnamed.to_string(), unnamed.document_name()), ("acme".to_owned(), "default"));
        let named = PoolId { name: Some("v2".parse().unwrap()), ..unnamed };
        assert_eq!((named.to_string(), named.document_name()), ("acme/v2".to_owned(), "v2"));
    }

    #[test]
    fn changes_of_backends_are_counted_by_kind_and_failing_requests_are_not() {
        let counts = PoolEventCounts::default();
        let address = SocketAddr::from(([10, 0, 0, 1], 80));
        let pool = PoolId { tenant: Some("acme".parse().unwrap()), name: None };
        counts.count(&PoolEvent::BackendFailing { pool: pool.clone(), address, fault: Fault::Unreachable });
        counts.count(&PoolEvent::BackendReturned { pool, address });
        let counted: Vec<_> = counts.counts().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [("returned", 1)]);
    }
}
