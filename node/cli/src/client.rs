//! Calls the admin API of a node.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_api as api;
use graticule_node_api::tenants::TenantCall;
use graticule_node_api::{Call, ClientError, ConnectionFault};
use graticule_node_runtime::task;
use graticule_node_runtime::world::Stream;
use graticule_node_tls::http_client::{self, HttpError};
use http::{HeaderName, Method, Request, Response, header, request};
use http_body_util::Collected;
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Failure;

/// Runs a future on a runtime of its own.
pub fn block_on<F: Future>(future: F) -> Result<F::Output, Failure> {
    let runtime = task::local_runtime().map_err(|error| Failure::with_cause("cannot start", error))?;
    Ok(runtime.block_on(future))
}

/// The address of an admin API, and the credentials for it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller<'a> {
    /// An address with a port. If it begins with `https://`, TLS is used.
    pub(super) admin: &'a str,
    pub(super) token: Option<&'a str>,
    /// A file with the CA certificates to trust.
    pub(super) authorities: Option<&'a Path>,
}

/// Calls the admin API at `admin`, which requires no token.
pub(crate) async fn call<T: DeserializeOwned>(admin: &str, call: &Call<T>) -> Result<T, Failure> {
    call_as(Caller { admin, token: None, authorities: None }, call).await
}

/// Calls an admin API.
pub(super) async fn call_as<T: DeserializeOwned>(caller: Caller<'_>, call: &Call<T>) -> Result<T, Failure> {
    try_call_as(caller, call).await?.map_err(|error| Failure::Failed(error.to_string()))
}

/// Calls an admin API. The inner error is its response.
pub(super) async fn try_call_as<T: DeserializeOwned>(
    caller: Caller<'_>,
    call: &Call<T>,
) -> Result<Result<T, ClientError>, Failure> {
    let method = match call.method() {
        api::Method::Get => Method::GET,
        api::Method::Post => Method::POST,
    };
    let response = caller.send(head(method, call.path(), &[]), call.body(), CALL_TIMEOUT).await?;
    Ok(call.read(response.status().as_u16(), response.body()))
}

/// Calls the tenant API. The inner error is its response.
pub(super) async fn call_tenants<T: DeserializeOwned>(
    caller: Caller<'_>,
    call: &TenantCall<T>,
) -> Result<Result<T, ClientError>, Failure> {
    let head = head(call.method(), call.path(), call.condition().as_slice());
    let response = caller.send(head, call.body(), TENANT_CALL_TIMEOUT).await?;
    Ok(call.read(response.status().as_u16(), response.body()))
}

impl<'a> Caller<'a> {
    async fn send(
        &self,
        head: request::Builder,
        body: &[u8],
        time: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let server = self.server()?;
        let mut head = head.header(header::HOST, server.address);
        if let Some(bearer) = self.authorization()? {
            head = head.header(header::AUTHORIZATION, bearer);
        }
        timeout(time, server.send(head, Bytes::copy_from_slice(body)))
            .await
            .map_err(|_| Failure::with_cause(self.admin, "the admin API did not answer in time"))?
            .map_err(|error| self.unreachable(&error))
    }

    fn server(&self) -> Result<Server<'a>, Failure> {
        let (address, tls) = match self.admin.strip_prefix("https://") {
            Some(address) => (address, Some(tls(self.authorities)?)),
            None => (self.admin.trim_start_matches("http://"), None),
        };
        Ok(Server { address: address.trim_end_matches('/'), tls })
    }

    /// Returns the value of the `Authorization` header. An empty token counts as none.
    fn authorization(&self) -> Result<Option<String>, Failure> {
        let token = self.token.map(trim_token).transpose()?.filter(|token| !token.is_empty());
        Ok(token.map(|token| format!("Bearer {token}")))
    }

    fn unreachable(&self, error: &HttpError) -> Failure {
        let usual = "is the node running, and is this its admin address (--admin)?";
        let fault = match error {
            HttpError::Certificate(error) | HttpError::Handshake(error) => {
                ConnectionFault::of_handshake(error)
            }
            HttpError::Exchange(error) if error.is_parse() && !self.admin.starts_with("https://") => {
                Some(ConnectionFault::NotHttp)
            }
            _ => None,
        };
        let advice = fault.map_or(usual, ConnectionFault::advice);
        Failure::Failed(format!("cannot reach the admin API at {}: {error}; {advice}", self.admin))
    }
}

fn tls(authorities: Option<&Path>) -> Result<Arc<ClientConfig>, Failure> {
    let contents = authorities.map(std::fs::read).transpose();
    let path = || authorities.map(|path| path.display().to_string()).unwrap_or_default();
    let contents = contents.map_err(|error| Failure::with_cause(format!("cannot read {}", path()), error))?;
    let config = api::client_tls(contents.as_deref());
    config.map(Arc::new).map_err(|error| Failure::Failed(format!("{}: {error}", path())))
}

