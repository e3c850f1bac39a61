//! Relays requests through tunnels: an edge sends them, and a node of another region serves them.

mod body;
mod limit;
mod send;
mod serve;
mod tunnels;
mod upload;

pub use body::TunnelBody;
pub use send::{TunnelRequest, send};
pub use serve::{RelayHandler, serve_connection};
pub use tunnels::{Tunnel, TunnelGuard, Tunnels};
