//! Reads and writes the streams of an HTTP/3 server (RFC 9114), without I/O.
//!
//! Each request stream has a [`RequestReader`], and each unidirectional stream a [`UniReader`]. They accept input in
//! pieces of any size, and buffer at most one frame of a limited size. The server has no dynamic QPACK table and does
//! not push, so streams never wait for each other.

mod control;
mod error;
mod fields;
mod frame;
mod qpack;
mod request;
mod response;
mod unidirectional;
mod varint;

pub use control::{GOAWAY_ID_MAX, write_control_preface, write_goaway};
pub use error::{Code, Error, Scope};
pub use fields::RequestHead;
pub use request::{RequestPart, RequestReader};
pub use response::{write_data_header, write_response_head, write_trailers};
pub use unidirectional::{PeerStreams, UniReader};

/// The name of the protocol in the TLS handshake.
pub const ALPN: &[u8] = b"h3";

#[cfg(test)]
mod tests;
