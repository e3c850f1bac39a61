//! The wiring of a node from its crates, and the process around it.

pub mod daemon;
pub mod node;
