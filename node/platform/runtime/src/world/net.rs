//! The machine's sockets.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use graticule_node_http::forward_proxy::{ForwardProxy, ForwardProxyError};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::{CloseMode, DatagramSocket, IncomingConnection, Listener, Net, Reset, ResetSource, Stream};
use crate::os::{Native, Os};

mod batched;
mod inherited;
mod local_address;
mod udp;

pub use inherited::InheritedSockets;

/// Kernel sockets.
#[derive(Debug)]
pub(super) struct SystemNet {
    pub(super) inherited: Arc<InheritedSockets>,
}

#[async_trait]
impl Net for SystemNet {
    fn listen(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn Listener>> {
        if let Some(activated) = self.inherited.activated(address) {
            return Ok(Box::new(SystemListener::new(activated.try_clone()?.into(), true, None)?));
        }
        let stored = self.inherited.stored(address, shared)?;
        let is_inherited = stored.is_some();
        let socket = stored.map_or_else(|| tcp_listener(address, shared), Ok)?;
        let registration = self.inherited.register(&socket)?;
        Ok(Box::new(SystemListener::new(socket.into(), is_inherited, Some(registration))?))
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        Ok(self.connect_resettable(address).await?.0)
    }

    async fn connect_resettable(
        &self,
        address: SocketAddr,
    ) -> io::Result<(Stream, Option<Arc<dyn CloseMode>>)> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Without this option, the connection still works, but a lost host is noticed later.
        let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
        let stream = SystemStream::new(stream);
        let close_mode = Arc::<Writer>::clone(&stream.writer);
        Ok((Box::new(stream), Some(close_mode)))
    }

    fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        local_address::is_local(address)
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<u32> {
        Native::route_mtu(address)
    }

    fn bind_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Ok(Arc::new(udp::QuicSocket::new(udp_socket(address, false)?)?))
    }

    fn bind_shared_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Ok(Arc::new(udp::QuicSocket::new(udp_socket(address, true)?)?))
    }

    fn bind_datagrams(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn DatagramSocket>> {
        Ok(Box::new(batched::BatchedSocket::new(udp_socket(address, shared)?)?))
    }

    fn kubernetes_service(&self) -> Option<String> {
        let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
        let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    fn forward_proxy(&self) -> Option<Result<ForwardProxy, ForwardProxyError>> {
        let variable = |names: [&str; 2]| {
            names
                .into_iter()
                .find_map(|name| std::env::var(name).ok().filter(|value| !value.trim().is_empty()))
        };
        let url = variable(["https_proxy", "HTTPS_PROXY"])?;
        Some(ForwardProxy::parse(&url, &variable(["no_proxy", "NO_PROXY"]).unwrap_or_default()))
    }
}

fn tcp_listener(address: SocketAddr, shared: bool) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_reuse_port(shared)?;
    socket.bind(&address.into())?;
    socket.listen(ACCEPT_BACKLOG)?;
    Ok(socket.into())
}

fn udp_socket(address: SocketAddr, shared: bool) -> io::Result<std::net::UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // The kernel grants what its limits allow; a smaller buffer costs throughput, not correctness.
    let _ = socket.set_recv_buffer_size(UDP_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(UDP_BUFFER_BYTES);
    socket.set_reuse_port(shared)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

#[derive(Debug)]
struct SystemListener {
    socket: TcpListener,
    address: SocketAddr,
    is_inherited: bool,
    /// Whether connections have `TCP_NODELAY` from the listener. Those that have queued before it was set lack it.
    passes_on_nodelay: bool,
    /// See [`InheritedSockets::register`].
    _registration: Option<Arc<std::net::TcpListener>>,
}

impl SystemListener {
    fn new(
        socket: Socket,
        is_inherited: bool,
        registration: Option<Arc<std::net::TcpListener>>,
    ) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Native::limit_unsent_bytes(&socket, UNSENT_BYTES_MAX);
        let passes_on_nodelay = socket.tcp_nodelay()?;
        let socket = TcpListener::from_std(socket.into())?;
        Ok(Self {
            address: socket.local_addr()?,
            socket,
            is_inherited,
            passes_on_nodelay,
            _registration: registration,
        })
    }
}

