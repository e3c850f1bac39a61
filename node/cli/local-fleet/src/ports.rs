//! Allocates ports that stay free while the process that uses them restarts.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns the first of `count` consecutive loopback ports that are free for TCP and UDP and were not
/// returned before.
///
/// They are below the kernel's ephemeral port range, so they stay free even while a process is down.
pub fn reserve_ports(count: u16) -> io::Result<u16> {
    // Several programs on one machine start at different ports.
    static NEXT: LazyLock<AtomicU32> =
        LazyLock::new(|| AtomicU32::new(RandomState::new().build_hasher().finish() as u32 / 2));
    reserve_from(&NEXT, count.into(), is_free)
}

/// A reserved port looks free until its process starts. So runs of all lengths take turns in one cycle through the range.
fn reserve_from(next: &AtomicU32, count: u32, is_free: impl Fn(u16) -> bool) -> io::Result<u16> {
    for _ in 0..ATTEMPTS_MAX {
        let first = LOWEST + next.fetch_add(count, Ordering::Relaxed) % (HIGHEST - LOWEST);
        if (first..first + count).all(|port| port < HIGHEST && is_free(port as u16)) {
            return Ok(first as u16);
        }
    }
    let message = format!("no {count} consecutive free ports between {LOWEST} and {HIGHEST}");
    Err(io::Error::new(io::ErrorKind::AddrInUse, message))
}

fn is_free(port: u16) -> bool {
    let address = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

const LOWEST: u32 = 10_000;
const HIGHEST: u32 = 32_000;
const ATTEMPTS_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn runs_of_different_lengths_do_not_overlap() {
        for start in [0, HIGHEST - LOWEST - 3, u32::MAX / 2] {
            let next = AtomicU32::new(start);
            let mut reserved = BTreeSet::new();
            for count in [7, 1, 2].into_iter().cycle().take(6_000) {
                let first = u32::from(reserve_from(&next, count, |_| true).unwrap());
                for port in first..first + count {
                    assert!((LOWEST..HIGHEST).contains(&port), "{port} is out of range");
                    assert!(reserved.insert(port), "{port} was reserved twice");
                }
            }
        }
    }
}
