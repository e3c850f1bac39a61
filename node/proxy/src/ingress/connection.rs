//! Serves a client connection from its first byte to its last.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::http1::MessageError;
use graticule_node_http::proxy_protocol::ConnectionAddresses;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{CloseMode, IncomingConnection, Stream, WriteTimeoutStream};
use graticule_node_shared::Rejection;
use http::Version as HttpVersion;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::client_io::ClientIo;
use super::connection_monitor::{ConnectionMonitor, Phase};
use super::http1::End;
use super::informational::InformationalWriter;
use super::lingering_close::{LINGER_TIMEOUT, LingeringClose, UPLOAD_LINGER_TIMEOUT};
use super::proxy_header::{self, Announcement};
use super::server::{LAST_REQUEST_GRACE, Server};
use super::stream::{ClientStream, Opening, Version, sniff};
use super::{Accepted, Client, Handler, ListenerProtocol, OpaqueConnection, Origin};

mod multiplexed;
mod tls;

impl<H: Handler> Server<H> {
    /// Serves one connection to its end. If the client resets it, its requests are cancelled at once,
    /// even if nothing is reading from it.
    pub(super) async fn serve(self: Rc<Self>, accepted: Accepted) {
        let Accepted {
            arrival: IncomingConnection { mut stream, peer, local, reset, close_mode },
            origin,
            protocol,
        } = accepted;
        let _watching = task::abort_on("client reset", reset).await;
        let monitor = ConnectionMonitor::new(&self.ticker, self.deadlines, self.shutdown.clone());
        let mut addresses = ConnectionAddresses::new(peer, local);
        if let Origin::LoadBalancer = origin {
            match self.read_proxy_header(&mut stream, &monitor).await {
                Some(Announcement::Client(Some(announced))) => addresses = announced,
                // The health check of a load balancer is no client of a TCP service.
                Some(Announcement::Client(None)) if matches!(protocol, ListenerProtocol::Tcp) => return,
                Some(Announcement::Client(None)) => {}
                Some(Announcement::Check { is_head, path, query }) => {
                    let Some(is_ready) = self
                        .handler
                        .readiness(&path, query.as_deref())
                        .filter(|_| matches!(protocol, ListenerProtocol::Http))
                    else {
                        return self.reject(Some(Rejection::ProxyMissing));
                    };
                    return Box::pin(send_and_close(
                        stream,
                        &proxy_header::check_response(is_ready, is_head),
                    ))
                    .await;
                }
                None => return,
            }
        }
        if let ListenerProtocol::Http = protocol {
            let client = Client { address: addresses.source.ip(), secured: None, informational: None };
            return self.serve_by_first_bytes(stream, close_mode, monitor, client).await;
        }
        let connection = OpaqueConnection {
            stream,
            close_mode,
            addresses,
            port: local.port(),
            server_name: None,
            hello: Bytes::new(),
            shutdown: self.shutdown.clone(),
        };
        if let ListenerProtocol::Tls(configs) = protocol {
            Box::pin(self.serve_tls(connection, origin, &configs, monitor)).await;
        } else {
            drop(monitor);
            Box::pin(self.handler.pass_through(connection)).await;
        }
    }

    /// Returns `None` if the connection is rejected.
    async fn read_proxy_header(
        &self,
        stream: &mut Stream,
        monitor: &ConnectionMonitor,
    ) -> Option<Announcement> {
        monitor.await_proxy_header();
        match self.in_time(monitor, proxy_header::read(stream)).await {
            Some(Ok(announcement)) => return Some(announcement),
            Some(Err(error)) => {
                self.reject(proxy_header::rejection(&error));
                tracing::debug!(%error, "cannot read the PROXY header of a load balancer");
            }
            None => self.reject_late(Rejection::ProxyTimeout),
        }
        None
    }

