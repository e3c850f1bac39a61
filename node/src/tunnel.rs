//! QUIC tunnels between nodes: endpoints, transport settings, connections and framed streams.

mod backlog;
mod endpoint;
mod limiter;
mod peering;
mod shutdown_reason;
mod stream;
mod stream_limit;
mod transport;

pub use backlog::{AbortedStreamCount, Backlog, WatchedBody};
pub use endpoint::{EndpointError, bind};
pub use peering::{
    CONNECT_DEADLINE, Dial, PeeringError, accept, admit, dial, dial_with_restart, until_closed,
};
pub use shutdown_reason::{EndpointGuard, ShutdownReason, TUNNEL_CLOSE_TIMEOUT};
pub use stream::{FrameReader, FrameWriter, ReadError, Reset, kind};
pub use stream_limit::{OpenStream, StreamLimit};
pub use transport::{TransportSettings, TunnelPurpose, close_text, transport};
