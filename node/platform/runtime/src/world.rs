//! The environment of a node: network, clock, random numbers, disk and name resolution.
//!
//! Production implements it with sockets and files ([`World::system`]), the simulator with memory.
//! Nothing else in the node opens a socket, reads a clock, draws a random number or touches a file.

use std::ffi::OsString;
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use graticule_node_atomics::Moment;
use graticule_node_base::encoding::decode;
use graticule_node_base::resolved::{Instance, Resolved};
use graticule_node_base::signer_key::SignedBy;
use graticule_node_http::forward_proxy::{ForwardProxy, ForwardProxyError};
use rand::rngs::SmallRng;
use tokio::io::{AsyncRead, AsyncWrite};

mod aliases;
mod clock;
mod datagrams;
mod disk;
mod names;
mod net;
mod random;
mod supervisor;
mod write_timeout;

pub use aliases::follow_aliases;
pub use datagrams::{Datagram, DatagramSocket};
pub use net::{InheritedSockets, moving_here};
pub use supervisor::{Supervisor, SupervisorNotification};
pub use write_timeout::WriteTimeoutStream;

pub use crate::os::ProcessUsage;

/// The environment of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct World {
    /// TCP and UDP.
    pub net: Arc<dyn Net>,
    pub clock: Arc<dyn Clock>,
    /// Random numbers.
    pub random: Arc<dyn Chance>,
    /// Files.
    pub disk: Arc<dyn Disk>,
    /// Name resolution.
    pub names: Arc<dyn Names>,
}

/// TCP and UDP.
#[async_trait]
pub trait Net: Debug + Send + Sync {
    /// Listens for TCP connections. Several listeners of one node may share an address if all set
    /// `shared`.
    fn listen(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn Listener>>;

    /// Opens a TCP connection. The caller must set a deadline.
    async fn connect(&self, address: SocketAddr) -> io::Result<Stream>;

    /// Like [`connect`](Self::connect), with the means to reset the connection in worlds that have them.
    async fn connect_resettable(
        &self,
        address: SocketAddr,
    ) -> io::Result<(Stream, Option<Arc<dyn CloseMode>>)> {
        Ok((self.connect(address).await?, None))
    }

    /// Returns whether `address` is one of this machine. Sends nothing.
    fn is_local(&self, address: IpAddr) -> io::Result<bool>;

    /// Returns the size of the largest IP packet that this machine sends to `address`, if it is known. Sends nothing.
    fn route_mtu(&self, _address: SocketAddr) -> Option<u32> {
        None
    }

    /// Binds a UDP socket for QUIC.
    fn bind_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>>;

    /// Like [`bind_udp`](Self::bind_udp). In worlds with threads, several such sockets may have one address.
    fn bind_shared_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.bind_udp(address)
    }

    /// Binds a UDP socket for a server. In worlds with threads, several may have one address if all set `shared`.
    fn bind_datagrams(&self, address: SocketAddr, _shared: bool) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(self.bind_udp(address)?))
    }

    /// Returns `HOST:PORT` of the Kubernetes API server that the environment names, as it does in a pod.
    fn kubernetes_service(&self) -> Option<String> {
        None
    }

    /// Returns the proxy that the environment names for HTTPS, if it names one.
    fn forward_proxy(&self) -> Option<Result<ForwardProxy, ForwardProxyError>> {
        None
    }
}

/// A bound TCP listener.
pub trait Listener: Debug + Send + Sync {
    /// Accepts the next connection. Errors of single connections are not returned; an error here
    /// concerns the listener.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<IncomingConnection>>;

    /// Returns the address of the listener, with the port that was chosen.
    fn local_address(&self) -> io::Result<SocketAddr>;

    /// Returns whether the socket comes from the supervisor, so that connections may have queued in it during a restart.
    fn is_inherited(&self) -> bool {
        false
    }
}

/// An accepted TCP connection.
#[derive(derive_more::Debug)]
#[debug("IncomingConnection {{ peer: {peer:?}, .. }}")]
pub struct IncomingConnection {
    /// The data of the connection.
    pub stream: Stream,
    /// The address of the peer.
    pub peer: SocketAddr,
    /// The address that the peer has connected to.
    pub local: SocketAddr,
    /// Detects a reset. Drop it with the stream, because it keeps the connection open.
    pub reset: Reset,
    /// Determines how the connection ends. Drop it with the stream, too.
    pub close_mode: Arc<dyn CloseMode>,
}

