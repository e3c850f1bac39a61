//! Serves a client connection with HTTP/1, and parks it between requests.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_http::http1::MessageError;
use graticule_node_runtime::task::Task;
use graticule_node_runtime::ticker::Tick;
use graticule_node_runtime::world::{CloseMode, Stream};
use http::Version;

use super::{linger, send_and_close, send_and_linger};
use crate::ingress::client_io::ClientIo;
use crate::ingress::connection_monitor::{ConnectionMonitor, Phase};
use crate::ingress::http1::End;
use crate::ingress::informational::InformationalWriter;
use crate::ingress::lingering_close::{LINGER_TIMEOUT, UPLOAD_LINGER_TIMEOUT};
use crate::ingress::server::Server;
use crate::ingress::stage::{Stage, Wakeup};
use crate::ingress::stream::{ClientStream, Opening};
use crate::ingress::{Client, Handler};
use crate::shutdown_notice::ShutdownSignal;

/// What a connection keeps from one stage to the next, besides its stream.
pub(super) struct Session<H> {
    pub(super) server: Rc<Server<H>>,
    pub(super) client: Client,
    close_mode: Arc<dyn CloseMode>,
    cordoned_since: Option<Moment>,
    /// Ends a connection that this node may no longer decrypt.
    _residency: Option<Task>,
}

impl<H: Handler> Session<H> {
    pub(super) fn new(
        server: Rc<Server<H>>,
        client: Client,
        close_mode: Arc<dyn CloseMode>,
        residency: Option<Task>,
    ) -> Self {
        Self { server, client, close_mode, cordoned_since: None, _residency: residency }
    }

    /// Returns the stage that serves requests until the connection is parked or closes.
    pub(super) fn serve_http1(
        self,
        opening: Opening,
        stream: Stream,
        monitor: Rc<ConnectionMonitor>,
    ) -> Stage {
        let stream = ClientStream::new(opening, self.server.with_write_timeout(stream), Rc::clone(&monitor));
        let io = ClientIo::new(stream, Arc::clone(&self.close_mode));
        Stage::active(|| self.serve_requests(io, monitor))
    }

    async fn serve_requests(mut self, io: ClientIo, monitor: Rc<ConnectionMonitor>) -> Option<Stage> {
        self.client.informational = Some(InformationalWriter::Http1(monitor.informational().clone()));
        let end = {
            let mut requests =
                pin!(self.server.serve_requests(&io, &monitor, &self.client, &mut self.cordoned_since));
            loop {
                tokio::select! {
                    biased;
                    end = &mut requests => break end,
                    phase = monitor.expired() => {
                        if phase != Phase::Idle || monitor.is_idle_too_long() {
                            break Some(End::Timeout(phase));
                        }
                        if io.can_park() && !monitor.shutdown().has_started() {
                            break None;
                        }
                        monitor.stay_idle();
                    }
                }
            }
        };
        self.client.informational = None;
        Some(match end {
            Some(end) => Stage::active(|| async move {
                self.close(end, io, &monitor).await;
                None
            }),
            None => self.park(io.into_stream()?, &monitor),
        })
    }

    fn park(self, stream: Stream, monitor: &ConnectionMonitor) -> Stage {
        let idle_since = monitor.idle_since();
        let alarm = self.server.ticker.alarm();
        alarm.set_at(idle_since + self.server.deadlines.idle);
        let shutdown = monitor.shutdown().clone();
        Stage::parked(stream, alarm, monitor.shutdown(), move |stream, wakeup| {
            Some(match wakeup {
                Wakeup::Ready => self.resume(stream, idle_since, shutdown),
                Wakeup::Timeout | Wakeup::Failure(_) => Stage::active(|| async move {
                    send_and_close(stream, b"").await;
                    drop(self);
                    None
                }),
            })
        })
    }

    fn resume(self, stream: Stream, idle_since: Tick, shutdown: ShutdownSignal) -> Stage {
        let monitor = ConnectionMonitor::new(&self.server.ticker, self.server.deadlines, shutdown);
        monitor.resume(idle_since);
        self.serve_http1(Opening::default(), stream, monitor)
    }

    /// Ends the connection, or carries the protocol that it was upgraded to.
    async fn close(&self, end: End, io: ClientIo, monitor: &Rc<ConnectionMonitor>) {
        let Server { handler, limits, .. } = &*self.server;
        let idle_max = match end {
            End::Upgrade(takeover) => {
                let _activity = monitor.upgrade();
                let opening = io.take_input();
                return Box::pin(takeover.carry(io, opening, limits.client.upgrade_timeout)).await;
            }
            End::Timeout(Phase::Head) => {
                handler.refused(&self.client, Version::HTTP_11, Reason::RequestTimeout);
                return send_and_close(io, REQUEST_TIMEOUT).await;
            }
            End::Timeout(_) => return send_and_close(io, b"").await,
            End::Unreadable(error) => {
                tracing::debug!(%error, "cannot parse a client's request");
                let (reason, response) = match error {
                    MessageError::TooLarge => (Reason::HeadersTooLarge, HEADERS_TOO_LARGE),
                    MessageError::TargetTooLong => (Reason::TargetTooLong, TARGET_TOO_LONG),
                    _ => (Reason::BadRequest, BAD_REQUEST),
                };
                handler.refused(&self.client, Version::HTTP_11, reason);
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
            // Nothing more can arrive. Only a client of TLS may wait for an answer to its `close_notify`.
            End::HungUp if self.client.secured.is_none() => return,
            End::Close | End::HungUp => LINGER_TIMEOUT,
        };
        linger(io, idle_max).await;
    }
}

const REQUEST_TIMEOUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const BAD_REQUEST: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const TARGET_TOO_LONG: &[u8] = b"HTTP/1.1 414 URI Too Long\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
const HEADERS_TOO_LARGE: &[u8] =
    b"HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
