//! The system calls and files of `/proc` that only Linux has.

use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr as UnixAddress;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use graticule_node_atomics::Moment;
use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, SocketAddrAny, sendmmsg, sockopt};
use rustix::process::{
    Resource, Signal, getpriority_process, getrlimit, set_parent_process_death_signal, setpriority_process,
};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
use rustix::time::ClockId;
use socket2::{SockRef, Socket};

use super::{Os, ProcessUsage};

mod cgroup;

/// The system of production nodes.
#[derive(Debug)]
pub struct Linux;

impl Os for Linux {
    const CLOCK: ClockId = ClockId::Boottime;
    const SEND_FLAGS: SendFlags = SendFlags::NOSIGNAL;
    const OPEN_FILES_MAX: u64 = u64::MAX;

    fn limit_unsent_bytes(listener: &Socket, bytes_max: u32) {
        // Accepted connections inherit this option. Without it, a slow download costs more memory.
        let _ = listener.set_tcp_notsent_lowat(bytes_max);
    }

    fn is_listening(socket: &TcpListener) -> io::Result<bool> {
        SockRef::from(socket).is_listener()
    }

    fn shut_down_sending(connection: &Socket) -> io::Result<()> {
        connection.shutdown(Shutdown::Write)
    }

    fn send_datagrams<'d>(socket: &UdpSocket, datagrams: impl Iterator<Item = (SocketAddr, &'d [u8])>) {
        type Batch<T> = smallvec::SmallVec<[T; INLINE_DATAGRAMS_MAX]>;

        let mut parts = Batch::new();
        parts.extend(datagrams.map(|(destination, contents)| {
            (SocketAddrAny::from(destination), [io::IoSlice::new(contents)], SendAncillaryBuffer::default())
        }));
        let mut messages = Batch::new();
        messages.extend(
            parts
                .iter_mut()
                .map(|(address, contents, control)| MMsgHdr::new_with_addr(address, contents, control)),
        );
        let mut done = 0;
        while done < messages.len() {
            // An error concerns the first datagram, such as one to a forged address.
            done += sendmmsg(socket, &mut messages[done..], SendFlags::empty()).unwrap_or(0).max(1);
        }
    }

    /// Connecting a UDP socket sends nothing.
    fn route_mtu(mut address: SocketAddr) -> Option<u32> {
        address.set_ip(address.ip().to_canonical());
        let socket = match address {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let socket = socket.ok()?;
        socket.connect(address).ok()?;
        if address.is_ipv4() { sockopt::ip_mtu(&socket) } else { sockopt::ipv6_mtu(&socket) }.ok()
    }

    fn abstract_address(name: &[u8]) -> io::Result<UnixAddress> {
        UnixAddress::from_abstract_name(name)
    }

    fn parse_resolv_conf(text: &[u8]) -> io::Result<(ResolverConfig, ResolverOpts)> {
        hickory_resolver::system_conf::parse_resolv_conf(text).map_err(io::Error::other)
    }

    fn lower_thread_priority(niceness: i32) {
        // Despite their names, these affect the calling thread only. If they fail, it keeps its priority.
        let _ = getpriority_process(None).and_then(|now| setpriority_process(None, now + niceness));
    }

    fn allow_huge_pages(is_allowed: bool) -> bool {
        transparent_huge_pages_are_disabled() == Ok(is_allowed)
            && disable_transparent_huge_pages(!is_allowed).is_ok()
    }

    fn end_with_parent() -> io::Result<()> {
        Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
    }

    fn process_usage(now: Moment, wall: SystemTime) -> ProcessUsage {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        ProcessUsage {
            started_s: started_s(now, wall),
            resident_bytes: number(&status, "VmRSS:").map(|kib| kib << 10),
            virtual_bytes: number(&status, "VmSize:").map(|kib| kib << 10),
            virtual_bytes_max: getrlimit(Resource::As).current,
            descriptors: descriptors(),
            descriptors_max: getrlimit(Resource::Nofile).current,
            threads: number(&status, "Threads:"),
        }
    }

    fn memory_bytes_max() -> io::Result<Option<u64>> {
        cgroup::memory_bytes_max("/".as_ref())
    }

    fn resident_bytes(pid: u32) -> Option<u64> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        number(&status, "VmRSS:").map(|kib| kib << 10)
    }
}

/// Returns a value of a process's file `status`.
fn number(status: &str, key: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// The result is kept, so that a step of the wall clock does not look like a restart.
fn started_s(now: Moment, wall: SystemTime) -> Option<u64> {
    static STARTED_S: OnceLock<u64> = OnceLock::new();
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program, in parentheses, may contain spaces.
    let ticks: u64 = stat.rsplit_once(')')?.1.split_whitespace().nth(START_FIELD)?.parse().ok()?;
    let age: Duration = now.since(Moment::from_millis(ticks * TICK_MS));
    let started = wall.duration_since(UNIX_EPOCH).ok()?.saturating_sub(age);
    Some(*STARTED_S.get_or_init(|| started.as_secs()))
}

/// Since Linux 6.2, the size of the directory is their number, which can be read even if no descriptor is left.
fn descriptors() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// Larger batches allocate.
const INLINE_DATAGRAMS_MAX: usize = 32;
/// The position of `starttime` among the fields that follow the name; see `proc(5)`.
const START_FIELD: usize = 19;
/// The unit of times in `/proc`.
const TICK_MS: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;

    #[test]
    fn memory_and_threads_are_known_and_the_start_is_recent() {
        let clock = World::system().clock;
        let usage = Linux::process_usage(clock.now(), clock.wall());
        assert!(usage.threads >= Some(1), "{usage:?}");
        assert!(
            usage.resident_bytes > Some(1 << 20) && usage.virtual_bytes > usage.resident_bytes,
            "{usage:?}"
        );
        assert!(clock.wall_s() - usage.started_s.unwrap() < 3_600, "{usage:?}");
    }
}
