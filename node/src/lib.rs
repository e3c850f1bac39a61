//! The node: sockets, TLS, QUIC, backend pools and the admin server, built on the pure core crates.

pub use graticule_local_fleet as local_fleet;
pub use graticule_node_identity as identity;
pub use graticule_node_runtime::{buffers, task, ticker, world};

pub mod admin;
pub mod body;
pub mod certificates;
pub mod cli;
pub mod documents;
pub mod gateway;
pub mod history;
pub mod http1;
mod http2;
pub mod informational;
pub mod ingress;
mod issuers;
mod leases;
pub mod message;
pub mod node;
pub mod node_state;
pub mod peers;
pub mod relay;
mod replication;
pub mod response_body;
pub mod telemetry;
#[cfg(test)]
mod testing;
pub mod tunnel;
pub mod upstream;
pub mod usage;
