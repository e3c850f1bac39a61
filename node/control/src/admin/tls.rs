//! TLS for connections to the admin API.

use std::io;
use std::sync::Arc;

use graticule_node_runtime::world::Stream;
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

/// Accepts a TLS handshake if `tls` is set.
pub(super) async fn secure(stream: Stream, tls: Option<Arc<ServerConfig>>) -> io::Result<Stream> {
    match tls {
        None => Ok(stream),
        Some(tls) => Ok(Box::new(TlsAcceptor::from(tls).accept(stream).await?)),
    }
}
