//! What the workers of a node run: the path of a request from a client to a backend or a tunnel.

pub mod body;
mod delivery;
pub mod gateway;
pub mod http1;
mod http2;
pub mod informational;
pub mod ingress;
pub mod message;
mod pipeline;
pub mod relay;
pub mod response_body;
pub mod shutdown_notice;
mod splice;
mod time_limit;
pub mod upstream;
