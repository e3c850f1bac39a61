//! Fetches an issuer's discovery document and key set.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::gate::issuer::{discovery_url, key_set_url};
use graticule_node_policy::policy::{KeyLocation, KeySet, KeySource};
use graticule_node_tls::http_client::{self, HttpError, tls_config};
use http::{Request, StatusCode, header};
use rustls::ClientConfig;
use tokio::time::timeout;

use super::dial::Dialer;

/// Returns the keys of a source, or why they cannot be had.
pub(super) async fn keys(dialer: &Dialer, source: &KeySource) -> Result<KeySet, String> {
    let tls = tls_config(dialer.world(), &source.authorities).map_err(|error| error.to_string())?;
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

/// Sends the requests for one source.
struct Client<'a> {
    dialer: &'a Dialer,
    source: &'a KeySource,
    tls: Arc<ClientConfig>,
}

/// Why a document of an issuer cannot be had.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Connect(BodyError),
    #[error("{0}; the server needs a certificate for its name from a public authority or `issuer_ca`")]
    Untrusted(HttpError),
    #[error(transparent)]
    Http(HttpError),
    #[error("the response has status {0}")]
    Status(StatusCode),
    #[error("no response in time")]
    TimedOut,
}

impl From<HttpError> for FetchError {
    fn from(error: HttpError) -> Self {
        if matches!(error, HttpError::Certificate(_)) { Self::Untrusted(error) } else { Self::Http(error) }
    }
}

impl Client<'_> {
    /// Returns the body of a response with status 200. Redirects are not followed.
    async fn get(&self, url: &IssuerUrl) -> Result<Bytes, String> {
        let result = timeout(REQUEST_TIMEOUT, self.exchange(url)).await.unwrap_or(Err(FetchError::TimedOut));
        result.map_err(|error| format!("{url}: {error}"))
    }

    async fn exchange(&self, url: &IssuerUrl) -> Result<Bytes, FetchError> {
        let mut stream =
            self.dialer.connect(url, self.source.networks.as_ref()).await.map_err(FetchError::Connect)?;
        if !url.is_cleartext {
            stream = http_client::secure(stream, Arc::clone(&self.tls), url.server_name()).await?;
        }
        let head = Request::get(url.target.as_str())
            .header(header::HOST, url.authority.as_str())
            .header(header::ACCEPT, "application/json, application/jwk-set+json")
            .header(gateway_mark::NAME, gateway_mark::VALUE)
            .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
        let response = http_client::send(stream, head, Bytes::new()).await?;
        if response.status() != StatusCode::OK {
            return Err(FetchError::Status(response.status()));
        }
        Ok(response.collect(KeySet::BYTES_MAX).await?.into_body().to_bytes())
    }
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
