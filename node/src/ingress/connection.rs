//! Serves a client connection from its first byte to its last.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use graticule_node_core::Reason;
use graticule_node_core::frame_meter::Flood;
use graticule_node_core::headers::{self, Headers};
use graticule_node_core::http1::MessageError;
use graticule_node_core::shared::Rejection;
use h2::RecvStream;
use http::{HeaderMap, Method, Request, Version as HttpVersion, header};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::client_io::ClientIo;
use super::connection_monitor::{ConnectionMonitor, Phase};
use super::http1::End;
use super::http2::{self, KeepAlive, PingTimes};
use super::informational::InformationalWriter;
use super::lingering_close::{LINGER_TIMEOUT, LingeringClose, UPLOAD_LINGER_TIMEOUT};
use super::pending_response::{PendingResponse, RequestInfo};
use super::responder::Responder;
use super::server::{LAST_REQUEST_GRACE, Server};
use super::stream::{ClientStream, Opening, Version, sniff};
use super::upload::Upload;
use super::{Accepted, Client, Handler};
use super::{handshake, proxy_header};
use crate::certificates::ServerConfigs;
use crate::message::ClientRequest;
use crate::task;
use crate::world::{IncomingConnection, Stream, WriteTimeoutStream};

impl<H: Handler> Server<H> {
    /// Serves one connection to its end. If the client resets it, its requests are cancelled at once,
    /// even if nothing is reading from it.
    pub(super) async fn serve(self: Rc<Self>, accepted: Accepted) {
        let Accepted { arrival: IncomingConnection { stream, peer, reset }, is_announced, tls } = accepted;
        let serving = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        // In a separate task: polled with the connection, it would take a lock at every step of every
        // request.
        let _watching = task::spawn("client reset", async move {
            reset.await;
            tracing::debug!(%peer, "client reset its connection");
            task::abort_by_waker(&serving);
        });
        self.serve_stream(stream, peer, (is_announced, tls)).await;
    }

    async fn serve_stream(
        self: Rc<Self>,
        mut stream: Stream,
        peer: SocketAddr,
        (is_announced, tls): (bool, Option<Arc<ServerConfigs>>),
    ) {
        let watch = ConnectionMonitor::new(&self.ticker, self.deadlines, self.closing.clone());
        let mut client = Client { address: peer.ip(), secured: None, early: None };
        if is_announced {
            watch.await_proxy_header();
            match self.in_time(&watch, proxy_header::read(&mut stream)).await {
                Some(Ok(address)) => client.address = address.unwrap_or(client.address),
                Some(Err(error)) => {
                    self.reject(proxy_header::rejection(&error));
                    return tracing::debug!(%error, "cannot read the PROXY header of a load balancer");
                }
                None => return self.reject_late(Rejection::ProxyTimeout),
            }
        }
        if let Some(tls) = tls {
            watch.await_handshake();
            let wants_certificate = |name: Option<&str>| self.handler.wants_client_certificate(name);
            let shaken = match self
                .in_time(&watch, Box::pin(handshake::make(stream, &tls, wants_certificate)))
                .await
            {
                Some(Ok(shaken)) => shaken,
                Some(Err(error)) => return self.reject(handshake::rejection(&error)),
                None => return self.reject_late(Rejection::TlsTimeout),
            };
            client.secured = Some(Rc::new(shaken.secured));
            stream = shaken.stream;
            if shaken.is_http2 {
                let opening = Opening::default();
                return Box::pin(self.serve_2((opening, stream), watch, client)).await;
            }
        }
        watch.sniff();
        match self.in_time(&watch, sniff(&mut stream)).await {
            // Boxed separately, so that an HTTP/1 connection is not as large as an HTTP/2 one.
            Some(Ok((Version::Http2, opening))) if client.secured.is_none() => {
                Box::pin(self.serve_2((opening, stream), watch, client)).await;
            }
            // Over TLS, HTTP/2 must be negotiated in the handshake. Without that, its preface is an
            // invalid request.
            Some(Ok((Version::Http1 | Version::Http2, opening))) => {
                Box::pin(self.serve_1((opening, stream), watch, client)).await;
            }
            Some(Ok((Version::Neither, _))) => {
                self.reject(Some(Rejection::NotHttp));
                send_and_close(stream, b"").await;
            }
            Some(Err(error)) => tracing::debug!(%error, "client connection ended before its first request"),
            None => self.reject_late(Rejection::FirstBytesTimeout),
        }
    }

