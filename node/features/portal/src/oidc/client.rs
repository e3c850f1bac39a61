//! Sends requests to the servers of a provider, with limits on time and size.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_control::issuers::Dialer;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::policy::KeySet;
use graticule_node_portal_core::oidc::{ProviderError, TokenRequest};
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{self, HttpError};
use http::{Method, Request, StatusCode, header, request};
use rustls::ClientConfig;
use tokio::time::timeout;

use super::{Issuer, SignInError, unexpected};

/// The client of one provider. It follows no redirect, and repeats no request.
pub(super) struct Client<'c> {
    dialer: &'c Dialer,
    issuer: &'c Issuer,
    tls: Arc<ClientConfig>,
}

impl<'c> Client<'c> {
    pub(super) fn new(world: &World, dialer: &'c Dialer, issuer: &'c Issuer) -> Result<Self, SignInError> {
        let tls = http_client::tls_config(world, &issuer.authorities).map_err(|_| SignInError::Internal)?;
        Ok(Self { dialer, issuer, tls })
    }

    pub(super) async fn get(
        &self,
        url: &IssuerUrl,
        access_token: Option<&str>,
    ) -> Result<Bytes, SignInError> {
        let head = head(Method::GET, url, access_token.map(|token| format!("Bearer {token}")));
        self.send(url, head, Bytes::new()).await
    }

    pub(super) async fn post(&self, url: &IssuerUrl, request: TokenRequest) -> Result<Bytes, SignInError> {
        let head = head(Method::POST, url, request.authorization)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        self.send(url, head, request.body.into()).await
    }

    async fn send(&self, url: &IssuerUrl, head: request::Builder, body: Bytes) -> Result<Bytes, SignInError> {
        let exchanged = timeout(REQUEST_TIMEOUT, self.exchange(url, head, body)).await;
        let (status, body) = exchanged.map_err(|_| SignInError::TimedOut { url: url.to_string() })??;
        if status == StatusCode::OK {
            return Ok(body);
        }
        let reported = ProviderError::of_body(&body);
        Err(reported
            .map_or_else(|| SignInError::Status { url: url.to_string(), status }, SignInError::Refused))
    }

    async fn exchange(
        &self,
        url: &IssuerUrl,
        head: request::Builder,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), SignInError> {
        let failed = |error: HttpError| match error {
            HttpError::Certificate(_) => SignInError::Untrusted { url: url.to_string() },
            HttpError::BodyTooLong(_) => unexpected(url, "within 256 KiB"),
            other => unreachable(url, &other),
        };
        let connected = self.dialer.connect(url, self.issuer.networks.as_ref()).await;
        let mut stream = connected.map_err(|error| unreachable(url, &error))?;
        if !url.is_cleartext {
            stream = http_client::secure(stream, Arc::clone(&self.tls), url.server_name())
                .await
                .map_err(failed)?;
        }
        let response = http_client::send(stream, head, body).await.map_err(failed)?;
        let response = response.collect(KeySet::BYTES_MAX).await.map_err(failed)?;
        Ok((response.status(), response.into_body().to_bytes()))
    }
}

fn head(method: Method, url: &IssuerUrl, authorization: Option<String>) -> request::Builder {
    let head = Request::builder()
        .method(method)
        .uri(url.target.as_str())
        .header(header::HOST, url.authority.as_str())
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .header(gateway_mark::NAME, gateway_mark::VALUE)
        .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
    match authorization {
        Some(authorization) => head.header(header::AUTHORIZATION, authorization),
        None => head,
    }
}

fn unreachable(url: &IssuerUrl, cause: &dyn Display) -> SignInError {
    SignInError::Unreachable { url: url.to_string(), cause: cause.to_string() }
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
