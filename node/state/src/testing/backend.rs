//! Backends, bodies and an in-memory network for tests.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_runtime::executor::LocalExecutor;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Clock, Listener, Net, Stream, World};
use http::{Request, Response};
use http_body::{Body, Frame};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A body of any kind.
pub type AnyBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

pub fn full(content: impl Into<Bytes>) -> AnyBody {
    Full::new(content.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A body whose frames come from a channel.
#[derive(Debug)]
pub struct ChannelBody(pub mpsc::Receiver<Result<Frame<Bytes>, io::Error>>);

impl Body for ChannelBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        // Available frames are read at once, without tokio's budget for each poll.
        self.0.try_recv().map_or_else(|_| self.0.poll_recv(cx), |frame| Poll::Ready(Some(frame)))
    }
}

/// Returns the sender for the frames of a body, and the body.
pub fn channel() -> (mpsc::Sender<Result<Frame<Bytes>, io::Error>>, ChannelBody) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, ChannelBody(receiver))
}

/// An endless body of 16 KiB chunks, which counts the polled ones.
#[derive(Debug)]
pub struct Endless(pub Arc<Mutex<usize>>);

impl Body for Endless {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, io::Error>>> {
        *self.0.lock().unwrap() += 1;
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[7; 16 * 1024])))))
    }
}

/// Counters of a backend.
#[derive(Debug, Default)]
pub struct Seen {
    /// The number of connections that were ever opened.
    pub connections: Cell<usize>,
    /// The number of open connections.
    pub open: Cell<usize>,
    /// The number of received requests.
    pub requests: Cell<usize>,
}

/// A hyper server; it ends when this is dropped.
pub struct Backend {
    pub address: SocketAddr,
    pub seen: Rc<Seen>,
    _task: Task,
}

impl Backend {
    /// Starts a backend on a loopback port.
    pub async fn on_loopback<F, A>(answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + 'static,
        A: Future<Output = Response<AnyBody>> + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Rc::new(Seen::default());
        let answer = Rc::new(answer);
        let accepting = Rc::clone(&seen);
        let task = task::spawn("backend", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                stream.set_nodelay(true).unwrap();
                task::spawn_detached("served", serve(stream, Rc::clone(&accepting), Rc::clone(&answer)));
            }
        });
        Self { address, seen, _task: task }
    }

    /// Starts an in-memory backend.
    pub fn in_memory<F, A>(net: &MemoryNet, answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + 'static,
        A: Future<Output = Response<AnyBody>> + 'static,
    {
        let answer = Rc::new(answer);
        Self::accepting(net, move |stream, seen| serve(stream, seen, Rc::clone(&answer)))
    }

    /// Starts an in-memory HTTP/2 backend with the settings of `http2`.
    pub fn of_http2<F, A>(net: &MemoryNet, http2: Http2, answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> A + 'static,
        A: Future<Output = Response<AnyBody>> + 'static,
    {
        let answer = Rc::new(answer);
        Self::accepting(net, move |stream, seen| {
            let serving = http2.serve_connection(TokioIo::new(stream), seen.service(Rc::clone(&answer)));
            async move {
                let _ = serving.await;
                seen.open.set(seen.open.get() - 1);
            }
        })
    }

    /// Starts an in-memory backend that runs `serve` for every connection.
    fn accepting<S>(net: &MemoryNet, serve: impl Fn(DuplexStream, Rc<Seen>) -> S + 'static) -> Self
    where
        S: Future<Output = ()> + 'static,
    {
        let (address, mut incoming) = net.listen_in_memory();
        let seen = Rc::new(Seen::default());
        let accepting = Rc::clone(&seen);
        let task = task::spawn("backend", async move {
            while let Some(stream) = incoming.recv().await {
                task::spawn_detached("served", serve(stream, Rc::clone(&accepting)));
            }
        });
        Self { address, seen, _task: task }
    }
}

/// An HTTP/2 server with its settings.
pub type Http2 = http2::Builder<LocalExecutor>;

impl Seen {
    /// Counts a connection, and returns the service that responds on it.
    fn service<F, A>(
        self: &Rc<Self>,
        answer: Rc<F>,
    ) -> impl Service<Request<Incoming>, Response = Response<AnyBody>, Error = io::Error, Future: 'static>
    + use<F, A>
    where
        F: Fn(Request<Incoming>) -> A + 'static,
        A: Future<Output = Response<AnyBody>> + 'static,
    {
        self.connections.set(self.connections.get() + 1);
        self.open.set(self.open.get() + 1);
        let requests = Rc::clone(self);
        service_fn(move |request| {
            requests.requests.set(requests.requests.get() + 1);
            let response = answer(request);
            async move { Ok::<_, io::Error>(response.await) }
        })
    }
}

async fn serve<I, F, A>(io: I, seen: Rc<Seen>, answer: Rc<F>)
where
    I: AsyncRead + AsyncWrite + Unpin + 'static,
    F: Fn(Request<Incoming>) -> A + 'static,
    A: Future<Output = Response<AnyBody>> + 'static,
{
    let service = seen.service(answer);
    let _ = http1::Builder::new().serve_connection(TokioIo::new(io), service).await;
    seen.open.set(seen.open.get() - 1);
}

/// An in-memory network whose connections buffer 64 KiB in each direction before writes block.
#[derive(Debug, Default)]
pub struct MemoryNet {
    listeners: Mutex<BTreeMap<SocketAddr, mpsc::Sender<DuplexStream>>>,
    /// The address of every connection attempt, in order.
    pub attempts: Mutex<Vec<SocketAddr>>,
}

impl MemoryNet {
    /// The address of the machine itself.
    pub const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 7);

    /// An address that never responds, not even with a refusal.
    pub const BLACK_HOLE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 80);

    pub fn listen_in_memory(&self) -> (SocketAddr, mpsc::Receiver<DuplexStream>) {
        let mut listeners = self.listeners.lock().unwrap();
        let address = SocketAddr::from((Ipv4Addr::new(10, 0, 0, 1), 1 + listeners.len() as u16));
        let (sender, receiver) = mpsc::channel(1_024);
        listeners.insert(address, sender);
        (address, receiver)
    }

    /// Returns a world with this network, and a clock that follows the runtime's.
    pub fn world(self: &Arc<Self>) -> World {
        let net = Arc::clone(self);
        World { net, clock: Arc::new(RuntimeClock(Instant::now())), ..World::system() }
    }
}

#[async_trait]
impl Net for MemoryNet {
    fn listen(&self, _: SocketAddr, _: bool) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        self.attempts.lock().unwrap().push(address);
        if address == Self::BLACK_HOLE {
            std::future::pending::<()>().await;
        }
        let listener = self.listeners.lock().unwrap().get(&address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (here, there) = tokio::io::duplex(64 * 1024);
        listener.send(there).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(here))
    }

    fn is_local(&self, address: std::net::IpAddr) -> io::Result<bool> {
        Ok(address == Self::OWN_ADDRESS)
    }

    fn bind_udp(&self, _: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[derive(Debug)]
struct RuntimeClock(Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> Moment {
        Moment::from_micros(self.0.elapsed().as_micros() as u64)
    }

    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.0.elapsed()
    }

    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }
}
