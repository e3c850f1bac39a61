//! External authorization: the service that is asked whether a request may pass.

use http::uri::PathAndQuery;

use crate::policy::{Digest, PoolIndex, PoolName};

/// An external authorizer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ask {
    /// The name of its pools.
    pub pool_name: PoolName,
    /// The index of its pools.
    pub pool: PoolIndex,
    /// The path and query that it is asked at.
    pub target: PathAndQuery,
    /// The headers of its response that are copied into the request to the backend, in lower case.
    pub headers: Vec<Box<str>>,
    /// The path or URL that browsers are sent to after a 401. If it ends with `=`, the original URL is appended.
    pub sign_in: Option<Box<str>>,
    /// The digest of the table.
    pub digest: Digest,
}
