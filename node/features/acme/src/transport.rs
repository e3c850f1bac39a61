//! HTTP to a CA, on the node's `World`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_http::url::IssuerUrl;
use graticule_node_runtime::task;
use graticule_node_runtime::world::Clock;
use graticule_node_tls::http_client::{HttpClient, HttpError, Limits, Server, retry_after};
use http::{Method, Request, Response, StatusCode, header};
use instant_acme::{BodyWrapper, BytesResponse, Error};
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::oneshot;

use super::authority::Authority;

/// Sends the requests of one job, one at a time.
#[derive(Clone)]
pub(super) struct Transport {
    http_client: Arc<HttpClient>,
    clock: Arc<dyn Clock>,
    tls: Arc<ClientConfig>,
    directory: String,
    last: Arc<Mutex<LastResponse>>,
}

/// What the errors of the library lose.
#[derive(Clone, Default)]
pub(super) struct LastResponse {
    /// `None` if there was no response.
    pub(super) status: Option<StatusCode>,
    pub(super) retry_after_s: Option<u64>,
    pub(super) body: Bytes,
    pub(super) fault: Option<Fault>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Timeout,
    /// The certificate of the CA's server is not trusted.
    Untrusted,
    /// The URL of the directory has something else.
    NoDirectory,
}

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("the CA names a URL without `https`")]
    Url,
    #[error("{0}; name the roots of a private CA in `ca`")]
    Untrusted(HttpError),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("the response is no ACME directory")]
    NoDirectory,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    new_nonce: String,
    pub(super) renewal_info: Option<String>,
    #[serde(default)]
    pub(super) meta: Value,
}

impl Transport {
    pub(super) fn new(http_client: Arc<HttpClient>, clock: Arc<dyn Clock>, authority: &Authority) -> Self {
        Self {
            http_client,
            clock,
            tls: Arc::clone(&authority.tls),
            directory: authority.directory.clone(),
            last: Arc::default(),
        }
    }

    pub(super) fn last_response(&self) -> LastResponse {
        self.last.lock().clone()
    }

    pub(super) async fn directory(&self) -> Result<Directory, Error> {
        self.get(&self.directory).await
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        Ok(serde_json::from_slice(self.send(Method::GET, url, Bytes::new()).await?.body())?)
    }

    async fn send(&self, method: Method, url: &str, body: Bytes) -> Result<Response<Bytes>, Error> {
        let is_directory =
            method == Method::GET && url.trim_end_matches('/') == self.directory.trim_end_matches('/');
        let failed = |fault| LastResponse { fault, ..LastResponse::default() };
        let (result, last) = match self.exchange(method, url, body).await {
            Err(error @ RequestError::Http(HttpError::TimedOut(_))) => {
                (Err(error), failed(Some(Fault::Timeout)))
            }
            Err(RequestError::Http(error @ HttpError::Certificate(_))) => {
                (Err(RequestError::Untrusted(error)), failed(Some(Fault::Untrusted)))
            }
            Err(error) => (Err(error), failed(None)),
            Ok(mut response) => {
                adapt(&mut response);
                // The library panics if the URL for nonces is invalid.
                let is_valid = |directory: Directory| IssuerUrl::parse(&directory.new_nonce).is_some();
                let is_wrong = is_directory && !serde_json::from_slice(response.body()).is_ok_and(is_valid);
                let last = LastResponse {
                    status: Some(response.status()),
                    retry_after_s: self.take_retry_after(&mut response),
                    body: response.body().clone(),
                    fault: is_wrong.then_some(Fault::NoDirectory),
                };
                (if is_wrong { Err(RequestError::NoDirectory) } else { Ok(response) }, last)
            }
        };
        *self.last.lock() = last;
        result.map_err(|error| Error::Other(error.into()))
    }

    async fn exchange(
        &self,
        method: Method,
        url: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, RequestError> {
        let url =
            IssuerUrl::parse(url).filter(|url| !url.is_cleartext || self.directory.starts_with("http:"));
        let url = url.ok_or(RequestError::Url)?;
        let mut head = Request::builder().method(method).uri(url.target.as_str());
        if !body.is_empty() {
            head = head.header(header::CONTENT_TYPE, "application/jose+json");
        }
        let server = Server { url: &url, tls: Some(&self.tls), networks: None };
        Ok(self.http_client.fetch(server, head, body, LIMITS).await?)
    }

    /// Removes the header, because the library would add it to the machine's clock.
    fn take_retry_after(&self, response: &mut Response<Bytes>) -> Option<u64> {
        let delay = retry_after(response.headers(), self.clock.wall());
        response.headers_mut().remove(header::RETRY_AFTER);
        Some(delay?.as_secs().clamp(1, RETRY_AFTER_MAX_S))
    }
}

impl instant_acme::HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let transport = self.clone();
        let (sender, receiver) = oneshot::channel();
        // In a task, because the library needs a future that could move between threads.
        let task = task::spawn("certificate request", async move {
            let (head, body) = request.into_parts();
            let body =
                axum::body::to_bytes(axum::body::Body::new(body), usize::MAX).await.unwrap_or_default();
            let _ = sender.send(transport.send(head.method, &head.uri.to_string(), body).await);
        });
        Box::pin(async move {
            let (parts, body) = receiver.await.map_err(|error| Error::Other(error.into()))??.into_parts();
            drop(task);
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Rewrites the successful responses that the library would take for failures.
fn adapt(response: &mut Response<Bytes>) {
    // It accepts a nonce only with 200, which RFC 8555 merely recommends.
    if response.status() == StatusCode::NO_CONTENT {
        *response.status_mut() = StatusCode::OK;
    }
    // The error of a challenge or an order can be that of a try which the CA repeats (section 8.2), or be empty.
    if response.status().is_success()
        && let Ok(Value::Object(mut resource)) = serde_json::from_slice(response.body())
        && matches!(resource.get("status").and_then(Value::as_str), Some("processing" | "valid"))
        && resource.remove("error").is_some()
    {
        *response.body_mut() = Value::Object(resource).to_string().into();
    }
}

const LIMITS: Limits = Limits { time_max: Duration::from_secs(20), body_bytes_max: 256 << 10 };
const RETRY_AFTER_MAX_S: u64 = 7 * 24 * 3_600;
