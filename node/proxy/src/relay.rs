//! Relays requests and connections through tunnels: an edge sends them, and a node of another region serves them.

mod body;
mod connection;
mod connection_stream;
mod seal;
mod send;
mod serve;
mod tunnels;
mod upload;

pub use body::TunnelBody;
pub(crate) use connection::{ConnectionAttempt, open_connection};
pub use connection::{ConnectionOffer, ConnectionReceiver};
pub(crate) use connection_stream::ConnectionStream;
pub(crate) use send::session;
pub use send::{TunnelRequest, send};
pub use serve::{EdgeNode, RelayHandler, serve_connection};
pub use tunnels::{Tunnel, TunnelGuard, Tunnels};