/// Returns whether nothing listens at the caller's address.
pub(super) async fn is_gone(caller: Caller<'_>) -> bool {
    let address = caller.admin.rsplit("//").next().unwrap_or_default().trim_end_matches('/');
    TcpStream::connect(address)
        .await
        .is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

/// Removes what files, Kubernetes Secrets and shells leave around a token: line ends, spaces, quotes and
/// a byte order mark.
fn trim_token(token: &str) -> Result<&str, Failure> {
    let is_surrounding = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\'' | '\u{feff}');
    let token = token.trim_matches(is_surrounding);
    if token.chars().all(|letter| letter.is_ascii_graphic()) {
        return Ok(token);
    }
    let message = "the token (--token or GRATICULE_TOKEN) contains whitespace or characters that are not ASCII; \
                   copy it again exactly as `graticule token` printed it";
    Err(Failure::Failed(message.to_owned()))
}

/// Sends a GET request on a new connection, and returns the complete response.
pub(crate) async fn get(
    address: &str,
    path: &str,
    headers: &[(HeaderName, &str)],
) -> Result<Response<Bytes>, HttpError> {
    Server { address, tls: None }.send(head(Method::GET, path, headers), Bytes::new()).await
}

/// Like [`get`], for a POST request.
pub(crate) async fn post(
    address: &str,
    path: &str,
    headers: &[(HeaderName, &str)],
    body: Bytes,
) -> Result<Response<Bytes>, HttpError> {
    Server { address, tls: None }.send(head(Method::POST, path, headers), body).await
}

fn head(method: Method, path: &str, headers: &[(HeaderName, &str)]) -> request::Builder {
    let head = Request::builder().method(method).uri(path);
    headers.iter().fold(head, |head, (name, value)| head.header(name, *value))
}

/// An HTTP server.
#[derive(Debug)]
struct Server<'a> {
    /// A host and a port.
    address: &'a str,
    tls: Option<Arc<ClientConfig>>,
}

impl Server<'_> {
    /// Sends a request on a new connection, and returns the complete response.
    async fn send(self, head: request::Builder, body: Bytes) -> Result<Response<Bytes>, HttpError> {
        let mut stream: Stream =
            Box::new(TcpStream::connect(self.address).await.map_err(HttpError::Connect)?);
        if let Some(tls) = self.tls {
            let host = self.address.rsplit_once(':').map_or(self.address, |(host, _)| host);
            stream = http_client::secure(stream, tls, host.trim_matches(['[', ']'])).await?;
        }
        let response = http_client::send(stream, head, body).await?.collect(RESPONSE_BYTES_MAX).await?;
        Ok(response.map(Collected::to_bytes))
    }
}

/// A call that is forwarded to all nodes of a region can take long.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// A call with `?wait` can wait for two rollouts.
const TENANT_CALL_TIMEOUT: Duration = Duration::from_mins(3);
/// The documents of 100,000 tenants with one API key each have about 64 MiB.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surrounding_whitespace_and_quotes_are_trimmed_from_token() {
        for written in ["abc", "abc\n", " abc\r\n", "\"abc\"", "'abc'\n", "\u{feff}abc"] {
            assert_eq!(trim_token(written).unwrap(), "abc", "{written:?}");
        }
        assert_eq!(trim_token("\n").unwrap(), "");
    }

    #[test]
    fn malformed_token_is_rejected_without_printing_it() {
        for written in ["abc def", "abc\ndef", "abc\0", "m\u{fc}nchen"] {
            let Err(Failure::Failed(message)) = trim_token(written) else { panic!("{written:?}") };
            assert!(message.contains("GRATICULE_TOKEN") && !message.contains(written), "{message}");
        }
    }

    fn caller(admin: &str) -> Caller<'_> {
        Caller { admin, token: None, authorities: None }
    }

    #[test]
    fn address_may_be_a_url_and_only_https_uses_tls() {
        for (admin, has_tls) in
            [("[::1]:9901", false), ("http://[::1]:9901/", false), ("https://[::1]:9901/", true)]
        {
            let server = caller(admin).server().unwrap();
            assert_eq!((server.address, server.tls.is_some()), ("[::1]:9901", has_tls), "{admin}");
        }
    }

    #[test]
    fn unusable_authorities_are_named_and_matter_only_with_tls() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("empty.pem"), "").unwrap();
        for name in ["empty.pem", "missing.pem"] {
            let path = directory.path().join(name);
            let server = |admin| Caller { authorities: Some(&path), ..caller(admin) }.server();
            assert!(
                matches!(server("https://localhost:1"), Err(Failure::Failed(text)) if text.contains(name))
            );
            assert!(server("localhost:1").is_ok());
        }
    }

    #[test]
    fn empty_token_is_not_sent() {
        let sent = |token| Caller { token, ..caller("") }.authorization().unwrap();
        assert_eq!(
            [None, Some("\"\"\n"), Some("abc\n")].map(sent),
            [None, None, Some("Bearer abc".to_owned())]
        );
    }
}
