//! TLS connections of the client.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::RequestError;

/// The TLS settings of a client.
#[derive(Debug, Clone)]
pub struct Tls<'a> {
    /// The server name that it requests.
    pub host: &'static str,
    /// The only certificate that it trusts.
    pub believes: &'a Path,
    /// The protocols that it offers.
    pub alpn: &'a [&'static str],
    /// The only TLS version that it supports.
    pub version: &'static SupportedProtocolVersion,
    /// Its certificate and key as PEM, if it has any.
    pub identity: Option<&'a str>,
}

impl<'a> Tls<'a> {
    /// Returns settings for `host` that trust the certificate in `believes`, with TLS 1.3, and HTTP/2 or
    /// HTTP/1.1.
    pub fn to(host: &'static str, believes: &'a Path) -> Self {
        Self { host, believes, alpn: &["h2", "http/1.1"], version: &rustls::version::TLS13, identity: None }
    }

    pub(super) async fn shake_hands(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, RequestError> {
        let host = ServerName::try_from(self.host).expect("a host");
        TlsConnector::from(Arc::new(self.config())).connect(host, stream).await.map_err(RequestError::of)
    }

    /// Returns the library's form of these settings. Connections that share it resume their sessions.
    pub fn config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        let pem = fs::read(self.believes).expect("a certificate");
        roots.add(CertificateDer::from_pem_slice(&pem).expect("a certificate")).expect("a certificate");
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[self.version]);
        let builder = builder.expect("a version of TLS").with_root_certificates(roots);
        let mut config = match self.identity.map(str::as_bytes) {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                let chain = vec![CertificateDer::from_pem_slice(pem).expect("a certificate")];
                let key = PrivateKeyDer::from_pem_slice(pem).expect("a key");
                builder.with_client_auth_cert(chain, key).expect("the key of the certificate")
            }
        };
        config.alpn_protocols = self.alpn.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        config
    }
}
