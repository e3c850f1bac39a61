//! The program `graticule`: its commands, and the wiring of a node from `graticule-node-proxy` and `graticule-node-control`.

pub use graticule_local_fleet as local_fleet;
pub use graticule_node_control::{admin, history, peers, telemetry, usage};
pub use graticule_node_identity as identity;
pub use graticule_node_link::{node_state, tunnel};
pub use graticule_node_proxy::{
    body, gateway, http1, informational, ingress, message, relay, response_body, upstream,
};
pub use graticule_node_runtime::{buffers, executor, task, ticker, world};
pub use graticule_node_tls::certificates;

pub mod cli;
pub mod documents;
pub mod node;
