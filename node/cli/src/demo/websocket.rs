//! The demo's WebSocket service: the backend sends a message every second, and then closes; the client only listens.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_http::headers::websocket_accept;
use graticule_node_runtime::task;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Returns the key of a request that asks for a WebSocket.
pub(super) fn key(request: &Request<Incoming>) -> Option<String> {
    request.headers().get(header::UPGRADE)?;
    Some(request.headers().get(header::SEC_WEBSOCKET_KEY)?.to_str().ok()?.to_owned())
}

/// Returns the response that accepts a WebSocket, and serves it in a task.
pub(super) fn accept(request: Request<Incoming>, key: &str) -> Response<Full<Bytes>> {
    task::spawn_detached("backend WebSocket", async move {
        if let Err(error) = serve(request).await {
            tracing::debug!(%error, "WebSocket failed");
        }
    });
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_ACCEPT, websocket_accept(key));
    response.body(Full::default()).unwrap_or_default()
}

async fn serve(request: Request<Incoming>) -> io::Result<()> {
    let mut stream = TokioIo::new(hyper::upgrade::on(request).await.map_err(io::Error::other)?);
    for _ in 0..MESSAGES {
        stream.write_all(TEXT_FRAME).await?;
        sleep(Duration::from_secs(1)).await;
    }
    stream.write_all(CLOSE_FRAME).await?;
    stream.shutdown().await
}

/// Opens a WebSocket to `host` at an edge, and reads until it is closed or refused.
pub(super) async fn listen(edge: SocketAddr, host: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(edge).await?;
    let head = format!(
        "GET /ticks HTTP/1.1\r\nhost: {host}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: Z3JhdGljdWxlLWRlbW8tMQ==\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    // After a refusal, the connection would stay open for another request.
    tokio::time::timeout(Duration::from_secs(2 * MESSAGES), copy(&mut stream, &mut sink())).await??;
    Ok(())
}

const MESSAGES: u64 = 4;
/// The frames of RFC 6455, section 5.2: the text `tick`, and a close without a reason.
const TEXT_FRAME: &[u8] = b"\x81\x04tick";
const CLOSE_FRAME: &[u8] = b"\x88\x00";
