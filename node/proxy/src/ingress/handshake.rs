//! Accepts the TLS handshakes of clients.

use std::io;
use std::sync::Arc;

use graticule_node_base::shared::Rejection;
use graticule_node_policy::policy::AuthorityNames;
use graticule_node_runtime::world::Stream;
use graticule_node_tls::certificates::ServerConfigs;
use rustls::server::Acceptor;
use tokio_rustls::LazyConfigAcceptor;

use super::{ClientCertificate, TlsInfo};

/// A connection after its TLS handshake.
pub(super) struct TlsConnection {
    /// The decrypted data.
    pub(super) stream: Stream,
    pub(super) secured: TlsInfo,
    /// Whether HTTP/2 was negotiated.
    pub(super) is_http2: bool,
}

/// Accepts a handshake. The caller must set a deadline.
///
/// Only clients of the server names for which there are `authorities` are asked for a certificate, because
/// browsers would show a dialog.
pub(super) async fn make(
    stream: Stream,
    tls: &ServerConfigs,
    authorities: impl FnOnce(Option<&str>) -> Option<AuthorityNames>,
) -> io::Result<TlsConnection> {
    let host = |name: &str| name.trim_end_matches('.').to_ascii_lowercase();
    let accept = async {
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = match authorities(hello.client_hello().server_name().map(host).as_deref()) {
            Some(authorities) => tls.naming(&authorities).map_err(io::Error::other)?,
            None => Arc::clone(&tls.anonymous),
        };
        hello.into_stream(config).await
    };
    let result = accept.await;
    let stream = result.inspect_err(|error| tracing::debug!(%error, "TLS handshake with a client failed"))?;
    let (_, connection) = stream.get_ref();
    let server_name = connection.server_name().map(host);
    let certificate = connection.peer_certificates().map(|chain| Box::new(ClientCertificate::new(chain)));
    let is_http2 = connection.alpn_protocol() == Some(b"h2");
    Ok(TlsConnection { secured: TlsInfo { server_name, certificate }, is_http2, stream: Box::new(stream) })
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
