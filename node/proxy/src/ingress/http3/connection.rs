//! Serves a client's QUIC connection from its handshake to its end.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::IpAddr;
use std::rc::Rc;
use std::task::{Context, Poll};

use graticule_node_atomics::{InFlightGuard, Rejection};
use graticule_node_http::http3::Code;
use quinn::crypto::rustls::HandshakeData;
use quinn_proto::{ConnectionError, Event};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::session::{Ending, Session, Shared};
use crate::ingress::connection_monitor::ConnectionMonitor;
use crate::ingress::quic::{Driver, now};
use crate::ingress::{Handler, TlsInfo, Transport, handshake};
use crate::shutdown_notice::ShutdownSignal;

/// The limits that a connection counts for.
pub(super) struct Admission {
    pub(super) slot: OwnedSemaphorePermit,
    /// Delays the end of a drain.
    pub(super) open: Option<InFlightGuard>,
    pub(super) unvalidated: Option<Rc<()>>,
}

pub(super) async fn serve<H: Handler>(shared: Rc<Shared<H>>, mut driver: Driver, admission: Admission) {
    let Admission { slot, open, mut unvalidated } = admission;
    let mut ending = Ending::new(Code::VERSION_FALLBACK, "use TCP");
    if let Some(secured) = secure(&shared, &mut driver).await {
        unvalidated = None;
        ending = serve_requests(&shared, &mut driver, secured).await;
    }
    if let Some(flood) = ending.flood {
        shared.server.handler.flooded(flood);
    }
    driver.quic.close(ending.code, ending.reason);
    let is_drained = poll_fn(|cx| Poll::Ready(driver.poll_drained(cx).is_ready())).await;
    drop(open);
    if !is_drained {
        // A client can prolong this time by delaying its acknowledgements.
        let closing_max = shared.server.limits.client.handshake_timeout;
        let _ = timeout(closing_max, poll_fn(|cx| driver.poll_drained(cx))).await;
    }
    drop((slot, unvalidated));
}

/// Performs the handshake. Returns `None` if the connection is rejected.
async fn secure<H: Handler>(shared: &Shared<H>, driver: &mut Driver) -> Option<TlsInfo> {
    let server = &shared.server;
    let monitor = ConnectionMonitor::new(&server.ticker, server.deadlines, server.shutdown.clone());
    monitor.await_handshake();
    let handshake = poll_fn(|cx| poll_handshake(shared, driver, cx));
    let secured = server.in_time(&monitor, handshake).await;
    if secured.is_none() {
        server.reject_late(Rejection::TlsTimeout);
    }
    secured?
}

/// The server name is checked before anything is sent, so a node that must not decrypt never presents a certificate.
fn poll_handshake<H: Handler>(
    shared: &Shared<H>,
    driver: &mut Driver,
    cx: &mut Context<'_>,
) -> Poll<Option<TlsInfo>> {
    let server = &shared.server;
    let now = now();
    driver.receive(now, cx);
    while let Some(event) = driver.quic.next_event() {
        match event {
            Event::HandshakeDataReady => {
                let name = server_name(driver).unwrap_or_default();
                if !server.handler.serves_http3(&name, driver.address()) {
                    server.handler.rejected(Rejection::NeedsTcp);
                    return Poll::Ready(None);
                }
            }
            Event::Connected => {
                server.handler.secured(Transport::Quic);
                let server_name = server_name(driver);
                return Poll::Ready(Some(TlsInfo {
                    server_name,
                    certificate: None,
                    is_forwarded: false,
                    is_reencrypted: false,
                    prefers_http1: false,
                    is_misplaced: Cell::new(false),
                }));
            }
            Event::ConnectionLost { reason } => {
                report_failed_handshake(shared, driver.address(), &reason);
                return Poll::Ready(None);
            }
            _ => {}
        }
    }
    driver.transmit(now, None, cx);
    Poll::Pending
}

fn server_name(driver: &Driver) -> Option<String> {
    let data = driver.quic.state().crypto_session().handshake_data()?;
    data.downcast_ref::<HandshakeData>()?.server_name.as_deref().map(handshake::normalized)
}

pub(super) fn report_failed_handshake<H: Handler>(
    shared: &Shared<H>,
    client: IpAddr,
    error: &ConnectionError,
) {
    tracing::debug!(%error, "QUIC handshake with a client failed");
    let handler = &shared.server.handler;
    handler.rejected(match error {
        ConnectionError::TransportError(error) if error.reason.ends_with(handshake::NO_CERTIFICATE) => {
            // A node outside a host's receiving regions is not meant to have its key.
            match shared.certificates.take_missing_name() {
                Some(name) if !handler.serves_http3(&name, client) => Rejection::NeedsTcp,
                _ => Rejection::UnknownServerName,
            }
        }
        ConnectionError::TimedOut => Rejection::TlsTimeout,
        // Browsers cancel the handshake if TCP was faster.
        ConnectionError::ApplicationClosed(_) => return,
        ConnectionError::ConnectionClosed(close) if u64::from(close.error_code) < TLS_ALERTS_START => return,
        _ => Rejection::TlsHandshake,
    });
}

async fn serve_requests<H: Handler>(shared: &Shared<H>, driver: &mut Driver, secured: TlsInfo) -> Ending {
    let closing = ShutdownSignal::default();
    let monitor = ConnectionMonitor::new(&shared.server.ticker, shared.server.deadlines, closing.clone());
    let mut session = match Session::start(shared, driver, &monitor, secured) {
        Ok(session) => session,
        Err(ending) => return ending,
    };
    let ended = tokio::select! {
        biased;
        ending = poll_fn(|cx| session.poll(cx)) => Some(ending),
        () = closing.started() => timeout(session.goaway_delay(), poll_fn(|cx| session.poll(cx))).await.ok(),
        _ = monitor.expired() => None,
    };
    if let Some(ending) = ended {
        return ending;
    }
    session.go_away();
    tokio::select! {
        biased;
        ending = poll_fn(|cx| session.poll(cx)) => ending,
        _ = monitor.expired() => Ending::new(Code::NO_ERROR, ""),
    }
}

/// The first of the transport's error codes that stand for TLS alerts (RFC 9001, section 4.8).
const TLS_ALERTS_START: u64 = 0x100;
