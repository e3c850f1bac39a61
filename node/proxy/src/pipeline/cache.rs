//! The cache phase, which runs on the first node that may store a request's response.
//!
//! ```text
//! edge, region -> lookup -+-> respond from an entry
//!                   ^     +-> wait for the fetch of another request
//!                   |     +-> fetch, in a task of its own -> fill
//!                   +---------------------------------------+
//! ```

mod claim;
pub(super) mod edge;
mod fetch;
mod fill;
mod lookup;
pub(super) mod region;
mod reply;
mod request;
