//! Connects to backends: TCP, and TLS with a verified name if the pool configures it.

use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};

use graticule_node_policy::policy::{BackendTls, Protocol};
use graticule_node_routing::pool::Fault;
use graticule_node_runtime::world::{Net, Stream};
use graticule_node_tls::received_alert::ReceivedAlert;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::Trust;
use crate::time_limit::within;

/// The destination of a connection. Connections are shared only between pools with the same endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) protocol: Protocol,
    pub(super) tls: Option<BackendTls>,
    /// `HOST:PORT` of a provider with TLS, which a forward proxy is asked for in place of `address`.
    pub(super) provider: Option<Box<str>>,
}

/// Why a connection could not be established.
#[derive(Debug)]
pub(super) enum ConnectError {
    /// The address does not accept connections.
    Unreachable(io::Error),
    TimedOut,
    /// The worker has no file descriptor left for backends.
    NoDescriptor,
    /// The server did not prove the name that the pool expects, or uses another protocol.
    Untrusted(io::Error),
}

/// Connects within `limit`, TLS handshake included. `alert` gets the server's TLS alert, also one after the handshake.
pub(super) async fn connect(
    net: &dyn Net,
    trust: &Trust,
    endpoint: &Endpoint,
    limit: Duration,
    alert: &ReceivedAlert,
) -> Result<Stream, ConnectError> {
    let result = within(limit, establish(net, trust, endpoint, alert)).await;
    result.unwrap_or(Err(ConnectError::TimedOut)).inspect_err(|error| match error {
        ConnectError::Untrusted(error) => alert.record(error),
        _ => alert.clear(),
    })
}

async fn establish(
    net: &dyn Net,
    trust: &Trust,
    endpoint: &Endpoint,
    alert: &ReceivedAlert,
) -> Result<Stream, ConnectError> {
    let stream = if let Some(server) = &endpoint.provider
        && let Some(proxy) = trust.proxy_for(server)
    {
        Box::pin(proxy.connect(server)).await.map_err(|error| {
            tracing::warn!(%server, %error, "cannot reach a provider through the forward proxy");
            ConnectError::Unreachable(io::Error::other(error))
        })?
    } else {
        net.connect(endpoint.address).await.map_err(ConnectError::Unreachable)?
    };
    match &endpoint.tls {
        None => Ok(stream),
        Some(tls) => Box::pin(secure(stream, trust, tls, endpoint.protocol, alert)).await,
    }
}

async fn secure(
    stream: Stream,
    trust: &Trust,
    tls: &BackendTls,
    protocol: Protocol,
    alert: &ReceivedAlert,
) -> Result<Stream, ConnectError> {
    let untrusted = |error: &str| ConnectError::Untrusted(io::Error::other(error.to_owned()));
    let config = trust.config(tls, protocol);
    let config =
        config.ok_or_else(|| untrusted("the CA file or client certificate of the pool is unusable"))?;
    let name = ServerName::try_from(tls.name.to_string()).map_err(|error| untrusted(&error.to_string()))?;
    let connector = TlsConnector::from(config);
    let stream = connector.connect(name, stream).await.map_err(ConnectError::Untrusted)?;
    let agreed = stream.get_ref().1.alpn_protocol();
    if protocol == Protocol::Http2 && agreed != Some(b"h2") {
        return Err(untrusted("the backend does not support HTTP/2"));
    }
    Ok(alert.watch(stream))
}

impl ConnectError {
    /// Returns the category of the error.
    pub(super) fn fault(&self) -> Fault {
        match self {
            Self::Unreachable(error) if error.kind() == io::ErrorKind::ConnectionRefused => Fault::Refused,
            Self::Unreachable(_) | Self::NoDescriptor => Fault::Unreachable,
            Self::TimedOut => Fault::ConnectTimedOut,
            Self::Untrusted(_) => Fault::Untrusted,
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(error) | Self::Untrusted(error) => error.fmt(f),
            Self::TimedOut => f.write_str("no connection in time"),
            Self::NoDescriptor => f.write_str("no file descriptor is left for backends"),
        }
    }
}