    /// Serves a connection that has not negotiated HTTP/2.
    async fn serve_by_first_bytes(
        self: Rc<Self>,
        mut stream: Stream,
        close_mode: Arc<dyn CloseMode>,
        monitor: Rc<ConnectionMonitor>,
        client: Client,
    ) {
        monitor.sniff();
        match self.in_time(&monitor, sniff(&mut stream)).await {
            // Boxed separately, so that an HTTP/1 connection is not as large as an HTTP/2 one.
            Some(Ok((Version::Http2, opening))) if client.secured.is_none() => {
                Box::pin(self.serve_http2(opening, stream, monitor, client)).await;
            }
            // Over TLS, HTTP/2 must be negotiated in the handshake. Without that, its preface is an
            // invalid request.
            Some(Ok((Version::Http1 | Version::Http2, opening))) => {
                Box::pin(self.serve_http1(opening, stream, close_mode, monitor, client)).await;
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
    pub(super) fn reject_late(&self, rejection: Rejection) {
        self.reject((!self.shutdown.has_started()).then_some(rejection));
    }

    /// Returns the output of `opening`, which precedes the first request; `None` if the client takes too
    /// long or the node shuts down.
    pub(super) async fn in_time<T>(
        &self,
        monitor: &ConnectionMonitor,
        opening: impl Future<Output = T>,
    ) -> Option<T> {
        let mut opening = pin!(opening);
        tokio::select! {
            biased;
            opened = &mut opening => Some(opened),
            () = self.shutdown.started() => timeout(LAST_REQUEST_GRACE, opening).await.ok(),
            _ = monitor.expired() => None,
        }
    }

    async fn serve_http1(
        self: Rc<Self>,
        opening: Opening,
        stream: Stream,
        close_mode: Arc<dyn CloseMode>,
        monitor: Rc<ConnectionMonitor>,
        mut client: Client,
    ) {
        monitor.open();
        let io = ClientIo::new(
            ClientStream::new(opening, self.with_write_timeout(stream), Rc::clone(&monitor)),
            close_mode,
        );
        client.informational = Some(InformationalWriter::Http1(monitor.informational().clone()));
        let end = tokio::select! {
            biased;
            end = self.serve_requests(&io, &monitor, &client) => end,
            phase = monitor.expired() => {
                let is_late = phase == Phase::Head;
                if is_late {
                    self.handler.refused(HttpVersion::HTTP_11, Reason::RequestTimeout);
                }
                return send_and_close(io, if is_late { REQUEST_TIMEOUT } else { b"" }).await;
            }
        };
        self.close_http1(end, io, &monitor).await;
    }

    /// Ends an HTTP/1 connection, or carries the protocol that it was upgraded to.
    async fn close_http1(&self, end: End, io: ClientIo, monitor: &Rc<ConnectionMonitor>) {
        let idle_max = match end {
            End::Upgrade(takeover) => {
                let _activity = monitor.upgrade();
                let opening = io.take_input();
                return Box::pin(takeover.carry(io, opening, self.limits.client.upgrade_timeout)).await;
            }
            End::Unreadable(error) => {
                tracing::debug!(%error, "cannot parse a client's request");
                let (reason, response) = match error {
                    MessageError::TooLarge => (Reason::HeadersTooLarge, HEADERS_TOO_LARGE),
                    MessageError::TargetTooLong => (Reason::TargetTooLong, TARGET_TOO_LONG),
                    _ => (Reason::BadRequest, BAD_REQUEST),
                };
                self.handler.refused(HttpVersion::HTTP_11, reason);
                return send_and_linger(io, response, UPLOAD_LINGER_TIMEOUT).await;
            }
            End::Failure(error) => {
                tracing::debug!(%error, "client connection ended");
                LINGER_TIMEOUT
            }
            End::Reset(error) => {
                return tracing::debug!(%error, "response broke off; resetting the connection");
            }
            End::Close if monitor.closes_during_upload() => UPLOAD_LINGER_TIMEOUT,
            End::Close => LINGER_TIMEOUT,
        };
        Box::pin(linger(io, idle_max)).await;
    }

    /// Limits how long writes may wait for the client to read.
    fn with_write_timeout(&self, stream: Stream) -> WriteTimeoutStream {
        WriteTimeoutStream::new(stream, self.limits.client.body_timeout)
    }
}

/// Sends the last bytes of a connection, if there are any, and closes it.
async fn send_and_close(stream: impl AsyncRead + AsyncWrite + Unpin, response: &[u8]) {
    send_and_linger(stream, response, LINGER_TIMEOUT).await;
}

/// Like [`send_and_close`], for a client that may send nothing for `idle_max` before the connection is
/// closed.
async fn send_and_linger(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    response: &[u8],
    idle_max: Duration,
) {
    let sent = timeout(LINGER_TIMEOUT, async {
        stream.write_all(response).await?;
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
    let mut linger = LingeringClose::new(idle_max);
    poll_fn(|cx| linger.poll(&mut stream, cx)).await;
}

const REQUEST_TIMEOUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const BAD_REQUEST: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const TARGET_TOO_LONG: &[u8] = b"HTTP/1.1 414 URI Too Long\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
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
        let started_at = Instant::now();
        let reading = async {
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.unwrap();
            assert_eq!((&response[..], started_at.elapsed()), (&b"half"[..], Duration::ZERO));
            client
        };
        tokio::join!(reading, linger(stream, LINGER_TIMEOUT));
    }
}
