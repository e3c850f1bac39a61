//! Fallbacks that need only what both macOS and Linux have.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::net::SocketAddr as UnixAddress;
use std::process::Command;
use std::time::SystemTime;

use graticule_node_atomics::Moment;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::proto::rr::Name;
use rustix::net::SendFlags;
use rustix::process::{Resource, getrlimit};
use rustix::time::ClockId;
use socket2::{SockRef, Socket};

use super::{Os, ProcessUsage};

/// Any Unix.
#[derive(Debug)]
pub struct Portable;

impl Os for Portable {
    /// On macOS, unlike on Linux, this clock continues during sleep.
    const CLOCK: ClockId = ClockId::Monotonic;
    /// Rust programs ignore `SIGPIPE`, so sending on a closed connection only fails.
    const SEND_FLAGS: SendFlags = SendFlags::empty();
    /// `OPEN_MAX` of macOS. Its hard limit is infinite, but `setrlimit(2)` may refuse more than this.
    const OPEN_FILES_MAX: u64 = 10_240;

    fn limit_unsent_bytes(_: &Socket, _: u32) {}

    /// macOS declares `SO_ACCEPTCONN`, but does not implement it.
    fn is_listening(socket: &TcpListener) -> io::Result<bool> {
        Ok(SockRef::from(socket).peer_addr().is_err())
    }

    fn shut_down_sending(connection: &Socket) -> io::Result<()> {
        match connection.shutdown(Shutdown::Write) {
            // macOS can report this after the peer's orderly close, while its data is still to be read.
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(()),
            result => result,
        }
    }

    fn send_datagrams<'d>(socket: &UdpSocket, datagrams: impl Iterator<Item = (SocketAddr, &'d [u8])>) {
        for (destination, contents) in datagrams {
            let _ = socket.send_to(contents, destination);
        }
    }

    fn route_mtu(_: SocketAddr) -> Option<u32> {
        None
    }

    fn abstract_address(_: &[u8]) -> io::Result<UnixAddress> {
        Err(io::Error::new(ErrorKind::Unsupported, "only Linux has abstract sockets; use a path"))
    }

    /// macOS generates this file, but the resolver library leaves its parser out there. Options are ignored, and so are
    /// servers with a zone, such as `fe80::1%en0`, which the library cannot reach.
    fn parse_resolv_conf(text: &[u8]) -> io::Result<(ResolverConfig, ResolverOpts)> {
        let (mut servers, mut domains) = (Vec::new(), Vec::new());
        for line in String::from_utf8_lossy(text).lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';']));
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|address| address.parse().ok());
                    servers.extend(address.map(NameServerConfig::udp_and_tcp));
                }
                Some("search" | "domain") => {
                    domains = words.filter_map(|domain| Name::from_str_relaxed(domain).ok()).collect();
                }
                _ => {}
            }
        }
        if servers.is_empty() {
            return Err(io::Error::other("resolv.conf has no usable nameserver"));
        }
        Ok((ResolverConfig::from_parts(None, domains, servers), ResolverOpts::default()))
    }

    /// In POSIX, the nice value belongs to the process, so changing it would slow the workers too.
    fn lower_thread_priority(_: i32) {}

    fn allow_huge_pages(_: bool) -> bool {
        false
    }

    /// A node of a local fleet still ends when its standard input closes.
    fn end_with_parent() -> io::Result<()> {
        Ok(())
    }

    fn process_usage(_: Moment, _: SystemTime) -> ProcessUsage {
        ProcessUsage {
            virtual_bytes_max: getrlimit(Resource::As).current,
            descriptors: std::fs::read_dir("/dev/fd").ok().map(|entries| entries.count() as u64),
            descriptors_max: getrlimit(Resource::Nofile).current,
            ..ProcessUsage::default()
        }
    }

    fn memory_bytes_max() -> io::Result<Option<u64>> {
        Ok(None)
    }

    fn resident_bytes(pid: u32) -> Option<u64> {
        let output = Command::new("ps").args(["-o", "rss=", "-p", &pid.to_string()]).output().ok()?;
        let kib: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().ok()?;
        // A process that has ended is listed until its parent has waited for it.
        (kib > 0).then_some(kib << 10)
    }
}