/// Determines how a TCP connection ends when its stream is dropped without a shutdown.
pub trait CloseMode: Send + Sync {
    /// Sets whether the peer gets a reset instead of an orderly end. A reset discards data that was not sent yet.
    fn set_reset(&self, resets: bool);

    /// Returns what can replace the connection's [`Reset`], in worlds in which that is worth dropping while it is idle.
    fn reset_source(self: Arc<Self>) -> Option<Arc<dyn ResetSource>> {
        None
    }
}

/// Makes the futures that detect the reset of one connection. Drop it with the stream.
pub trait ResetSource: Send + Sync {
    /// Returns a future that also detects an earlier reset.
    fn reset(self: Arc<Self>) -> Reset;
}

/// Completes when the peer has reset a connection or the network has timed it out, even if nothing reads
/// from the connection. It does not complete when the peer only closes its sending side.
pub type Reset = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A TCP connection. Reading into an empty buffer waits until there is probably something to read.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// One TCP connection, boxed once for its life.
pub type Stream = Box<dyn ByteStream>;

/// The clocks of a node.
pub trait Clock: Debug + Send + Sync {
    /// Returns the time of the boot-time clock, which counts suspended time and never steps.
    fn now(&self) -> Moment;

    /// Returns the time of the wall clock, for certificates and timestamps that people read.
    fn wall(&self) -> SystemTime;

    /// Returns the time of the wall clock in seconds since 1970.
    fn wall_s(&self) -> u64 {
        self.wall().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
    }

    /// Returns the CPU time that this process has used, user and system.
    fn cpu_time(&self) -> Duration;

    /// Returns the CPU time that the calling thread has used; zero in worlds without threads.
    fn thread_cpu_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns what this process uses besides CPU time; nothing in worlds without processes. It may read files.
    fn process_usage(&self) -> ProcessUsage {
        ProcessUsage::default()
    }
}

/// Random numbers. Not for keys: the TLS library has its own source.
pub trait Chance: Debug + Send + Sync {
    /// Returns a new generator for one task or worker.
    fn generator(&self) -> SmallRng;

    /// Returns the seed of an Ed25519 key that replaces a random P-256 key for a host. Only simulations have one: the
    /// lengths of ECDSA signatures are random, so a run could not be repeated.
    fn simulated_key_seed(&self) -> Option<[u8; 32]> {
        None
    }
}

/// The files of a directory at one moment.
#[derive(Debug, Default)]
pub struct StampedFiles {
    /// What all paths begin with.
    pub prefix: OsString,
    /// The rest of each path, in sort order.
    pub suffixes: Vec<Arc<str>>,
    /// The [stamp](Disk::stamp) of each. No two files have the same.
    pub stamps: Vec<u64>,
}

impl StampedFiles {
    /// Returns the path of the file at a position.
    pub fn path(&self, at: usize) -> PathBuf {
        let suffix = &*self.suffixes[at];
        let mut path = OsString::with_capacity(self.prefix.len() + suffix.len());
        path.extend([&*self.prefix, suffix.as_ref()]);
        path.into()
    }
}

/// Files. Calls may block until the disk responds, so a running node makes them on a background thread,
/// except for single small files.
pub trait Disk: Debug + Send + Sync {
    /// Returns the contents of a file of at most `bytes_max` bytes; a larger one is an error of kind
    /// `FileTooLarge`.
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>>;

    /// Like [`Disk::read`], and [decodes](decode) the contents. A file that is not text is an error of kind
    /// `InvalidData`.
    fn read_text(&self, path: &Path, bytes_max: usize) -> io::Result<String> {
        Ok(decode(&self.read(path, bytes_max)?)?.into_owned())
    }

    /// Like [`Disk::read`], and also returns who has signed these contents. Only documents of a history have a
    /// signer.
    fn read_signed(&self, path: &Path, bytes_max: usize) -> io::Result<(Vec<u8>, Option<SignedBy>)> {
        Ok((self.read(path, bytes_max)?, None))
    }

    /// Replaces a file's contents atomically: after a crash, it has the old or the new ones.
    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()>;

    /// Returns the SHA-256 of the contents that [`Disk::read`] would return, without holding them in
    /// memory where the world can avoid it.
    fn digest(&self, path: &Path, bytes_max: usize) -> io::Result<[u8; 32]> {
        Ok(sha256(&self.read(path, bytes_max)?))
    }

