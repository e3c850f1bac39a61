//! Downloads the text of a feed.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::policy::Feed;
use graticule_node_runtime::world::Disk;
use graticule_node_tls::http_client::{self, HttpError, HttpResponse, tls_config};
use http::{HeaderValue, Request, StatusCode, header};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::timeout;

use crate::issuers::Dialer;

/// A complete response with status 200.
pub(super) struct Download {
    /// Joining them would take too long on the control runtime.
    pub(super) chunks: Vec<Vec<u8>>,
    pub(super) entity_tag: Option<HeaderValue>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error(transparent)]
    Connect(BodyError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("the response has status {0}")]
    Status(StatusCode),
    #[error("a redirect leads to no `https` URL, or there are more than {}", REDIRECTS_MAX)]
    Redirect,
    #[error("the list is refused: it has more than {} MiB", Feed::BYTES_MAX >> 20)]
    TooLong,
    #[error("the server has sent nothing for {} s, or not everything in {} min", IDLE_TIMEOUT.as_secs(), TIMEOUT.as_secs() / 60)]
    TimedOut,
}

/// Returns `None` if the text still has this `entity_tag`.
pub(super) async fn get(
    dialer: &Dialer,
    url: &IssuerUrl,
    authorities: &[Vec<u8>],
    entity_tag: Option<&HeaderValue>,
) -> Result<Option<Download>, FetchError> {
    let tls = tls_config(dialer.world(), authorities)?;
    let mut url = url.clone();
    for _ in 0..=REDIRECTS_MAX {
        let response = within(IDLE_TIMEOUT, request(dialer, &url, &tls, entity_tag)).await?;
        match response.status() {
            StatusCode::OK => return within(TIMEOUT, download(response)).await.map(Some),
            StatusCode::NOT_MODIFIED if entity_tag.is_some() => return Ok(None),
            status if status.is_redirection() => {
                let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
                url = location.and_then(|location| redirected(&url, location)).ok_or(FetchError::Redirect)?;
            }
            status => return Err(FetchError::Status(status)),
        }
    }
    Err(FetchError::Redirect)
}

/// Returns the certificates in a PEM file.
pub(super) fn read_authorities(disk: &dyn Disk, path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let text = disk.read(path, AUTHORITIES_BYTES_MAX)?;
    let all: Vec<_> = CertificateDer::pem_slice_iter(&text).flatten().map(|der| der.to_vec()).collect();
    if all.is_empty() { Err(io::Error::other("it has no certificate")) } else { Ok(all) }
}

async fn request(
    dialer: &Dialer,
    url: &IssuerUrl,
    tls: &Arc<ClientConfig>,
    entity_tag: Option<&HeaderValue>,
) -> Result<HttpResponse, FetchError> {
    let mut stream = dialer.connect(url, None).await.map_err(FetchError::Connect)?;
    if !url.is_cleartext {
        stream = http_client::secure(stream, Arc::clone(tls), url.server_name()).await?;
    }
    let mut head = Request::get(url.target.as_str())
        .header(header::HOST, url.authority.as_str())
        .header(header::ACCEPT, "*/*")
        .header(header::ACCEPT_ENCODING, "identity")
        .header(gateway_mark::NAME, gateway_mark::VALUE)
        .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
    if let Some(entity_tag) = entity_tag {
        head = head.header(header::IF_NONE_MATCH, entity_tag);
    }
    Ok(http_client::send(stream, head, Bytes::new()).await?)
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

/// Returns the target of a redirect, unless it gives up TLS.
fn redirected(url: &IssuerUrl, location: &str) -> Option<IssuerUrl> {
    let scheme = if url.is_cleartext { "http" } else { "https" };
    let location = location.split('#').next()?;
    let absolute = if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{}{location}", url.authority)
    } else if location.contains("://") {
        location.to_owned()
    } else {
        format!("{scheme}://{}{}/{location}", url.authority, url.target.path().rsplit_once('/')?.0)
    };
    IssuerUrl::parse(&absolute).filter(|next| url.is_cleartext || !next.is_cleartext)
}

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, FetchError>>,
) -> Result<T, FetchError> {
    timeout(limit, work).await.unwrap_or(Err(FetchError::TimedOut))
}

const REDIRECTS_MAX: usize = 5;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_mins(10);
const CHUNK_BYTES_MIN: usize = 64 << 10;
const AUTHORITIES_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_is_resolved_and_keeps_tls() {
        let url = IssuerUrl::parse("https://a.example/lists/drop?key=1").unwrap();
        for (location, expected) in [
            ("https://b.example/x#top", Some("https://b.example/x")),
            ("//b.example/x", Some("https://b.example/x")),
            ("/x", Some("https://a.example/x")),
            ("x", Some("https://a.example/lists/x")),
            ("http://b.example/x", None),
            ("http://127.0.0.1/x", None),
        ] {
            assert_eq!(
                redirected(&url, location).map(|url| url.to_string()).as_deref(),
                expected,
                "{location}"
            );
        }
    }
}
