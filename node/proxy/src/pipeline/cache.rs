//! The cache phase, which runs on the first node that may store a request's response.
//!
//! ```text
//! edge, region -> lookup -+-> respond from an entry
//!                   ^     +-> wait for the fetch of another request
//!                   |     +-> fetch, in a task of its own -> fill, or download
//!                   +---------------------------------------+
//! ```
//!
//! A fill stores one body, and a download the slices of a large one, which `sliced` joins again.

use super::edge_request::{Caching, EdgeRequest, EdgeResult, Routed};

mod cacheable;
mod claim;
mod download;
pub(super) mod edge;
mod encoding;
mod feed;
mod fetch;
mod fill;
mod form;
mod lookup;
pub(super) mod outage;
pub(super) mod region;
mod reply;
mod request;
mod sliced;
mod source;

pub(super) use request::invalidate;

/// The phase that follows the cache at the edge. A fetch calls it in a task of its own.
pub(super) trait Forwarder:
    AsyncFn(&mut EdgeRequest, &mut Routed, Caching) -> EdgeResult + Copy + 'static
{
}

impl<F: AsyncFn(&mut EdgeRequest, &mut Routed, Caching) -> EdgeResult + Copy + 'static> Forwarder for F {}
