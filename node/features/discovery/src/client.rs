//! Sends requests to a registry. Its token and CA are read for each connection, because they rotate.

use std::path::Path;
use std::time::Duration;

use crate::protocols::ResponseError;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use graticule_node_base::encoding::decode;
use graticule_node_config::config::{NodeConfig, RegistryConfig};
use graticule_node_http::url::BaseUrl;
use graticule_node_policy::policy::Registry;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{
    Destinations, HttpClient, HttpError, HttpResponse, ProxyUse, Server, tls_config,
};
use graticule_node_tls::identity::parse_listed;
use http::{HeaderValue, Request, StatusCode, header};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) world: &'a World,
    pub(super) registry: Registry,
    pub(super) config: &'a RegistryConfig,
    /// Which of the registry's servers is asked, from 0.
    pub(super) server: usize,
}

/// Why a query has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    /// The operator has to change a setting or a file.
    #[error("{0}")]
    Settings(String),
    #[error("cannot connect to {0}: {1}")]
    Connect(String, HttpError),
    #[error("cannot connect to {0}: {1}; check `discovery.{2}.ca`")]
    Untrusted(String, HttpError, &'static str),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Dns(std::io::Error),
    #[error(transparent)]
    Response(#[from] ResponseError),
    #[error("the response has more than {} MiB", .0 >> 20)]
    TooLong(usize),
    #[error("the registry did not respond in time")]
    TimedOut(#[from] Elapsed),
}

impl QueryError {
    pub(super) fn has_status(&self, status: StatusCode) -> bool {
        matches!(self, Self::Response(ResponseError::Status { code, .. }) if *code == status.as_u16())
    }
}

/// Returns an error for each registry whose files are unusable. Those of a pod are not checked, because the check may
/// run elsewhere.
pub fn file_faults(world: &World, node: &NodeConfig) -> Vec<Diagnostic> {
    let fault = |registry| {
        let client = Client {
            world,
            registry,
            server: 0,
            config: node.discovery.of(registry).filter(|config| config.url.is_some())?,
        };
        let error = client.authorities().err().or_else(|| client.credentials().err())?;
        Some(node.places.error(Some(&format!("discovery.{}", registry.into_str())), error.to_string()))
    };
    Registry::ALL.into_iter().filter_map(fault).collect()
}

impl Client<'_> {
    /// Returns the head of a response with status 200. Redirects are not followed. The caller must set a deadline.
    pub(super) async fn get(&self, target: &str) -> Result<HttpResponse, QueryError> {
        let url = self.url()?;
        let mut head = Request::get(format!("{}{target}", url.prefix()))
            // Eureka sends XML by default.
            .header(header::ACCEPT, "application/json");
        if let Some((name, value)) = self.credentials()? {
            head = head.header(name, value);
        }
        let authorities = (!url.is_cleartext).then(|| self.authorities()).transpose()?;
        let tls =
            authorities.map(|listed| tls_config(self.world, &listed)).transpose().map_err(HttpError::from)?;
        let server = Server { url: &url, tls: tls.as_ref(), networks: None };
        // A registry is in the network of its backends, which are reached directly too.
        let http_client = HttpClient::new(self.world.clone(), Destinations::Any, ProxyUse::Never);
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(http_client.connect(server))).await;
        let stream =
            connected.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| match error {
                HttpError::Certificate(_) => {
                    QueryError::Untrusted(url.to_string(), error, self.registry.into_str())
                }
                _ => QueryError::Connect(url.to_string(), error),
            })?;
        let response = server.send_on(stream, head, Bytes::new()).await?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response);
        }
        let body = read_body(response, ERROR_BYTES_MAX).await.unwrap_or_default();
        Err(ResponseError::of_status(status.as_u16(), &body).into())
    }

    fn url(&self) -> Result<BaseUrl, QueryError> {
        let of_pod = || BaseUrl::parse(&format!("https://{}", self.world.net.kubernetes_service()?));
        let advice = "KUBERNETES_SERVICE_HOST is not set; outside of a pod, set `discovery.kubernetes.url`";
        let configured = self.config.url.iter().chain(&self.config.other_urls).nth(self.server);
        configured.cloned().or_else(of_pod).ok_or_else(|| QueryError::Settings(advice.to_owned()))
    }

    fn authorities(&self) -> Result<Vec<Vec<u8>>, QueryError> {
        let Some(path) = &self.config.ca else { return Ok(Vec::new()) };
        parse_listed(&self.read("ca", path, CA_BYTES_MAX)?)
            .map_err(|problem| self.unusable("ca", path, &problem))
    }

    /// Returns the header with the token.
    fn credentials(&self) -> Result<Option<(&'static str, HeaderValue)>, QueryError> {
        let Some(path) = &self.config.token_file else { return Ok(None) };
        let contents = self.read("token_file", path, TOKEN_BYTES_MAX)?;
        let text = decode(&contents)
            .map_err(|error| self.unusable("token_file", path, &format!("cannot be read: {error}")))?;
        let token = text.as_bytes().trim_ascii();
        let (name, value) = match self.registry {
            Registry::Consul => ("x-consul-token", token.to_vec()),
            Registry::Eureka if token.contains(&b':') => {
                ("authorization", format!("Basic {}", BASE64_STANDARD.encode(token)).into_bytes())
            }
            _ => ("authorization", [b"Bearer ", token].concat()),
        };
        let value = if token.is_empty() { None } else { HeaderValue::from_bytes(&value).ok() };
        Ok(Some((
            name,
            value.ok_or_else(|| self.unusable("token_file", path, "is not one line with a token"))?,
        )))
    }

    fn read(&self, key: &str, path: &Path, bytes_max: usize) -> Result<Vec<u8>, QueryError> {
        self.world
            .disk
            .read(path, bytes_max)
            .map_err(|error| self.unusable(key, path, &format!("cannot be read: {error}")))
    }

    fn unusable(&self, key: &str, path: &Path, problem: &str) -> QueryError {
        QueryError::Settings(format!(
            "{} {problem}; fix it, or change `discovery.{}.{key}`",
            path.display(),
            self.registry.into_str()
        ))
    }
}

pub(super) async fn read_body(mut response: HttpResponse, bytes_max: usize) -> Result<Vec<u8>, QueryError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > bytes_max {
            return Err(QueryError::TooLong(bytes_max));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// The time for a query that does not block.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How much longer than requested a watch or blocking query may last before its connection counts as lost.
pub(super) const WATCH_GRACE: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ERROR_BYTES_MAX: usize = 16 << 10;
const TOKEN_BYTES_MAX: usize = 16 << 10;
const CA_BYTES_MAX: usize = 256 << 10;
