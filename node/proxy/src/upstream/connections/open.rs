//! Opens a connection to a backend.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_policy::policy::Protocol;
use graticule_node_routing::pool::Fault;
use graticule_node_runtime::world::Stream;

use super::backends::Backend;
use super::connection::Connection;
use super::descriptors::DescriptorPermit;
use super::handle::PoolHandle;
use super::http1::Http1;
use super::http2::RequestContent;
use super::{Connections, TargetPool};
use crate::time_limit::within;
use crate::upstream::transport::{self, ConnectError};

impl Connections {
    /// Opens a connection, within the pool's limits.
    pub(super) async fn open(
        &self,
        handle: &Rc<PoolHandle>,
        target: &TargetPool<'_>,
        backend: &Backend,
        load: RequestContent,
    ) -> Result<Connection, Reason> {
        // Lets the runtime poll its sockets first, so that no connection is opened for a client that has
        // already disconnected.
        tokio::task::yield_now().await;
        let limit = target.pool.connect_timeout;
        let _waiting = handle.connecting(target.tenant, limit).await.ok_or(Reason::Overloaded)?;
        let endpoint = &backend.endpoint;
        let connect = async {
            let descriptor = self.take_descriptor().await.ok_or(ConnectError::NoDescriptor)?;
            let stream = transport::connect(&*self.world.net, &self.trust, endpoint, limit, &backend.alert);
            Ok((stream.await?, descriptor))
        };
        let opened = match endpoint.protocol {
            Protocol::Http1 => open_http1(connect, backend.idle_timeout).await.map_err(Some),
            Protocol::Http2 => {
                // The timeout includes the wait for another request that is opening a connection.
                let opening =
                    backend.multiplexed.open(load, &self.window_budget, backend.idle_timeout, connect);
                let opened = within(limit, opening).await;
                opened.unwrap_or(Err(Some(ConnectError::TimedOut))).map(Connection::Http2)
            }
        };
        opened.map_err(|error| record_failure(backend, error))
    }

    /// Takes the descriptor for a new connection, from an idle one if none is free.
    pub(super) async fn take_descriptor(&self) -> Option<DescriptorPermit> {
        if let Some(descriptor) = self.backends.descriptors.try_take() {
            return Some(descriptor);
        }
        self.backends.close_idle();
        let descriptor = self.backends.descriptors.try_take()?;
        // The socket of an HTTP/2 connection closes when the runtime drops its task.
        tokio::task::yield_now().await;
        Some(descriptor)
    }
}

async fn open_http1(
    connect: impl Future<Output = Result<(Stream, DescriptorPermit), ConnectError>>,
    idle_timeout: Duration,
) -> Result<Connection, ConnectError> {
    let (stream, descriptor) = connect.await?;
    // A server that sends data first does not use HTTP. Yielding lets the runtime receive this data.
    tokio::task::yield_now().await;
    let mut connection = Http1::new(stream, descriptor, idle_timeout);
    if !connection.is_ready() {
        return Err(ConnectError::Unreachable(io::ErrorKind::ConnectionAborted.into()));
    }
    Ok(Connection::Http1(Box::new(connection)))
}

/// Records why there is no connection. Without an error, the backend has too many.
pub(super) fn record_failure(backend: &Backend, error: Option<ConnectError>) -> Reason {
    let address = backend.endpoint.address;
    if let Some(error @ ConnectError::NoDescriptor) = &error {
        // This is no fault of the backend, and must not eject it.
        tracing::debug!(%address, %error, "cannot open another backend connection");
        return Reason::Overloaded;
    }
    backend.set_unreachable(error.as_ref().map_or(Fault::Unreachable, ConnectError::fault));
    match error {
        Some(ConnectError::Untrusted(_)) if let Some(alert) = backend.alert.get() => {
            tracing::warn!(%address, error = %alert, "backend refused the TLS handshake");
        }
        Some(error @ ConnectError::Untrusted(_)) => {
            tracing::warn!(%address, %error, "backend presented an unexpected certificate or protocol");
        }
        Some(error) => tracing::debug!(%address, %error, "failed to connect to backend"),
        None => tracing::debug!(%address, "connection limit of backend reached"),
    }
    Reason::BackendUnreachable
}
