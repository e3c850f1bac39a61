//! HTTP to a CA, on the node's `World`.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_control::issuers::Dialer;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::IssuerUrl;
use graticule_node_runtime::task;
use graticule_node_runtime::world::Clock;
use graticule_node_tls::http_client::{self, HttpError};
use http::{Method, Request, Response, StatusCode, header};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::ClientConfig;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::authority::Authority;

/// Sends the requests of one job, one at a time.
#[derive(Clone)]
pub(super) struct Transport {
    dialer: Arc<Dialer>,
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

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    new_nonce: String,
    pub(super) renewal_info: Option<String>,
    #[serde(default)]
    pub(super) meta: Value,
}

impl Transport {
    pub(super) fn new(dialer: Arc<Dialer>, clock: Arc<dyn Clock>, authority: &Authority) -> Self {
        Self {
            dialer,
            clock,
            tls: Arc::clone(&authority.tls),
            directory: authority.directory.clone(),
            last: Arc::default(),
        }
    }

    pub(super) fn last_response(&self) -> LastResponse {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).clone()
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
        let exchanging = timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(method, url, body)));
        let failed = |fault| LastResponse { fault, ..LastResponse::default() };
        let (result, last) = match exchanging.await {
            Err(_) => (Err("no response in time".into()), failed(Some(Fault::Timeout))),
            Ok(Err(error)) if matches!(error.downcast_ref(), Some(HttpError::Certificate(_))) => (
                Err(format!("{error}; name the roots of a private CA in `ca`").into()),
                failed(Some(Fault::Untrusted)),
            ),
            Ok(Err(error)) => (Err(error), failed(None)),
            Ok(Ok(mut response)) => {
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
                (if is_wrong { Err("the response is no ACME directory".into()) } else { Ok(response) }, last)
            }
        };
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = last;
        result.map_err(Error::Other)
    }

    async fn exchange(&self, method: Method, url: &str, body: Bytes) -> Result<Response<Bytes>, BodyError> {
        let url =
            IssuerUrl::parse(url).filter(|url| !url.is_cleartext || self.directory.starts_with("http:"));
        let url = url.ok_or("the CA names a URL without `https`")?;
        let mut stream = self.dialer.connect(&url, None).await?;
        if !url.is_cleartext {
            stream = http_client::secure(stream, Arc::clone(&self.tls), url.server_name()).await?;
        }
        let mut head = Request::builder()
            .method(method)
            .uri(url.target.as_str())
            .header(header::HOST, url.authority.as_str())
            .header(gateway_mark::NAME, gateway_mark::VALUE)
            .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
        if !body.is_empty() {
            head = head.header(header::CONTENT_TYPE, "application/jose+json");
        }
        let (parts, body) =
            http_client::send(stream, head, body).await?.collect(RESPONSE_BYTES_MAX).await?.into_parts();
        Ok(Response::from_parts(parts, body.to_bytes()))
    }

    /// Removes the header, because the library would add it to the machine's clock.
    fn take_retry_after(&self, response: &mut Response<Bytes>) -> Option<u64> {
        let value = response.headers_mut().remove(header::RETRY_AFTER)?;
        let text = value.to_str().ok()?.trim();
        let until =
            || Some(httpdate::parse_http_date(text).ok()?.duration_since(self.clock.wall()).ok()?.as_secs());
        Some(text.parse().ok().or_else(until)?.clamp(1, RETRY_AFTER_MAX_S))
    }
}

impl HttpClient for Transport {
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

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 256 * 1024;
const RETRY_AFTER_MAX_S: u64 = 7 * 24 * 3_600;
