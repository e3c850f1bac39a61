//! Downloads the text of a feed.

use std::io;
use std::path::Path;
use std::time::Duration;

use graticule_node_base::encoding::utf8_if_text;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::policy::Feed;
use graticule_node_runtime::world::{Disk, World};
use graticule_node_tls::http_client::{HttpClient, HttpError, HttpResponse, Server, tls_config};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::timeout;

/// A complete response with status 200.
pub(super) struct Download {
    /// Joining them would take too long on the control runtime.
    pub(super) chunks: Vec<Vec<u8>>,
    pub(super) entity_tag: Option<HeaderValue>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("the response has status {0}")]
    Status(StatusCode),
    #[error("the list is refused: it has more than {} MiB", Feed::BYTES_MAX >> 20)]
    TooLong,
    #[error("the server has sent nothing for {} s, or not everything in {} min", IDLE_TIMEOUT.as_secs(), TIMEOUT.as_secs() / 60)]
    TimedOut,
}

/// Returns `None` if the text still has this `entity_tag`.
pub(super) async fn get(
    world: &World,
    http_client: &HttpClient,
    url: &IssuerUrl,
    authorities: &[Vec<u8>],
    entity_tag: Option<&HeaderValue>,
) -> Result<Option<Download>, FetchError> {
    let tls = tls_config(world, authorities)?;
    let mut headers = HeaderMap::new();
    headers.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.extend(entity_tag.map(|entity_tag| (header::IF_NONE_MATCH, entity_tag.clone())));
    let server = Server { url, tls: Some(&tls), networks: None };
    let response = http_client.follow_redirects(server, &headers, IDLE_TIMEOUT).await?;
    match response.status() {
        StatusCode::OK => {
            timeout(TIMEOUT, download(response)).await.map_err(|_| FetchError::TimedOut)?.map(Some)
        }
        StatusCode::NOT_MODIFIED if entity_tag.is_some() => Ok(None),
        status => Err(FetchError::Status(status)),
    }
}

/// Returns the certificates in a PEM file.
pub(super) fn read_authorities(disk: &dyn Disk, path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let text = utf8_if_text(&disk.read(path, AUTHORITIES_BYTES_MAX)?);
    let all: Vec<_> = CertificateDer::pem_slice_iter(&text).flatten().map(|der| der.to_vec()).collect();
    if all.is_empty() { Err(io::Error::other("it has no certificate")) } else { Ok(all) }
}

async fn download(mut response: HttpResponse) -> Result<Download, FetchError> {
    let declared =
        response.headers().get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    if declared.is_some_and(|length: u64| length > Feed::BYTES_MAX as u64) {
        return Err(FetchError::TooLong);
    }
    let mut chunks: Vec<Vec<u8>> = Vec::new();
    let mut length = 0;
    while let Some(data) =
        timeout(IDLE_TIMEOUT, response.chunk()).await.map_err(|_| FetchError::TimedOut)??
    {
        length += data.len();
        if length > Feed::BYTES_MAX {
            return Err(FetchError::TooLong);
        }
        match chunks.last_mut() {
            Some(last) if last.len() < CHUNK_BYTES_MIN => last.extend_from_slice(&data),
            _ => {
                chunks.push(data.to_vec());
                tokio::task::yield_now().await;
            }
        }
    }
    Ok(Download { chunks, entity_tag: response.headers().get(header::ETAG).cloned() })
}

const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_mins(10);
const CHUNK_BYTES_MIN: usize = 64 << 10;
const AUTHORITIES_BYTES_MAX: usize = 1 << 20;
