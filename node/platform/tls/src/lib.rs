//! TLS for a node: its identity in the mesh, the certificates for its clients, and whom it trusts.

pub mod certificates;
pub mod identity;
