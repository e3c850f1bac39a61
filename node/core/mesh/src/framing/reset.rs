//! Error codes for aborting a stream, for `reset` by its sender and `stop` by its receiver.
//!
//! Codes 2, 4, 6, 7 and 8 are reserved: no node sends them.

/// The stream is not needed any more: the client has disconnected, or the response was complete without
/// the rest of the request's body.
pub const CANCELLED: u32 = 1;
/// A limit was exceeded.
pub const LIMIT: u32 = 3;
/// The backend aborted its response.
pub const UPSTREAM_FAILED: u32 = 5;