    /// Returns the sorted paths of the files in a directory, or an error if it cannot be listed. A
    /// symlink with an unreachable target is included, so that a file is missing only if its directory
    /// entry was removed. Hidden dangling symlinks are left out, because editors create them as locks.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    /// Returns the files of a directory with their stamps, if these are known without looking at each file. They are
    /// for the documents of a history.
    fn stamped_list(&self, _directory: &Path) -> Option<Arc<StampedFiles>> {
        None
    }

    /// Returns a number that changes when a file is changed or replaced, even if its length and
    /// modification time stay the same. The number of a directory changes when an entry is added,
    /// removed or replaced.
    fn stamp(&self, path: &Path) -> io::Result<u64>;

    /// Returns a number that identifies a directory. It changes when another directory is mounted at
    /// this path or moved to it, but not with the directory's contents. Worlds in which that cannot
    /// happen use one number for all directories.
    fn directory_id(&self, _path: &Path) -> io::Result<u64> {
        Ok(0)
    }

    /// Creates a directory and its missing parents.
    fn create_directory(&self, path: &Path) -> io::Result<()>;

    /// Gives a file another path, replacing any file there. Worlds without this return an error.
    fn rename(&self, path: &Path, _new: &Path) -> io::Result<()> {
        Err(unsupported("renamed", path))
    }

    /// Deletes a file durably. Worlds without this return an error.
    fn remove(&self, path: &Path) -> io::Result<()> {
        Err(unsupported("removed", path))
    }

    /// Opens a file for appending, and creates it if it is missing; `-` is standard output. Pipes and
    /// sockets are refused. Writes may block. Worlds without such files return an error.
    fn append(&self, path: &Path) -> io::Result<Box<dyn io::Write + Send>> {
        Err(unsupported("appended to", path))
    }

    /// Opens a file for reading and writing at any position, and creates it if it is missing. The file is
    /// locked until the returned value is dropped; if it is open already, also in another process, the
    /// error is of kind `ResourceBusy`. Worlds without such files return an error of kind `Unsupported`.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Err(unsupported("opened for writing", path))
    }
}

fn unsupported(action: &str, path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("files cannot be {action} here: {}", path.display()))
}

/// An open file. A crash may undo any changes since the last [`DiskFile::sync`], in part and in any order.
pub trait DiskFile: Debug + Send + Sync {
    /// Fills `buffer` from this position. Reading beyond the end is an error of kind `UnexpectedEof`.
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()>;

    /// Writes all `bytes` at this position.
    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()>;

    /// Returns the length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Returns when all changes so far are durable.
    fn sync(&self) -> io::Result<()>;
}

/// Returns the SHA-256 of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = digest(&SHA256, bytes);
    std::array::from_fn(|at| digest.as_ref()[at])
}

/// The types of DNS records that [`Names::targets`] returns as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRecord {
    Cname,
    Ns,
    Txt,
    A,
    Aaaa,
    Caa,
}

/// Name resolution.
#[async_trait]
pub trait Names: Debug + Send + Sync {
    /// Returns the addresses of `host:port`, where host is a name or an address.
    async fn resolve(&self, host_and_port: &str) -> io::Result<Vec<SocketAddr>>;

    /// Returns the addresses of a name, and their time to live in DNS.
    async fn lookup(&self, name: &str) -> io::Result<Resolved>;

    /// Returns the values of a full name's records: sorted, in lower case, and without the trailing dot. Aliases are
    /// followed for addresses and CAA records only.
    async fn targets(&self, _name: &str, _kind: NameRecord) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Returns the SRV records of a name, which may be none, and their time to live. Worlds without them return an error.
    async fn lookup_srv(&self, _name: &str) -> io::Result<(Vec<Instance>, Duration)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Waits until the sources of name resolution change, so that results of [`lookup`](Self::lookup)
    /// may be outdated before their time to live is over.
    async fn changed(&self) {
        std::future::pending::<()>().await;
    }
}

impl World {
    /// Returns the environment of the machine that this process runs on.
    pub fn system() -> Self {
        Self::system_with(&[], Arc::default())
    }

    /// Like [`system`](Self::system), but looks up backends with these DNS servers instead of the
    /// machine's own, if there are any, and uses `inherited` sockets instead of binding their addresses.
    pub fn system_with(servers: &[SocketAddr], inherited: Arc<InheritedSockets>) -> Self {
        Self {
            net: Arc::new(net::SystemNet { inherited }),
            clock: Arc::new(clock::SystemClock),
            random: Arc::new(random::SystemChance),
            disk: Arc::new(disk::SystemDisk),
            names: Arc::new(names::SystemNames::with_servers(servers)),
        }
    }
}
