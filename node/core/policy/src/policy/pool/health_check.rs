//! The active health checks of backends.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::time::Duration;

use super::{BackendTls, Protocol};

/// An active health check of a backend.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HealthCheck {
    pub kind: CheckKind,
    /// The expected certificate; `None` to check without TLS.
    pub tls: Option<BackendTls>,
    /// Whether the backend expects a PROXY header.
    pub proxy_protocol: bool,
    /// Interval between two checks.
    pub interval: Duration,
    /// Timeout for the response.
    pub timeout: Duration,
    /// Number of consecutive failures after which a healthy backend counts as failed.
    pub fall: u32,
    /// Number of consecutive successes after which a failed backend counts as healthy.
    pub rise: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckKind {
    /// An HTTP GET request; a 2xx response is a success.
    Http {
        path: String,
        /// The requested host; `None` for the backend's address.
        host: Option<String>,
        protocol: Protocol,
    },
    /// A TCP connection, without a request.
    Tcp,
    /// A gRPC request to `grpc.health.v1.Health/Check`; `SERVING` is a success.
    Grpc {
        /// The service to check; empty for the whole server.
        service: String,
        /// The requested host; `None` for the backend's address.
        host: Option<String>,
    },
}

impl CheckKind {
    /// Returns the host that a check of `address` requests; `None` for a TCP connection.
    pub fn host(&self, address: SocketAddr) -> Option<Cow<'_, str>> {
        match self {
            Self::Tcp => None,
            Self::Http { host, .. } | Self::Grpc { host, .. } => {
                Some(host.as_deref().map_or_else(|| address.to_string().into(), Cow::from))
            }
        }
    }
}

impl HealthCheck {
    /// Creates an HTTP/1.1 check with the defaults of documents.
    pub fn http(path: &str, host: &str) -> Self {
        let kind =
            CheckKind::Http { path: path.to_owned(), host: Some(host.to_owned()), protocol: Protocol::Http1 };
        Self {
            kind,
            tls: None,
            proxy_protocol: false,
            interval: Duration::from_secs(2),
            timeout: Duration::from_secs(1),
            fall: 3,
            rise: 2,
        }
    }
}
