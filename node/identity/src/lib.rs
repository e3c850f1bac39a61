//! The keys and certificates that operators handle: those of nodes, and the keys that sign documents.

pub mod signing_key;

pub use graticule_node_tls::identity::*;
