//! Sends requests to the servers of a provider, with limits on time and size.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::policy::KeySet;
use graticule_node_portal_core::oidc::{ProviderError, TokenRequest};
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{HttpClient, HttpError, Limits, Server, tls_config};
use http::{Method, Request, StatusCode, header, request};
use rustls::ClientConfig;

use super::{Issuer, SignInError, unexpected};

/// The client of one provider. It follows no redirect, and repeats no request.
pub(super) struct Client<'c> {
    http: &'c HttpClient,
    issuer: &'c Issuer,
    tls: Arc<ClientConfig>,
}

impl<'c> Client<'c> {
    pub(super) fn new(world: &World, http: &'c HttpClient, issuer: &'c Issuer) -> Result<Self, SignInError> {
        let tls = tls_config(world, &issuer.authorities).map_err(|_| SignInError::Internal)?;
        Ok(Self { http, issuer, tls })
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
        let server = Server { url, tls: Some(&self.tls), networks: self.issuer.networks.as_ref() };
        let response = self.http.fetch(server, head, body, LIMITS).await.map_err(|error| match error {
            HttpError::TimedOut(_) => SignInError::TimedOut { url: url.to_string() },
            HttpError::Certificate(_) => SignInError::Untrusted { url: url.to_string() },
            HttpError::BodyTooLong(_) => unexpected(url, "within 256 KiB"),
            other => SignInError::Unreachable { url: url.to_string(), cause: other.to_string() },
        })?;
        let (status, body) = (response.status(), response.into_body());
        if status == StatusCode::OK {
            return Ok(body);
        }
        let reported = ProviderError::of_body(&body);
        Err(reported
            .map_or_else(|| SignInError::Status { url: url.to_string(), status }, SignInError::Refused))
    }
}

fn head(method: Method, url: &IssuerUrl, authorization: Option<String>) -> request::Builder {
    let head = Request::builder()
        .method(method)
        .uri(url.target.as_str())
        .header(header::ACCEPT, "application/json, application/jwk-set+json");
    match authorization {
        Some(authorization) => head.header(header::AUTHORIZATION, authorization),
        None => head,
    }
}

const LIMITS: Limits = Limits { time_max: Duration::from_secs(10), body_bytes_max: KeySet::BYTES_MAX };
