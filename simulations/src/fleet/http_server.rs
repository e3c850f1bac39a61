//! Serves HTTP/1.1 for the simulated services that nodes call.

use std::error::Error;
use std::future::poll_fn;

use bytes::Bytes;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{IncomingConnection, Listener};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Runs `handle` for each connection, in a task with this name. Returns when the listener fails.
pub(super) async fn accept<F: Future<Output = ()> + 'static>(
    name: &'static str,
    listener: &dyn Listener,
    handle: impl Fn(IncomingConnection) -> F,
) {
    while let Ok(connection) = poll_fn(|cx| listener.poll_accept(cx)).await {
        task::spawn_detached(name, handle(connection));
    }
}

/// Serves the requests of one connection. An error of `respond` closes it.
pub(super) async fn serve<F, E>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    respond: impl Fn(Request<Incoming>) -> F,
) where
    F: Future<Output = Result<Response<Full<Bytes>>, E>>,
    E: Into<Box<dyn Error + Send + Sync>>,
{
    // The date would be that of the real machine.
    let serving = http1::Builder::new()
        .auto_date_header(false)
        .serve_connection(TokioIo::new(stream), service_fn(respond));
    if let Err(error) = serving.await {
        tracing::debug!(%error, "connection to a simulated service failed");
    }
}
