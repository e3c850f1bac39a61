//! Limits for the requests of a tenant.

use std::time::Duration;

/// The limits for every request of a tenant, in addition to those of nodes and pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestLimits {
    /// Maximum size of a request body, in bytes; `None` for no limit.
    pub body_bytes_max: Option<u64>,
    /// Maximum time from a request's head to the head of its response, including retries; `None` for no
    /// limit.
    pub request_timeout: Option<Duration>,
}
