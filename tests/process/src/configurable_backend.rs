//! A backend whose behaviour a test can change: healthy, slow, or failing.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

/// The behaviour of the backend. HTTP health checks pass unless it resets connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendBehaviour {
    /// It responds with 200.
    Well,
    /// It responds with 200 after 200 ms.
    Slow,
    /// It responds with 200 when its behaviour has been changed.
    Holding,
    /// It responds with 503.
    Failing,
    /// It closes the connection as soon as a request arrives.
    Resetting,
    /// Its gRPC health is not `SERVING`, but it responds with 200.
    NotServing,
}

#[derive(Debug, Clone)]
pub enum BackendProtocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 by prior knowledge.
    Http2,
    /// HTTP/1.1 or HTTP/2 over TLS, negotiated by ALPN.
    Tls(Arc<ServerConfig>),
}

/// A server on its own thread. Its responses contain the HTTP version of the request.
#[derive(Debug)]
pub struct ConfigurableBackend {
    pub address: SocketAddr,
    mood: Arc<AtomicU8>,
    requests: Arc<AtomicU64>,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

type Body = UnsyncBoxBody<Bytes, Infallible>;

impl ConfigurableBackend {
    /// Starts a backend on a free port.
    pub fn start(speaks: BackendProtocol, mood: BackendBehaviour) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, crate::ports::consecutive(1)));
        let mood = Arc::new(AtomicU8::new(mood as u8));
        let requests = Arc::new(AtomicU64::new(0));
        let (stop, stopped) = oneshot::channel();
        let (ready, bound) = mpsc::sync_channel::<()>(1);
        let server = Server { speaks, mood: Arc::clone(&mood), requests: Arc::clone(&requests) };
        let thread = std::thread::spawn(move || {
            let serving = async move {
                let listener = TcpListener::bind(address).await.expect("the backend's address is free");
                drop(ready);
                server.run(listener).await;
            };
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build_local(tokio::runtime::LocalOptions::default());
            runtime.expect("a runtime for a backend").block_on(async {
                tokio::select! { () = serving => {}, _ = stopped => {} }
            });
        });
        let _ = bound.recv();
        Self { address, mood, requests, running: Some((stop, thread)) }
    }

    /// Changes the behaviour.
    pub fn set(&self, mood: BackendBehaviour) {
        self.mood.store(mood as u8, Ordering::SeqCst);
    }

    /// Returns the number of received requests, without health checks.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

impl Drop for ConfigurableBackend {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

#[derive(Debug, Clone)]
struct Server {
    speaks: BackendProtocol,
    mood: Arc<AtomicU8>,
    requests: Arc<AtomicU64>,
}

impl Server {
    async fn run(self, listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.expect("the backend can accept");
            let _ = stream.set_nodelay(true);
            tokio::task::spawn_local(self.clone().connection(stream));
        }
    }

    async fn connection(self, stream: TcpStream) {
        match self.speaks.clone() {
            BackendProtocol::Http1 => self.http1(stream).await,
            BackendProtocol::Http2 => self.http2(stream).await,
            BackendProtocol::Tls(config) => {
                let Ok(stream) = TlsAcceptor::from(config).accept(stream).await else { return };
                if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
                    self.http2(stream).await;
                } else {
                    self.http1(stream).await;
                }
            }
        }
    }

    async fn http1(self, stream: impl AsyncRead + AsyncWrite + Unpin + 'static) {
        let service = service_fn(|request| self.answer(request));
        let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
    }

    async fn http2(self, stream: impl AsyncRead + AsyncWrite + Unpin + 'static) {
        let service = service_fn(move |request| {
            let server = self.clone();
            async move { server.answer(request).await }
        });
        let _ = http2::Builder::new(Local).serve_connection(TokioIo::new(stream), service).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let mood = self.mood.load(Ordering::SeqCst);
        if mood == BackendBehaviour::Resetting as u8 {
            self.requests.fetch_add(1, Ordering::SeqCst);
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        match request.uri().path() {
            "/healthz" => return Ok(text(StatusCode::OK, String::new())),
            "/grpc.health.v1.Health/Check" => {
                return Ok(grpc_health(mood != BackendBehaviour::NotServing as u8));
            }
            _ => drop(self.requests.fetch_add(1, Ordering::SeqCst)),
        }
        if mood == BackendBehaviour::Slow as u8 {
            tokio::time::sleep(SLOW).await;
        }
        while self.mood.load(Ordering::SeqCst) == BackendBehaviour::Holding as u8 {
            tokio::time::sleep(HOLDING_POLL_INTERVAL).await;
        }
        let status = if mood == BackendBehaviour::Failing as u8 {
            StatusCode::SERVICE_UNAVAILABLE
        } else {
            StatusCode::OK
        };
        let host = request.uri().authority().map(ToString::to_string);
        let host = host.or_else(|| Some(request.headers().get("host")?.to_str().ok()?.to_owned()));
        let version = request.version();
        // Unread data would make the kernel reset the connection, and the response might be lost.
        let _ = request.into_body().collect().await;
        Ok(text(status, format!("{version:?} {}", host.unwrap_or_default())))
    }
}

fn text(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    *response.status_mut() = status;
    response
}

/// Returns a `HealthCheckResponse` as a gRPC message, with the status of the call in the trailers.
fn grpc_health(serving: bool) -> Response<Body> {
    let message = Bytes::from(vec![0, 0, 0, 0, 2, 0x08, if serving { 1 } else { 2 }]);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    let body = Full::new(message).with_trailers(std::future::ready(Some(Ok(trailers))));
    let mut response = Response::new(body.map_frame(|frame: Frame<Bytes>| frame).boxed_unsync());
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    response
}

#[derive(Debug, Clone, Copy)]
struct Local;

impl<F: Future<Output: 'static> + 'static> hyper::rt::Executor<F> for Local {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}

const SLOW: Duration = Duration::from_millis(200);
const HOLDING_POLL_INTERVAL: Duration = Duration::from_millis(10);
