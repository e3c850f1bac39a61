//! QUIC tunnels, and the state that the workers and the control runtime of a node share.

pub mod fair_queue;
pub mod firewall;
pub mod models;
pub mod node_state;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tunnel;
