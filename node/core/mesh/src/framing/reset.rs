//! Error codes for aborting a stream, for `reset` by its sender and `stop` by its receiver.

/// The stream is not needed any more: the client has disconnected, or the response was complete without
/// the rest of the request's body.
pub const CANCELLED: u32 = 1;
/// An internal error occurred in the node that aborts the stream.
pub const INTERNAL: u32 = 2;
/// A limit was exceeded.
pub const LIMIT: u32 = 3;
/// A timeout expired.
pub const TIMEOUT: u32 = 4;
/// The backend aborted its response.
pub const UPSTREAM_FAILED: u32 = 5;
/// The client aborted its request.
pub const DOWNSTREAM_FAILED: u32 = 6;
/// The peer violated the framing protocol.
pub const PROTOCOL: u32 = 7;
/// The node is shutting down.
pub const STOPPING: u32 = 8;