    fn reject(&self, rejection: Option<Rejection>) {
        if let Some(rejection) = rejection {
            self.handler.rejected(rejection);
        }
    }

    /// Reports a timeout, unless it is due to the shutdown of the node.
    fn reject_late(&self, rejection: Rejection) {
        self.reject((!self.closing.has_begun()).then_some(rejection));
    }

    /// Returns the output of `opening`, which precedes the first request; `None` if the client takes too
    /// long or the node shuts down.
    async fn in_time<T>(&self, watch: &ConnectionMonitor, opening: impl Future<Output = T>) -> Option<T> {
        let mut opening = pin!(opening);
        tokio::select! {
            biased;
            opened = &mut opening => Some(opened),
            () = self.closing.begun() => timeout(LAST_REQUEST_GRACE, opening).await.ok(),
            _ = watch.expired() => None,
        }
    }

    async fn serve_1(
        self: Rc<Self>,
        stream: (Opening, Stream),
        watch: Rc<ConnectionMonitor>,
        mut client: Client,
    ) {
        watch.open();
        let io = ClientIo::new(ClientStream::new(self.taking(stream), Rc::clone(&watch), None));
        client.early = Some(InformationalWriter::Http1(watch.early().clone()));
        let end = tokio::select! {
            biased;
            end = self.serve_requests(&io, &watch, &client) => end,
            phase = watch.expired() => {
                let is_late = phase == Phase::Head;
                if is_late {
                    self.handler.refused(HttpVersion::HTTP_11, Reason::RequestTimeout);
                }
                return send_and_close(io, if is_late { REQUEST_TIMEOUT } else { b"" }).await;
            }
        };
        let idle_max = match end {
            End::Upgrade(takeover) => {
                let _activity = watch.upgrade();
                let opening = io.take_input();
                return Box::pin(takeover.carry(io, opening, self.limits.client.upgrade_timeout)).await;
            }
            End::Unreadable(error) => {
                tracing::debug!(%error, "cannot parse a client's request");
                let (reason, response) = match error {
                    MessageError::TooLarge => (Reason::HeadersTooLarge, HEADERS_TOO_LARGE),
                    _ => (Reason::BadRequest, BAD_REQUEST),
                };
                self.handler.refused(HttpVersion::HTTP_11, reason);
                return send_and_linger(io, response, UPLOAD_LINGER_TIMEOUT).await;
            }
            End::Failure(error) => {
                tracing::debug!(%error, "client connection ended");
                LINGER_TIMEOUT
            }
            End::Close if watch.closes_during_upload() => UPLOAD_LINGER_TIMEOUT,
            End::Close => LINGER_TIMEOUT,
        };
        Box::pin(linger(io, idle_max)).await;
    }

    async fn serve_2(
        self: Rc<Self>,
        stream: (Opening, Stream),
        watch: Rc<ConnectionMonitor>,
        client: Client,
    ) {
        watch.await_preface();
        let frames = self.limits.http2.frames;
        let stream = ClientStream::new(self.taking(stream), Rc::clone(&watch), Some(frames));
        let mut connection = match self.in_time(&watch, self.http2.handshake(stream)).await {
            Some(Ok(connection)) => connection,
            Some(Err(error)) => return tracing::debug!(%error, "HTTP/2 handshake with a client failed"),
            None => return self.reject_late(Rejection::FirstBytesTimeout),
        };
        watch.await_settings();
        let times = PingTimes::of(&self.limits.http2);
        let keep_alive = KeepAlive::new(&watch, times, self.ticker.alarm(), connection.ping_pong());
        let accept = |request, responder| self.handle_http2(request, responder, &watch, &client);
        let mut requests = http2::Requests::new(connection, keep_alive, accept);
        let ended = tokio::select! {
            biased;
            ended = &mut requests => Some(ended),
            () = self.closing.begun() => timeout(LAST_REQUEST_GRACE, &mut requests).await.ok(),
            phase = watch.expired() => {
                if phase == Phase::Settings {
                    return self.reject_late(Rejection::FirstBytesTimeout);
                }
                None
            }
        };
        let ended = if let Some(ended) = ended {
            ended
        } else {
            watch.start_goaway();
            requests.shut_down();
            // Requests that were sent before the client received GOAWAY still get a response. A client
            // that ignores GOAWAY is disconnected after a timeout.
            tokio::select! {
                biased;
                ended = requests => ended,
                _ = watch.expired() => return,
            }
        };
        if let Err(error) = ended {
            let flood = watch.flood().or(is_library_flood(&error).then_some(Flood::Library));
            if let Some(flood) = flood {
                self.handler.flooded(flood);
            }
            tracing::debug!(%error, flood = flood.map(tracing::field::display), "client connection ended");
        }
    }

