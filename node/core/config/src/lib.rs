//! The settings of one node, as node.toml has them.

pub mod config;
