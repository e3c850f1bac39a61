//! The token that a node makes for its own admin API, and keeps in a file for the commands on its machine.

use std::net::SocketAddr;

/// Returns the token of a node that listens on `listen`. Clients send it only to that address.
pub fn text(secret: &str, listen: SocketAddr) -> String {
    format!("{secret}@{listen}")
}

/// The header that has the absolute path of the token's file.
pub const FILE_HEADER: &str = "x-graticule-token-file";
/// The name of the file in the node's data directory.
pub const FILE_NAME: &str = "admin.token";
