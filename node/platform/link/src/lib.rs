//! QUIC tunnels between nodes.

#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tunnel;
