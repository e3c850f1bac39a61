//! Serves a client connection from its first byte to its last.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::Rejection;
use graticule_node_http::proxy_protocol::ConnectionAddresses;
use graticule_node_runtime::ticker::Tick;
use graticule_node_runtime::world::{CloseMode, IncomingConnection, Stream, WriteTimeoutStream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::connection_monitor::ConnectionMonitor;
use super::lingering_close::{LINGER_TIMEOUT, LingeringClose};
use super::proxy_header::{self, Announcement};
use super::reset_watch::ResetWatch;
use super::server::{LAST_REQUEST_GRACE, Server};
use super::stage::{Stage, Stages, Wakeup};
use super::stream::{Opening, Version, sniff};
use super::{Accepted, Client, Handler, ListenerIndex, ListenerProtocol, OpaqueConnection, Origin};

mod multiplexed;
mod persistent;
mod tls;

use persistent::Session;

/// What is known about a connection from which nothing has been read.
struct NewConnection {
    addresses: ConnectionAddresses,
    /// The port of the listener.
    port: u16,
    listener: Option<ListenerIndex>,
    close_mode: Arc<dyn CloseMode>,
    origin: Origin,
    protocol: ListenerProtocol,
    accepted_at: Tick,
}

impl NewConnection {
    /// Returns why it is rejected if its first byte does not arrive in time.
    fn silence(&self) -> Rejection {
        match (&self.origin, &self.protocol) {
            (Origin::LoadBalancer, _) => Rejection::ProxyTimeout,
            (_, ListenerProtocol::Tls(_)) => Rejection::TlsTimeout,
            (_, ListenerProtocol::Http | ListenerProtocol::Tcp) => Rejection::FirstBytesTimeout,
        }
    }
}

impl<H: Handler> Server<H> {
    /// Returns the future that serves one connection to its end.
    pub(super) fn serve(self: Rc<Self>, accepted: Accepted) -> Stages {
        let Accepted {
            arrival: IncomingConnection { stream, peer, local, reset, close_mode },
            origin,
            protocol,
            listener,
        } = accepted;
        let reset = ResetWatch::new(reset, Arc::clone(&close_mode).reset_source());
        let addresses = ConnectionAddresses::new(peer, local);
        let accepted_at = self.ticker.now();
        let new = NewConnection {
            addresses,
            port: local.port(),
            listener,
            close_mode,
            origin,
            protocol,
            accepted_at,
        };
        Stages::new(self.await_first_bytes(stream, new), reset)
    }

    /// Parks a connection until its client sends something, unless a backend may speak first.
    fn await_first_bytes(self: Rc<Self>, stream: Stream, new: NewConnection) -> Stage {
        let deadline = match (&new.origin, &new.protocol) {
            (Origin::LoadBalancer, _) => self.deadlines.proxy,
            (_, ListenerProtocol::Http) => self.deadlines.sniff,
            (_, ListenerProtocol::Tls(_)) => self.deadlines.handshake,
            (_, ListenerProtocol::Tcp) => return Stage::active(|| self.open(stream, new)),
        };
        let alarm = self.ticker.alarm();
        alarm.set(deadline);
        let shutdown = self.shutdown.clone();
        Stage::parked(stream, alarm, &shutdown, move |stream, wakeup| {
            match wakeup {
                Wakeup::Ready => return Some(Stage::active(|| self.open(stream, new))),
                Wakeup::Timeout => self.reject_late(new.silence()),
                Wakeup::Failure(error) => {
                    tracing::debug!(%error, "client connection ended before its first byte");
                }
            }
            None
        })
    }

    /// Reads the PROXY header, if there is one, and selects the next stage by the listener's protocol.
    async fn open(self: Rc<Self>, mut stream: Stream, new: NewConnection) -> Option<Stage> {
        let NewConnection { mut addresses, port, listener, close_mode, origin, protocol, accepted_at } = new;
        let monitor = ConnectionMonitor::new(&self.ticker, self.deadlines, self.shutdown.clone());
        monitor.count_first_deadline_from(accepted_at);
        let mut is_reencrypted = false;
        if let Origin::LoadBalancer = origin {
            match self.read_proxy_header(&mut stream, &monitor).await? {
                Announcement::Client { addresses: Some(announced), has_ended_tls } => {
                    addresses = announced;
                    is_reencrypted = has_ended_tls;
                }
                // The health check of a load balancer is no client of a TCP service.
                Announcement::Client { .. } if matches!(protocol, ListenerProtocol::Tcp) => return None,
                Announcement::Client { .. } => {}
                Announcement::Check { is_head, path, query } => {
                    match self.handler.readiness(&path, query.as_deref()) {
                        Some(is_ready) if matches!(protocol, ListenerProtocol::Http) => {
                            let response = proxy_header::check_response(is_ready, is_head);
                            Box::pin(send_and_close(stream, &response)).await;
                        }
                        _ => self.reject(Some(Rejection::ProxyMissing)),
                    }
                    return None;
                }
            }
        }
        if let ListenerProtocol::Http = protocol {
            let client =
                Client { address: addresses.source.ip(), listener, secured: None, informational: None };
            let session = Session::new(self, client, close_mode, None);
            return Some(Stage::active(|| session.serve_by_first_bytes(stream, monitor)));
        }
        let connection = OpaqueConnection {
            stream,
            close_mode,
            addresses,
            port,
            listener,
            server_name: None,
            hello: Bytes::new(),
            shutdown: self.shutdown.clone(),
        };
        Some(if let ListenerProtocol::Tls(configs) = protocol {
            Stage::active(|| async move {
                self.serve_tls(connection, origin, is_reencrypted, &configs, monitor).await
            })
        } else {
            Stage::active(|| async move {
                self.handler.pass_through(connection).await;
                None
            })
        })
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
            () = self.shutdown.started() => Box::pin(timeout(LAST_REQUEST_GRACE, opening)).await.ok(),
            _ = monitor.expired() => None,
        }
    }

    /// Limits how long writes may wait for the client to read.
    fn with_write_timeout(&self, stream: Stream) -> WriteTimeoutStream {
        WriteTimeoutStream::new(stream, self.limits.client.body_timeout)
    }
}

impl<H: Handler> Session<H> {
    /// Selects the next stage of a connection that has not negotiated HTTP/2.
    async fn serve_by_first_bytes(self, mut stream: Stream, monitor: Rc<ConnectionMonitor>) -> Option<Stage> {
        monitor.sniff();
        let sniffed = self.server.in_time(&monitor, sniff(&mut stream)).await;
        match sniffed {
            Some(Ok((Version::Http2, opening))) if self.client.secured.is_none() => {
                return Some(self.serve_http2(opening, stream, monitor));
            }
            // Over TLS, HTTP/2 must be negotiated in the handshake. Without that, its preface is an
            // invalid request.
            Some(Ok((Version::Http1 | Version::Http2, opening))) => {
                monitor.open();
                return Some(self.serve_http1(opening, stream, monitor));
            }
            Some(Ok((Version::Neither, _))) => {
                self.server.reject(Some(Rejection::NotHttp));
                Box::pin(send_and_close(stream, b"")).await;
            }
            Some(Err(error)) => tracing::debug!(%error, "client connection ended before its first request"),
            None => self.server.reject_late(Rejection::FirstBytesTimeout),
        }
        None
    }

    fn serve_http2(self, opening: Opening, stream: Stream, monitor: Rc<ConnectionMonitor>) -> Stage {
        Stage::active(|| async move {
            Rc::clone(&self.server).serve_http2(opening, stream, monitor, self.client.clone()).await;
            drop(self);
            None
        })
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
