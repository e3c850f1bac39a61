//! What differs between operating systems: Linux for production, and portable fallbacks for macOS.
//!
//! The fallbacks are good enough for commands, the demo and the simulator. They compile on Linux too, where the tests
//! run both, and the feature `portable` selects them.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::net::SocketAddr as UnixAddress;
use std::time::SystemTime;

use graticule_node_atomics::Moment;
use hickory_resolver::config::{ResolverConfig, ResolverOpts};
use rustix::net::SendFlags;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::ClockId;
use socket2::Socket;

#[cfg(target_os = "linux")]
mod linux;
mod portable;
mod usage;

#[cfg(target_os = "linux")]
pub use linux::Linux;
pub use portable::Portable;
pub use usage::ProcessUsage;

/// The implementation that this build uses.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub type Native = Linux;
/// The implementation that this build uses.
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub type Native = Portable;

/// The calls that not every Unix has, or that behave differently. Call them on [`Native`].
pub trait Os {
    /// A monotonic clock that continues while the machine sleeps.
    const CLOCK: ClockId;
    /// The flags for sending on a TCP connection.
    const SEND_FLAGS: SendFlags;
    /// The highest limit of open files to request, whatever the hard limit is.
    const OPEN_FILES_MAX: u64;

    /// Limits the data that the kernel holds unsent for each connection of a listener, if it can.
    fn limit_unsent_bytes(listener: &Socket, bytes_max: u32);

    /// Returns whether a socket that a supervisor has passed is a listener, and not a connection.
    fn is_listening(socket: &TcpListener) -> io::Result<bool>;

    /// Ends the sending side of a connection. Succeeds also if the peer has closed it in an orderly way.
    fn shut_down_sending(connection: &Socket) -> io::Result<()>;

    /// Sends datagrams from the address of the socket, and skips those that the kernel refuses.
    fn send_datagrams<'d>(socket: &UdpSocket, datagrams: impl Iterator<Item = (SocketAddr, &'d [u8])>);

    /// Returns the MTU of the route to `address`, if it is known.
    fn route_mtu(address: SocketAddr) -> Option<u32>;

    /// Returns the address of a Unix socket that has a name instead of a path.
    fn abstract_address(name: &[u8]) -> io::Result<UnixAddress>;

    /// Parses a `resolv.conf`. Fails if it names no server.
    fn parse_resolv_conf(text: &[u8]) -> io::Result<(ResolverConfig, ResolverOpts)>;

    /// Adds to the nice value of the calling thread, if that is possible without affecting others.
    fn lower_thread_priority(niceness: i32);

    /// Permits or forbids huge pages for this process. Returns whether that has changed anything.
    fn allow_huge_pages(is_allowed: bool) -> bool;

    /// Has this process killed when the thread that started it ends, if the kernel can do that.
    fn end_with_parent() -> io::Result<()>;

    /// Returns what this process uses of the machine. `now` is the time of [`CLOCK`](Self::CLOCK).
    fn process_usage(now: Moment, wall: SystemTime) -> ProcessUsage;

    /// Returns the resident memory of a process in bytes, or `None` if it has ended. May block.
    fn resident_bytes(pid: u32) -> Option<u64>;

    /// Returns the memory limit of this process's container or service, if it has one.
    fn memory_bytes_max() -> io::Result<Option<u64>>;

    /// Raises the limit of open files as far as the system permits, and returns it. macOS starts processes with 256.
    fn raise_open_files_limit() -> io::Result<u64> {
        let granted = getrlimit(Resource::Nofile);
        let limit = raised(granted, Self::OPEN_FILES_MAX);
        if granted.current.is_some_and(|current| current < limit) {
            setrlimit(Resource::Nofile, Rlimit { current: Some(limit), ..granted })?;
        }
        Ok(limit)
    }
}

/// Returns the hard limit or `ceiling`, whichever is lower, but never less than the current limit.
fn raised(granted: Rlimit, ceiling: u64) -> u64 {
    granted.maximum.unwrap_or(u64::MAX).min(ceiling).max(granted.current.unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
