//! Accepts the TLS handshakes of clients.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_atomics::Rejection;
use graticule_node_policy::policy::AuthorityNames;
use graticule_node_runtime::world::Stream;
use graticule_node_tls::certificates::{ACME_TLS_ALPN, ServerConfigs};
use graticule_node_tls::server_name::{Progress, ServerNameReader};
use rustls::server::{Accepted, AcceptedAlert, Acceptor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::StartHandshake;

use super::{ClientCertificate, TlsInfo};

/// A connection after its TLS handshake.
pub(super) struct TlsConnection {
    /// The decrypted data.
    pub(super) stream: Stream,
    pub(super) secured: TlsInfo,
    /// Whether HTTP/2 was negotiated.
    pub(super) is_http2: bool,
}

/// The first message of a client.
pub(super) struct ClientHello {
    /// An error if only a backend could complete the handshake, such as one of TLS 1.0.
    accepted: Result<Accepted, Refusal>,
    /// In lower case and without a trailing dot.
    pub(super) server_name: Option<String>,
    /// Everything that was read from the client.
    bytes: Bytes,
}

/// Why the TLS library rejects a `ClientHello`.
struct Refusal {
    error: io::Error,
    alert: AcceptedAlert,
}

impl Refusal {
    /// Tells the client.
    async fn send(mut self, stream: &mut Stream) -> io::Error {
        let mut record = Vec::new();
        if self.alert.write_all(&mut record).is_ok() {
            // The client may have disconnected.
            let _ = stream.write_all(&record).await;
        }
        self.error
    }
}

impl ClientHello {
    /// Returns the name that a CA wants to validate with TLS-ALPN-01, if the client is one.
    pub(super) fn challenged_name(&self) -> Option<&str> {
        let is_challenge = self.accepted.as_ref().ok()?.client_hello().alpn()?.eq([ACME_TLS_ALPN]);
        self.server_name.as_deref().filter(|_| is_challenge)
    }

    /// Completes the handshake of a challenge, and closes the connection. The caller must set a deadline.
    pub(super) async fn answer_challenge(
        self,
        stream: Stream,
        config: Arc<rustls::ServerConfig>,
    ) -> io::Result<()> {
        start(self.accepted, stream).await?.into_stream(config).await?.shutdown().await
    }

    /// Frees the state of a handshake that is completed elsewhere.
    pub(super) fn into_name_and_bytes(self) -> (Option<String>, Bytes) {
        (self.server_name, self.bytes)
    }
}

/// Reads a `ClientHello`, and neither selects a certificate nor resumes a session. The caller must set a deadline.
///
/// The TLS library reads it first, so a connection that a node decrypts is always routed by the name that the library sees.
pub(super) async fn read_hello(stream: &mut Stream) -> io::Result<ClientHello> {
    let mut acceptor = Acceptor::default();
    let mut bytes = BytesMut::new();
    let refusal = loop {
        let from = bytes.len();
        read_more(stream, &mut bytes).await?;
        let mut unread = &bytes[from..];
        while !unread.is_empty() && acceptor.read_tls(&mut unread)? > 0 {}
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let server_name = accepted.client_hello().server_name().map(normalized);
                return Ok(ClientHello { accepted: Ok(accepted), server_name, bytes: bytes.freeze() });
            }
            Err((error, alert)) => break Refusal { error: io::Error::other(error), alert },
        }
    };
    let mut reader = ServerNameReader::default();
    loop {
        match reader.read(&bytes) {
            Progress::Incomplete => read_more(stream, &mut bytes).await?,
            Progress::Named(name) => {
                let server_name = Some(normalized(&name));
                return Ok(ClientHello { accepted: Err(refusal), server_name, bytes: bytes.freeze() });
            }
            Progress::Nameless => return Err(refusal.send(stream).await),
        }
    }
}

/// Appends at least one byte.
async fn read_more(stream: &mut Stream, bytes: &mut BytesMut) -> io::Result<()> {
    let room = READ_BYTES_MAX.min(HELLO_BYTES_MAX.saturating_sub(bytes.len()));
    if room == 0 {
        return Err(io::Error::other(rustls::Error::from(rustls::InvalidMessage::HandshakePayloadTooLarge)));
    }
    bytes.reserve(READ_BYTES_MAX);
    if stream.read_buf(&mut bytes.limit(room)).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

pub(super) fn normalized(server_name: &str) -> String {
    server_name.trim_end_matches('.').to_ascii_lowercase()
}

/// Completes a handshake. The caller must set a deadline.
///
/// Only clients of the server names for which there are `authorities` are asked for a certificate, because
/// browsers would show a dialog.
pub(super) async fn make(
    hello: ClientHello,
    stream: Stream,
    tls: &ServerConfigs,
    authorities: Option<AuthorityNames>,
    prefers_http1: bool,
) -> io::Result<TlsConnection> {
    let ClientHello { accepted, server_name, .. } = hello;
    let mut config = match authorities {
        Some(authorities) => tls.naming(&authorities).map_err(io::Error::other)?,
        None => Arc::clone(&tls.anonymous),
    };
    if prefers_http1 {
        Arc::make_mut(&mut config).alpn_protocols.sort_by_key(|protocol| protocol.as_slice() == b"h2");
    }
    let stream = start(accepted, stream).await?.into_stream(config).await?;
    let (_, connection) = stream.get_ref();
    let certificate = connection.peer_certificates().map(|chain| Box::new(ClientCertificate::new(chain)));
    let is_http2 = connection.alpn_protocol() == Some(b"h2");
    let secured = TlsInfo {
        server_name,
        certificate,
        is_forwarded: false,
        is_reencrypted: false,
        prefers_http1,
        is_misplaced: Cell::new(false),
    };
    Ok(TlsConnection { secured, is_http2, stream: Box::new(stream) })
}

async fn start(
    accepted: Result<Accepted, Refusal>,
    mut stream: Stream,
) -> io::Result<StartHandshake<Stream>> {
    match accepted {
        Ok(accepted) => Ok(StartHandshake::from_parts(accepted, stream)),
        Err(refusal) => Err(refusal.send(&mut stream).await),
    }
}

/// Returns the reason that is counted for a failed handshake; `None` if the client has disconnected.
pub(super) fn rejection(error: &io::Error) -> Option<Rejection> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::General(what) if what == NO_CERTIFICATE => Some(Rejection::UnknownServerName),
        _ => Some(Rejection::TlsHandshake),
    }
}

const HELLO_BYTES_MAX: usize = 64 * 1024;
/// The library has room for this much beyond one record.
const READ_BYTES_MAX: usize = 2 * 1024;
/// The library's error message if there is no certificate for a name.
pub(super) const NO_CERTIFICATE: &str = "no server certificate chain resolved";
