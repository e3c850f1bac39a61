//! QUIC tunnels between nodes: endpoints, transport settings, connections and framed streams.

mod backlog;
mod congestion;
mod detour_socket;
mod detours;
mod dialled_ids;
mod endpoint;
mod gauges;
mod limiter;
mod paths;
mod peering;
mod renewal;
mod session;
mod shutdown_reason;
mod stream;
mod stream_limit;
mod transport;
mod watermark;

pub use backlog::{AbortedStreamCount, Backlog, WatchedBody};
pub use congestion::Congestion;
pub use detour_socket::DetourSocket;
pub use detours::{Detours, EchoEvent};
pub use endpoint::{EndpointError, MeshPort, RequestAcceptor, bind, bind_spare, send_from_new_port};
pub use paths::{PathGuard, PathSummary, Paths};
pub use peering::{
    CONNECT_DEADLINE, Dial, PeeringError, accept, admit, dial, dial_with_restart, until_closed,
};
pub use renewal::{Renewal, close_superseded};
pub use session::Session;
pub use shutdown_reason::{EndpointGuard, ShutdownReason, TUNNEL_CLOSE_TIMEOUT};
pub use stream::{FrameReader, FrameWriter, ReadError, Reset, kind};
pub use stream_limit::{OpenStream, StreamLimit};
pub use transport::{CONNECTION_STREAMS_MAX, TunnelPurpose, close_text};
pub use watermark::{OpenWatermark, Watermarks, tunnel_id};
