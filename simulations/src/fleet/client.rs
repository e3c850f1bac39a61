//! A simulated client: sends one request over a new connection and reads the complete response.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{Stream, World};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

/// A response as received by the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Virtual time from the first packet of the connection to the last byte of the body.
    pub took: Duration,
}

impl Answer {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the node that has read the client's request: the last one that has handled the response.
    pub(crate) fn edge(&self) -> Option<&str> {
        let last =
            |name: &str| self.headers.get_all(name).iter().next_back()?.to_str().ok()?.rsplit(", ").next();
        match last("via") {
            Some(via) => via.split(' ').nth(1),
            None => last("proxy-status")?.split(';').next(),
        }
    }
}

/// Connects, sends a request and reads the complete response. Fails if this is impossible within 30 s.
pub(super) async fn ask(world: &World, to: SocketAddr, request: Request<Full<Bytes>>) -> io::Result<Answer> {
    ask_within(world, to, request, ANSWER_TIME_MAX).await
}

/// Like [`ask`], but disconnects after `time_max`.
pub(super) async fn ask_within(
    world: &World,
    to: SocketAddr,
    request: Request<Full<Bytes>>,
    time_max: Duration,
) -> io::Result<Answer> {
    let began = Instant::now();
    let mut body = Vec::new();
    let keep = |_, data: &[u8]| body.extend_from_slice(data);
    let asking = async { ask_over(world.net.connect(to).await?, request, keep).await };
    let answer = timeout(time_max, asking).await??;
    Ok(Answer { body: body.into(), took: began.elapsed(), ..answer })
}

/// Sends a request over a connection and reads the response, without a time limit. Fails if it is
/// incomplete. `receive` gets the status and each piece of the body as it arrives; the body of the result
/// is empty.
pub(crate) async fn ask_over(
    stream: Stream,
    request: Request<Full<Bytes>>,
    mut receive: impl FnMut(StatusCode, &[u8]),
) -> io::Result<Answer> {
    let began = Instant::now();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    // A connection error also fails the request, so it is ignored here.
    let _connection = task::spawn("client connection", async move { drop(connection.await) });
    let (parts, mut body) = sender.send_request(request).await.map_err(broken)?.into_parts();
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame.map_err(broken)?.data_ref() {
            receive(parts.status, data);
        }
    }
    Ok(Answer { status: parts.status, headers: parts.headers, body: Bytes::new(), took: began.elapsed() })
}

fn broken(error: impl Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, error)
}

/// Maximum time for connection and response.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
