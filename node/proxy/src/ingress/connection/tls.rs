//! Serves a connection of the HTTPS listener: passes it on, or decrypts it for as long as the rules permit that here.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_atomics::Rejection;
use graticule_node_runtime::task;
use graticule_node_tls::certificates::ServerConfigs;

use super::persistent::Session;
use crate::ingress::connection_monitor::ConnectionMonitor;
use crate::ingress::handshake::{self, TlsConnection};
use crate::ingress::server::{LAST_REQUEST_GRACE, Server};
use crate::ingress::stage::Stage;
use crate::ingress::stream::Opening;
use crate::ingress::{Client, Handler, OpaqueConnection, Origin, Transport};
use crate::ingress::{KEY_CHECK_INTERVAL, KEY_CHECKS_MAX};
use crate::shutdown_notice::ShutdownSignal;

impl<H: Handler> Server<H> {
    pub(super) async fn serve_tls(
        self: Rc<Self>,
        connection: OpaqueConnection,
        origin: Origin,
        is_reencrypted: bool,
        configs: &ServerConfigs,
        monitor: Rc<ConnectionMonitor>,
    ) -> Option<Stage> {
        let address = connection.addresses.source.ip();
        let listener = connection.listener;
        let close_mode = connection.close_mode.clone();
        let TlsConnection { stream, mut secured, is_http2 } =
            self.secure(connection, &origin, configs, monitor).await?;
        secured.is_reencrypted = is_reencrypted;
        let client = Client { address, listener, secured: Some(Rc::new(secured)), informational: None };
        let closing = if let Origin::Tunnel(closing) = origin { closing } else { ShutdownSignal::default() };
        if self.shutdown.has_started() {
            closing.begin();
        }
        let residency = task::abort_on(
            "client residency",
            Rc::clone(&self).close_when_due(client.clone(), closing.clone()),
        )
        .await;
        let monitor = ConnectionMonitor::new(&self.ticker, self.deadlines, closing);
        let session = Session::new(self, client, close_mode, Some(residency));
        Some(if is_http2 {
            session.serve_http2(Opening::default(), stream, monitor)
        } else {
            Stage::active(|| session.serve_by_first_bytes(stream, monitor))
        })
    }

    /// Performs the handshake. Returns `None` if the connection is rejected, or was passed on and has ended.
    async fn secure(
        &self,
        mut connection: OpaqueConnection,
        origin: &Origin,
        configs: &ServerConfigs,
        monitor: Rc<ConnectionMonitor>,
    ) -> Option<TlsConnection> {
        monitor.await_handshake();
        let hello =
            self.handshake_step(&monitor, Box::pin(handshake::read_hello(&mut connection.stream))).await?;
        let listener = connection.listener;
        if listener.is_none()
            && let Some(config) = hello.challenged_name().and_then(|name| self.handler.challenge(name))
        {
            self.handshake_step(&monitor, Box::pin(hello.answer_challenge(connection.stream, config))).await;
            return None;
        }
        let server_name = hello.server_name.as_deref();
        let client = connection.addresses.source.ip();
        for _ in 0..KEY_CHECKS_MAX {
            if !server_name.is_some_and(|name| self.handler.delays_handshake(listener, name, client)) {
                break;
            }
            tokio::time::sleep(KEY_CHECK_INTERVAL).await;
        }
        if server_name.is_some_and(|name| !self.handler.shakes_hands(listener, name, client)) {
            if !matches!(origin, Origin::Tunnel(_)) {
                (connection.server_name, connection.hello) = hello.into_name_and_bytes();
                drop(monitor);
                Box::pin(self.handler.pass_through(connection)).await;
            }
            return None;
        }
        let authorities = self.handler.client_authorities(listener, server_name);
        let prefers_http1 = server_name.is_some_and(|name| self.handler.prefers_http1(listener, name));
        let making = Box::pin(handshake::make(hello, connection.stream, configs, authorities, prefers_http1));
        let mut connection = self.handshake_step(&monitor, making).await?;
        self.handler.secured(Transport::Tcp);
        connection.secured.is_forwarded = matches!(origin, Origin::Tunnel(_));
        Some(connection)
    }

    async fn handshake_step<T>(
        &self,
        monitor: &ConnectionMonitor,
        step: impl Future<Output = io::Result<T>>,
    ) -> Option<T> {
        match self.in_time(monitor, step).await {
            Some(Ok(done)) => return Some(done),
            Some(Err(error)) => {
                tracing::debug!(%error, "TLS handshake with a client failed");
                self.reject(handshake::rejection(&error));
            }
            None => self.reject_late(Rejection::TlsTimeout),
        }
        None
    }

    /// Begins `closing` when the node shuts down, or may no longer decrypt the connection. In the second case, has its
    /// requests revoked, and completes when they have had their time.
    pub(in crate::ingress) async fn close_when_due(self: Rc<Self>, client: Client, closing: ShutdownSignal) {
        let misplaced = async {
            self.handler.stops_terminating(client.listener, server_name_of(&client), client.address).await;
            if let Some(tls) = &client.secured {
                tls.is_misplaced.set(true);
            }
            closing.begin();
            Box::pin(tokio::time::sleep(MISPLACED_GRACE)).await;
        };
        let shutdown = async {
            self.shutdown.started().await;
            closing.begin();
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            () = misplaced => {}
            () = shutdown => {}
        }
    }

    /// Returns how long a closing connection waits before GOAWAY. One that this node may no longer decrypt does not wait: it
    /// would refuse further requests, which a new connection can serve.
    #[cold]
    pub(in crate::ingress) fn goaway_delay(&self, client: &Client) -> Duration {
        let may_decrypt = self.handler.terminates(client.listener, server_name_of(client), client.address);
        if may_decrypt { LAST_REQUEST_GRACE } else { Duration::ZERO }
    }
}

fn server_name_of(client: &Client) -> &str {
    client.secured.as_ref().and_then(|tls| tls.server_name.as_deref()).unwrap_or_default()
}

/// How long requests in flight have to end after the rules have excluded this node.
const MISPLACED_GRACE: Duration = Duration::from_secs(3);
