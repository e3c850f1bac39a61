//! Fetches an issuer's discovery document and key set.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::gate::issuer::{discovery_url, key_set_url};
use graticule_node_policy::policy::{KeyLocation, KeySet, KeySource};
use graticule_node_runtime::task;
use graticule_node_runtime::world::{Stream, World};
use graticule_node_tls::identity::{CertificateVerifier, Roots, WallClock};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::dial::Dialer;

/// Returns the keys of a source, or why they cannot be had.
pub(super) async fn keys(dialer: &Dialer, source: &KeySource) -> Result<KeySet, String> {
    let tls = connector(dialer.world(), &source.authorities).map_err(|error| error.to_string())?;
    let client = Client { dialer, source, tls };
    let invalid = || "its URL is invalid".to_owned();
    let url = match &source.location {
        KeyLocation::KeySet(url) => IssuerUrl::parse(url).ok_or_else(invalid)?,
        KeyLocation::Discovery(issuer) => {
            key_set_url(issuer, &client.get(&discovery_url(issuer).ok_or_else(invalid)?).await?)?
        }
    };
    KeySet::parse(&client.get(&url).await?).map_err(|error| error.to_string())
}

fn connector(world: &World, listed: &[Vec<u8>]) -> Result<TlsConnector, rustls::Error> {
    let roots = if listed.is_empty() { Roots::public() } else { Roots::of_listed(listed) };
    let clock = WallClock(Arc::clone(&world.clock));
    let config = ClientConfig::builder_with_details(Arc::new(aws_lc_rs::default_provider()), Arc::new(clock))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(CertificateVerifier::new(roots)))
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Sends the requests for one source.
struct Client<'a> {
    dialer: &'a Dialer,
    source: &'a KeySource,
    tls: TlsConnector,
}

impl Client<'_> {
    /// Returns the body of a response with status 200. Redirects are not followed.
    async fn get(&self, url: &IssuerUrl) -> Result<Bytes, String> {
        let exchanged =
            timeout(REQUEST_TIMEOUT, async { exchange(self.connect(url).await?, url).await }).await;
        let exchanged = exchanged.unwrap_or_else(|_| Err("no response in time".into()));
        exchanged.map_err(|error| format!("{url}: {error}"))
    }

    async fn connect(&self, url: &IssuerUrl) -> Result<Stream, BodyError> {
        let stream = self.dialer.connect(url, self.source.networks.as_ref()).await?;
        if url.is_cleartext {
            return Ok(stream);
        }
        let secured = self.tls.connect(ServerName::try_from(url.server_name().to_owned())?, stream).await;
        Ok(Box::new(secured.map_err(|error| handshake_problem(&error))?))
    }
}

async fn exchange(stream: Stream, url: &IssuerUrl) -> Result<Bytes, BodyError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = task::spawn("issuer connection", async move {
        // A connection error also fails the request below.
        let _ = connection.await;
    });
    let request = Request::get(url.target.as_str())
        .header(header::HOST, url.authority.as_str())
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .header(gateway_mark::NAME, gateway_mark::VALUE)
        .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
    let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await?;
    if response.status() != StatusCode::OK {
        return Err(format!("the response has status {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), KeySet::BYTES_MAX).collect().await?.to_bytes())
}

/// Describes a failed TLS handshake, with a remedy if the certificate is the cause.
fn handshake_problem(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            format!(
                "{error}; the server needs a certificate for its name from a public authority or `issuer_ca`"
            )
        }
        _ => error.to_string(),
    }
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
