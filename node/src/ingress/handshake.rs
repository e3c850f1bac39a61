//! Accepts the TLS handshakes of clients.

use std::io;
use std::sync::Arc;

use graticule_node_core::shared::Rejection;
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

use super::TlsInfo;
use crate::world::Stream;

/// A connection after its TLS handshake.
pub(super) struct TlsConnection {
    /// The decrypted data.
    pub(super) stream: Stream,
    pub(super) secured: TlsInfo,
    /// Whether HTTP/2 was negotiated.
    pub(super) is_http2: bool,
}

/// Accepts a handshake. The caller must set a deadline.
pub(super) async fn make(stream: Stream, tls: Arc<ServerConfig>) -> io::Result<TlsConnection> {
    let made = TlsAcceptor::from(tls).accept(stream).await;
    let stream = made.inspect_err(|error| tracing::debug!(%error, "TLS handshake with a client failed"))?;
    let (_, connection) = stream.get_ref();
    let server_name = connection.server_name().map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    let is_http2 = connection.alpn_protocol() == Some(b"h2");
    Ok(TlsConnection { secured: TlsInfo { server_name }, is_http2, stream: Box::new(stream) })
}

/// Returns the reason that is counted for a failed handshake; `None` if the client has disconnected.
pub(super) fn rejection(error: &io::Error) -> Option<Rejection> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::General(what) if what == NO_CERTIFICATE => Some(Rejection::UnknownServerName),
        _ => Some(Rejection::TlsHandshake),
    }
}

/// The library's error message if there is no certificate for a name.
const NO_CERTIFICATE: &str = "no server certificate chain resolved";
