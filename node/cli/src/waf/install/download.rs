//! Downloads a file, and follows redirects. Its checksum, not the way that it takes, is what makes it trustworthy.

use std::time::Duration;

use graticule_node_http::url::HttpUrl;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{Destinations, HttpClient, HttpError, ProxyUse, Server};
use http::{HeaderMap, StatusCode};
use tokio::time::timeout;

#[derive(Debug, thiserror::Error)]
pub(super) enum DownloadError {
    #[error("expected a URL with a host, and without a user")]
    Url,
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("the server responds with status {}", .0.as_u16())]
    Status(StatusCode),
}

pub(super) async fn get(url: &str, bytes_max: usize) -> Result<Vec<u8>, DownloadError> {
    let url = url.split('#').next().and_then(HttpUrl::parse).ok_or(DownloadError::Url)?;
    let http_client = HttpClient::new(World::system(), Destinations::Any, ProxyUse::FromEnvironment);
    let downloading = async {
        let server = Server { url: &url, tls: None, networks: None };
        let response = http_client.follow_redirects(server, &HeaderMap::new(), TIME_MAX).await?;
        match response.status() {
            StatusCode::OK => Ok(response.collect(bytes_max).await?.into_body().to_bytes().to_vec()),
            status => Err(DownloadError::Status(status)),
        }
    };
    timeout(TIME_MAX, downloading).await.map_err(HttpError::from)?
}

const TIME_MAX: Duration = Duration::from_mins(2);
