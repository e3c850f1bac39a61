//! Fetches an issuer's discovery document and key set.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::gate::issuer::{DiscoveryError, discovery_url, key_set_url};
use graticule_node_policy::policy::{KeyLocation, KeySet, KeySetError, KeySource};
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{HttpClient, HttpError, Limits, Server, tls_config};
use http::{Request, StatusCode, header};

/// Why the keys of an issuer cannot be had. The URLs have no query.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("its URL is invalid")]
    InvalidUrl,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("{0}: {1}; the server needs a certificate for its name from a public authority or `issuer_ca`")]
    Untrusted(String, #[source] HttpError),
    #[error("{0}: {1}")]
    Http(String, #[source] HttpError),
    #[error("{0}: the response has status {1}")]
    Status(String, StatusCode),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error(transparent)]
    KeySet(#[from] KeySetError),
}

/// Returns the keys of a source. Redirects are not followed.
pub(super) async fn keys(
    world: &World,
    http_client: &HttpClient,
    source: &KeySource,
) -> Result<KeySet, FetchError> {
    let tls = tls_config(world, &source.authorities)?;
    let get = async |url: IssuerUrl| {
        let server = Server { url: &url, tls: Some(&tls), networks: source.networks.as_ref() };
        let head = Request::get(url.target.as_str())
            .header(header::ACCEPT, "application/json, application/jwk-set+json");
        match http_client.fetch(server, head, Bytes::new(), LIMITS).await {
            Ok(response) if response.status() == StatusCode::OK => Ok(response.into_body()),
            Ok(response) => Err(FetchError::Status(url.to_string(), response.status())),
            Err(error @ HttpError::Certificate(_)) => Err(FetchError::Untrusted(url.to_string(), error)),
            Err(error) => Err(FetchError::Http(url.to_string(), error)),
        }
    };
    let url = match &source.location {
        KeyLocation::KeySet(url) => IssuerUrl::parse(url).ok_or(FetchError::InvalidUrl)?,
        KeyLocation::Discovery(issuer) => {
            key_set_url(issuer, &get(discovery_url(issuer).ok_or(FetchError::InvalidUrl)?).await?)?
        }
    };
    Ok(KeySet::parse(&get(url).await?)?)
}

const LIMITS: Limits = Limits { time_max: Duration::from_secs(10), body_bytes_max: KeySet::BYTES_MAX };
