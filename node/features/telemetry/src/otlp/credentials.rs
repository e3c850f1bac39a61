//! Reads the files with the headers, the trusted certificates and the client certificate for a collector.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_base::encoding::{decode, utf8_if_text};
use graticule_node_base::redaction::loggable;
use graticule_node_config::config::{OtlpProtocol, OtlpTarget, parse_header_lines};
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client;
use graticule_node_tls::identity::parse_listed;
use http::{HeaderMap, header};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

/// How the node and a collector authenticate each other.
pub(super) struct Credentials {
    pub(super) headers: HeaderMap,
    /// `None` for an endpoint without TLS.
    pub(super) tls: Option<Arc<ClientConfig>>,
}

/// A file that cannot be used. The error has nothing of its contents.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {} for the collector: {source}", path.display())]
pub struct CredentialsError {
    /// The setting that names the file.
    pub key: &'static str,
    path: PathBuf,
    source: Cause,
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl Credentials {
    pub(super) fn read(world: &World, target: &OtlpTarget) -> Result<Self, CredentialsError> {
        let mut headers = target.headers.clone();
        if let Some(path) = &target.headers_file {
            headers.extend(read(world, "otlp.headers_file", path, |contents| {
                parse_header_lines(&decode(contents).map_err(|error| error.to_string())?)
                    .map_err(|error| format!("{error}; write `Name: value` on each line"))
            })?);
        }
        let tls = if target.url.is_cleartext { None } else { Some(Arc::new(tls(world, target)?)) };
        Ok(Self { headers, tls })
    }

    /// Returns a text of the collector without the values of the headers.
    pub(super) fn redact(&self, text: &str) -> String {
        let mut secrets = Vec::new();
        for (name, value) in &self.headers {
            let value = String::from_utf8_lossy(value.as_bytes());
            match value.split_once(' ') {
                // A scheme such as `Api-Token` is no secret, and is often a part of the explanation.
                Some((scheme, secret)) if name == header::AUTHORIZATION => {
                    secrets.push(secret.to_owned());
                    if scheme.eq_ignore_ascii_case("basic")
                        && let Ok(pair) = STANDARD.decode(secret)
                    {
                        secrets.extend(String::from_utf8_lossy(&pair).splitn(2, ':').map(str::to_owned));
                    }
                }
                _ => secrets.push(value.into_owned()),
            }
        }
        loggable(text, &secrets)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

fn tls(world: &World, target: &OtlpTarget) -> Result<ClientConfig, CredentialsError> {
    let listed = target.ca.as_ref().map(|path| read(world, "otlp.ca", path, parse_listed)).transpose()?;
    let config = http_client::tls_config(world, &listed.unwrap_or_default()).map_err(|error| {
        let path = target.ca.clone().unwrap_or_default();
        CredentialsError { key: "otlp.ca", path, source: error.into() }
    })?;
    let mut config = Arc::unwrap_or_clone(config);
    let protocol = if target.protocol == OtlpProtocol::Grpc { "h2" } else { "http/1.1" };
    config.alpn_protocols = vec![protocol.into()];
    if let Some((certificate, key)) = &target.client_certificate {
        let chain = read(world, "otlp.certificate", certificate, |text| {
            let chain = CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>().ok();
            chain.filter(|chain| !chain.is_empty()).ok_or("expected certificates in PEM")
        })?;
        let pair = read(world, "otlp.key", key, |text| {
            let key = PrivateKeyDer::from_pem_slice(text).map_err(|_| "expected a private key in PEM")?;
            CertifiedKey::from_der(chain, key, config.crypto_provider())
                .map_err(|error| format!("expected the key of {}: {error}", certificate.display()))
        })?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(pair));
    }
    Ok(config)
}

fn read<T, E: Into<Cause>>(
    world: &World,
    key: &'static str,
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, E>,
) -> Result<T, CredentialsError> {
    let contents = world.disk.read(path, FILE_BYTES_MAX).map_err(Cause::from);
    let parsed = contents.and_then(|contents| parse(&utf8_if_text(&contents)).map_err(Into::into));
    parsed.map_err(|source| CredentialsError { key, path: path.to_owned(), source })
}

const FILE_BYTES_MAX: usize = 1 << 20;
