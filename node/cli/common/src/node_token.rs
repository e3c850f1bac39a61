//! Finds the token that a node on this machine has made for its own admin API.
//!
//! The node names the token's file in its response to `/v1/health`. Any server could name that file, so the file itself
//! decides who gets the token: it ends with the node's address, and is locked while the node runs.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;

pub use graticule_node_api::node_token::{FILE_HEADER, FILE_NAME};

/// Returns the token in the file `path`, if this user can read it, and a connection from `local` to `remote` leads to
/// the running node that has made it.
pub fn read(path: &[u8], local: SocketAddr, remote: SocketAddr) -> Option<String> {
    let path = OsStr::from_bytes(path);
    let is_this_machine = remote.ip().to_canonical().is_loopback() || remote.ip() == local.ip();
    // Opening a pipe would block.
    if !is_this_machine || !fs::metadata(path).ok()?.is_file() {
        return None;
    }
    let file = File::open(path).ok()?;
    // After the node has ended, any program can listen at its address.
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    let mut token = String::new();
    file.take(BYTES_MAX).read_to_string(&mut token).ok()?;
    let listen = token.split_once('@')?.1.parse().ok()?;
    receives(listen, remote).then_some(token)
}

/// Returns whether a listener gets the connections to `remote`, an address of its machine.
fn receives(listen: SocketAddr, remote: SocketAddr) -> bool {
    let has_address = match listen.ip().to_canonical() {
        IpAddr::V4(ip) if ip.is_unspecified() => remote.ip().to_canonical().is_ipv4(),
        ip => ip.is_unspecified() || ip == remote.ip().to_canonical(),
    };
    has_address && listen.port() == remote.port()
}

const BYTES_MAX: u64 = 256;

#[cfg(test)]
mod tests {
    use graticule_node_api::node_token::text;

    use super::*;

    /// Returns whether a client at `local` sends the token of a node to `remote`.
    fn is_sent(listen: &str, is_running: bool, local: &str, remote: &str) -> bool {
        let file = tempfile::NamedTempFile::new().unwrap();
        let token = text("secret", listen.parse().unwrap());
        fs::write(&file, &token).unwrap();
        if is_running {
            file.as_file().lock().unwrap();
        }
        let path = file.path().as_os_str().as_bytes();
        read(path, local.parse().unwrap(), remote.parse().unwrap()) == Some(token)
    }

    #[test]
    fn token_goes_only_to_the_address_of_its_node_on_this_machine() {
        for (listen, local, remote, expected) in [
            ("127.0.0.11:9901", "127.0.0.1:1", "127.0.0.11:9901", true),
            ("10.0.0.7:9901", "10.0.0.7:1", "10.0.0.7:9901", true),
            ("0.0.0.0:9901", "127.0.0.1:1", "127.0.0.1:9901", true),
            ("0.0.0.0:9901", "10.0.0.7:1", "10.0.0.7:9901", true),
            ("[::]:9901", "127.0.0.1:1", "127.0.0.1:9901", true),
            ("[::1]:9901", "[::1]:1", "[::1]:9901", true),
            ("127.0.0.11:9901", "127.0.0.1:1", "127.0.0.12:9901", false),
            ("127.0.0.1:9901", "127.0.0.1:1", "127.0.0.1:9902", false),
            ("127.0.0.1:9901", "[::1]:1", "[::1]:9901", false),
            ("0.0.0.0:9901", "[::1]:1", "[::1]:9901", false),
            ("0.0.0.0:9901", "10.0.0.7:1", "10.0.0.8:9901", false),
        ] {
            assert_eq!(is_sent(listen, true, local, remote), expected, "{listen} {remote}");
        }
    }

    #[test]
    fn token_of_a_node_that_has_ended_is_not_sent() {
        assert!(!is_sent("127.0.0.1:9901", false, "127.0.0.1:1", "127.0.0.1:9901"));
    }

    #[test]
    fn server_gets_no_other_file_by_naming_it() {
        let directory = tempfile::tempdir().unwrap();
        let locked = File::create(directory.path().join("other")).unwrap();
        fs::write(directory.path().join("other"), "user@example.com").unwrap();
        locked.lock().unwrap();
        let address = "127.0.0.1:9901".parse().unwrap();
        for name in ["other", "missing", ""] {
            let path = directory.path().join(name);
            assert_eq!(read(path.as_os_str().as_bytes(), address, address), None, "{name}");
        }
    }
}
