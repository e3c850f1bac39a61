//! TLS and one request on a connection that is already open.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use graticule_node_base::retry_after::RetryAfter;
use graticule_node_runtime::executor::LocalExecutor;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Stream, World};
use http::{HeaderMap, Response, StatusCode, Version, header, request};
use http_body_util::{BodyExt, Collected, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::error::HttpError;
use crate::identity::{CertificateVerifier, Roots, WallClock};

/// The head of a response. Its connection closes when this is dropped.
#[derive(Debug)]
pub struct HttpResponse {
    response: Response<Incoming>,
    _connection: Task,
}

/// Performs a TLS handshake with the server `host`, which is a name or an address.
pub async fn secure(stream: Stream, config: Arc<ClientConfig>, host: &str) -> Result<Stream, HttpError> {
    let name = ServerName::try_from(host.to_owned())?;
    match TlsConnector::from(config).connect(name, stream).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(_)) => HttpError::Certificate(error),
            _ => HttpError::Handshake(error),
        }),
    }
}

/// Sends a request with the HTTP version of its head. Redirects are not followed.
pub async fn send(stream: Stream, head: request::Builder, body: Bytes) -> Result<HttpResponse, HttpError> {
    let request = head.body(Full::new(body))?;
    let io = TokioIo::new(stream);
    // An error of the connection also fails the request.
    if request.version() == Version::HTTP_2 {
        let (mut sender, connection) = http2::handshake(LocalExecutor, io).await?;
        let connection = task::spawn("client connection", async move { drop(connection.await) });
        Ok(HttpResponse { response: sender.send_request(request).await?, _connection: connection })
    } else {
        let (mut sender, connection) = http1::handshake(io).await?;
        let connection = task::spawn("client connection", async move { drop(connection.await) });
        Ok(HttpResponse { response: sender.send_request(request).await?, _connection: connection })
    }
}

impl HttpResponse {
    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.response.headers()
    }

    /// Returns the next part of the body; `None` at its end.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, HttpError> {
        Ok(self.response.body_mut().frame().await.transpose()?.and_then(|frame| frame.into_data().ok()))
    }

    /// Reads the body and its trailers.
    pub async fn collect(self, bytes_max: usize) -> Result<Response<Collected<Bytes>>, HttpError> {
        let (parts, body) = self.response.into_parts();
        match Limited::new(body, bytes_max).collect().await {
            Ok(body) => Ok(Response::from_parts(parts, body)),
            Err(error) => Err(error.downcast().map_or_else(HttpError::Body, HttpError::BodyTooLong)),
        }
    }
}

/// Returns how long a response asks its client to wait. Callers must limit that time.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    RetryAfter::parse(headers.get(header::RETRY_AFTER)?.as_bytes())?
        .delay(now.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Returns the settings of a client that trusts the `listed` certificates, or the public authorities if there are none.
pub fn tls_config(world: &World, listed: &[Vec<u8>]) -> Result<Arc<ClientConfig>, rustls::Error> {
    let roots = if listed.is_empty() { Roots::public() } else { Roots::of_listed(listed) };
    let clock = WallClock(Arc::clone(&world.clock));
    let config = ClientConfig::builder_with_details(Arc::new(aws_lc_rs::default_provider()), Arc::new(clock))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(CertificateVerifier::new(roots)))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use http::Request;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns the body of `response`, if it has at most five bytes.
    async fn body_of(response: &str) -> Result<Bytes, HttpError> {
        let (client, mut server) = tokio::io::duplex(1_024);
        let serving = async move {
            server.read_buf(&mut Vec::new()).await.unwrap();
            server.write_all(response.as_bytes()).await.unwrap();
        };
        let calling =
            async { send(Box::new(client), Request::get("/"), Bytes::new()).await?.collect(5).await };
        Ok(tokio::join!(calling, serving).0?.into_body().to_bytes())
    }

    #[tokio::test(flavor = "local")]
    async fn only_a_complete_body_within_the_limit_is_returned() {
        let with = |length, body| format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{body}");
        assert_eq!(body_of(&with(5, "hello")).await.unwrap(), "hello");
        assert!(matches!(body_of(&with(6, "hello!")).await, Err(HttpError::BodyTooLong(_))));
        assert!(matches!(body_of(&with(5, "hel")).await, Err(HttpError::Body(_))));
        assert!(matches!(body_of("SSH-2.0-OpenSSH\r\n").await, Err(HttpError::Exchange(_))));
    }
}
