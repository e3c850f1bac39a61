//! The errors of the HTTP client. None has a path, a query, a header or a proxy's password.

use std::io;
use std::net::SocketAddr;

use graticule_node_base::BodyError;
use graticule_node_policy::destination::DestinationRefusal;
use http_body_util::LengthLimitError;
use rustls::pki_types::InvalidDnsNameError;
use tokio::time::error::Elapsed;

/// Why a request got no complete response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    Resolve(io::Error),
    #[error("its name has no address")]
    NoAddress,
    #[error("this node refuses `{0}`: {1}")]
    Refused(SocketAddr, DestinationRefusal),
    #[error("proxy {0}: {1}")]
    Proxy(String, #[source] Box<ProxyError>),
    #[error(transparent)]
    TlsConfig(#[from] rustls::Error),
    #[error(transparent)]
    Connect(io::Error),
    #[error(transparent)]
    ServerName(#[from] InvalidDnsNameError),
    /// The handshake failed because the server's certificate is not trusted.
    #[error(transparent)]
    Certificate(io::Error),
    #[error(transparent)]
    Handshake(io::Error),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    /// The connection broke, or the server violated HTTP.
    #[error(transparent)]
    Exchange(#[from] hyper::Error),
    #[error(transparent)]
    BodyTooLong(Box<LengthLimitError>),
    #[error(transparent)]
    Body(BodyError),
    #[error("a redirect leads to no `https` URL")]
    Redirect,
    #[error("there are more than {0} redirects")]
    TooManyRedirects(usize),
    #[error("no response in time")]
    TimedOut(#[from] Elapsed),
}

/// Why a forward proxy has opened no tunnel.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error(transparent)]
    Unreachable(#[from] HttpError),
    #[error(transparent)]
    Broken(#[from] io::Error),
    #[error("its response to CONNECT is not HTTP: {0}")]
    Malformed(#[source] BodyError),
    #[error("its response to CONNECT is incomplete or too long")]
    Incomplete,
    #[error("its response to CONNECT has status {0}")]
    Status(u16),
}
