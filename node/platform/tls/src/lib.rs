//! TLS for a node: its identity in the mesh, the certificates for its clients, whom it trusts, and its HTTP client.

pub mod certificates;
pub mod http_client;
pub mod identity;
pub mod received_alert;
pub mod server_name;