impl Listener for SystemListener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<IncomingConnection>> {
        self.socket.poll_accept(cx).map_ok(|(stream, peer)| {
            if !self.passes_on_nodelay {
                // Without this option, the connection still works, but more slowly.
                let _ = stream.set_nodelay(true);
            }
            // The library assumes that a new connection is readable, so a silent one would not stay parked. The
            // kernel's next events include data that has already arrived.
            let _ = stream.try_io(Interest::READABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
            let local = stream.local_addr().unwrap_or(self.address);
            let stream = SystemStream::new(stream);
            let reset = Arc::clone(&stream.writer).reset();
            let close_mode = Arc::<Writer>::clone(&stream.writer);
            IncomingConnection { stream: Box::new(stream), peer, local, reset, close_mode }
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn is_inherited(&self) -> bool {
        self.is_inherited
    }
}

/// A kernel connection. Short pieces are sent as one: copying them costs less than a vectored call.
#[derive(Debug)]
struct SystemStream {
    reader: OwnedReadHalf,
    writer: Arc<Writer>,
}

/// The sending half, which the future that detects a reset shares. The receiving half cannot be shared,
/// but has the library's way of reading, which saves a call for each piece.
#[derive(Debug)]
struct Writer(Option<OwnedWriteHalf>);

impl SystemStream {
    fn new(stream: TcpStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self { reader, writer: Arc::new(Writer(Some(writer))) }
    }

    /// Registers the socket with the runtime of this thread, instead of the one that has opened it.
    #[cold]
    fn move_here(&mut self) -> io::Result<()> {
        let socket = SockRef::from(self.reader.as_ref()).try_clone()?;
        *self = Self::new(TcpStream::from_std(socket.into())?);
        Ok(())
    }
}

/// Runs `read`, and moves the outgoing connection that it reads to the runtime of this thread. Otherwise, the thread that has
/// opened it would have to wake this one for every response. This works through any layers above the socket, such as TLS.
pub fn moving_here<T>(read: impl FnOnce() -> T) -> T {
    IS_MOVING.set(true);
    let result = read();
    IS_MOVING.set(false);
    result
}

thread_local! {
    static IS_MOVING: Cell<bool> = const { Cell::new(false) };
}

impl ResetSource for Writer {
    /// The kernel reports that a connection has failed even if nothing reads from it.
    fn reset(self: Arc<Self>) -> Reset {
        Box::pin(async move {
            if let Ok(half) = self.half() {
                // This fails when the runtime ends.
                let _ = half.ready(Interest::ERROR).await;
            }
        })
    }
}

impl Writer {
    fn half(&self) -> io::Result<&OwnedWriteHalf> {
        self.0.as_ref().ok_or_else(|| ErrorKind::NotConnected.into())
    }

    fn poll_send(
        &self,
        cx: &mut Context<'_>,
        write: impl Fn(&OwnedWriteHalf) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let half = self.half()?;
        loop {
            match write(half) {
                // The socket is known to be full, or has just turned out to be.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    ready!(half.as_ref().poll_write_ready(cx))?;
                }
                written => return Poll::Ready(written),
            }
        }
    }
}

impl CloseMode for Writer {
    fn set_reset(&self, resets: bool) {
        if let Ok(half) = self.half() {
            // This fails only if the connection has ended.
            let _ = SockRef::from(half.as_ref()).set_linger(resets.then_some(Duration::ZERO));
        }
    }

    fn reset_source(self: Arc<Self>) -> Option<Arc<dyn ResetSource>> {
        Some(self)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // Dropping the half would first shut down the sending side in an orderly way.
        self.0.take().into_iter().for_each(OwnedWriteHalf::forget);
    }
}

impl AsyncRead for SystemStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if IS_MOVING.take() {
            self.move_here()?;
        }
        if buffer.remaining() == 0 {
            return self.reader.as_ref().poll_read_ready(cx);
        }
        Pin::new(&mut self.reader).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SystemStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        // The C library would add 50 instructions to the system call, for the cancellation of threads.
        let send = |stream: &TcpStream| Ok(rustix::net::send(stream, bytes, Native::SEND_FLAGS)?);
        self.writer.poll_send(cx, |half| half.as_ref().try_io(Interest::WRITABLE, || send(half.as_ref())))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = pieces {
            return self.poll_write(cx, only);
        }
        let mut joined = [0; JOINED_BYTES_MAX];
        let mut length = 0;
        for piece in pieces {
            match joined.get_mut(length..length + piece.len()) {
                Some(room) => room.copy_from_slice(piece),
                None => return self.writer.poll_send(cx, |half| half.try_write_vectored(pieces)),
            }
            length += piece.len();
        }
        self.poll_write(cx, &joined[..length])
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let half = self.writer.half()?;
        Poll::Ready(Native::shut_down_sending(&SockRef::from(half.as_ref())))
    }
}

/// The amount of data that the kernel holds for each client beyond what it has sent. Otherwise, it would
/// hold megabytes for a client that stops reading fast, and report free space only after seconds.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// Probes of quiet outgoing connections, which find a lost host within 30 s and keep the entries of NAT gateways.
/// Unlike pings, applications do not see them.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(3);
/// The number of connections that the kernel holds until they are accepted, also during a restart.
const ACCEPT_BACKLOG: i32 = 4_096;
/// The buffer size that is requested for each UDP socket and direction.
const UDP_BUFFER_BYTES: usize = 2 * 1024 * 1024;
/// The maximum length of pieces that are copied together before they are sent.
const JOINED_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::task::Waker;

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::task::local_runtime;
    use crate::world::World;

    #[test]
    fn accepted_connection_has_nodelay_from_its_listener() {
        let listener = tcp_listener(([127, 0, 0, 1], 0).into(), true).unwrap();
        let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(listener.accept().unwrap().0.nodelay().unwrap());
    }

    #[test]
    fn moved_connection_needs_its_first_runtime_no_longer() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (first, second) = (local_runtime().unwrap(), local_runtime().unwrap());
        let mut stream = first.block_on(World::system().net.connect(listener.local_addr().unwrap())).unwrap();
        second.block_on(async {
            let mut cx = Context::from_waker(Waker::noop());
            let read = moving_here(|| Pin::new(&mut stream).poll_read(&mut cx, &mut ReadBuf::new(&mut [0])));
            assert!(read.is_pending());
        });
        drop(first);
        listener.accept().unwrap().0.write_all(b"a").unwrap();
        assert_eq!(second.block_on(stream.read_u8()).unwrap(), b'a');
    }
}