    /// Limits how long writes may wait for the client to read.
    fn taking(&self, (opening, stream): (Opening, Stream)) -> (Opening, WriteTimeoutStream) {
        (opening, WriteTimeoutStream::new(stream, self.limits.client.body_timeout))
    }

    /// Handles one request in a separate task.
    fn handle_http2(
        &self,
        request: Request<RecvStream>,
        responder: Responder,
        watch: &Rc<ConnectionMonitor>,
        client: &Client,
    ) {
        let activity = watch.begin(false);
        let early = InformationalWriter::Http2(responder.clone());
        let (mut parts, stream) = request.into_parts();
        let (method, version, fields) = (parts.method, parts.version, Headers::from(&parts.headers));
        let continue_writer = fields.contains("expect").then(|| early.clone());
        let ((body, upload), input) = if method == Method::CONNECT {
            ((Upload::empty(), None), Some(stream))
        } else {
            (Upload::http2(stream, content_length(&parts.headers), continue_writer), None)
        };
        let info = RequestInfo { version, is_head: method == Method::HEAD, remainder: None };
        // h2 does not limit the number of headers.
        let fits = headers::has_at_most_headers(&fields, self.limits.client.headers_max as usize);
        if !fits {
            self.handler.refused(version, Reason::HeadersTooLarge);
        }
        let client = Client { early: Some(early), ..client.clone() };
        let (target, protocol) = (parts.uri.into_parts(), parts.extensions.remove());
        let request = Box::new(ClientRequest { method, target, version, headers: fields, protocol, body });
        let answer = fits.then(|| Rc::clone(&self.handler).handle(request, &client));
        let answering = PendingResponse::new(answer, activity, info);
        let idle_max = self.limits.client.upgrade_timeout;
        // Boxed, because the runtime moves a spawned future several times.
        let responding = Box::pin(http2::respond(answering, responder, input, upload, idle_max));
        task::spawn_detached("client stream", responding);
    }
}

/// Returns the length of a request's body in bytes, as its head declares it; h2 has validated the
/// header.
fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns whether the HTTP/2 library has closed a connection because the client made it store too much.
fn is_library_flood(error: &h2::Error) -> bool {
    error.is_library() && error.reason() == Some(h2::Reason::ENHANCE_YOUR_CALM)
}

/// Sends the last bytes of a connection, if there are any, and closes it.
async fn send_and_close(stream: impl AsyncRead + AsyncWrite + Unpin, word: &[u8]) {
    send_and_linger(stream, word, LINGER_TIMEOUT).await;
}

/// Like [`send_and_close`], for a client that may send nothing for `idle_max` before the connection is
/// closed.
async fn send_and_linger(mut stream: impl AsyncRead + AsyncWrite + Unpin, word: &[u8], idle_max: Duration) {
    let sent = timeout(LINGER_TIMEOUT, async {
        stream.write_all(word).await?;
        stream.shutdown().await
    });
    // The client may have disconnected.
    if let Ok(Ok(())) = sent.await {
        linger(stream, idle_max).await;
    }
}

/// Closes the sending side, and then reads on so that a client that may still be sending can receive its
/// response. A client whose response broke off would otherwise wait for the rest.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin, idle_max: Duration) {
    // After a complete response, the sending side is already closed.
    let _ = timeout(LINGER_TIMEOUT, stream.shutdown()).await;
    let mut parting = LingeringClose::new(idle_max);
    poll_fn(|cx| parting.poll(&mut stream, cx)).await;
}

const REQUEST_TIMEOUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const BAD_REQUEST: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const HEADERS_TOO_LARGE: &[u8] =
    b"HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(flavor = "local", start_paused = true)]
    async fn linger_closes_sending_side_immediately() {
        let (mut client, mut stream) = tokio::io::duplex(64);
        stream.write_all(b"half").await.unwrap();
        let begun = Instant::now();
        let reading = async {
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.unwrap();
            assert_eq!((&response[..], begun.elapsed()), (&b"half"[..], Duration::ZERO));
            client
        };
        tokio::join!(reading, linger(stream, LINGER_TIMEOUT));
    }
}
