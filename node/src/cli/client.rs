//! Calls the admin API of a node.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_api::{self as api, Call};
use http::{HeaderName, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::Failure;
use crate::message::BodyError;
use crate::task;
use crate::world::Stream;

/// Runs a future on a runtime of its own.
pub(crate) fn block_on<F: Future>(future: F) -> Result<F::Output, Failure> {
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
    let Caller { admin, token, .. } = caller;
    let (address, tls) = match admin.strip_prefix("https://") {
        Some(address) => (address, Some(tls(caller.authorities)?)),
        None => (admin.trim_start_matches("http://"), None),
    };
    let address = address.trim_end_matches('/');
    let method = match call.method() {
        api::Method::Get => Method::GET,
        api::Method::Post => Method::POST,
    };
    let bearer = token.map(trim_token).transpose()?.filter(|token| !token.is_empty());
    let bearer = bearer.map(|token| format!("Bearer {token}"));
    let authorization = bearer.as_deref().map(|bearer| (header::AUTHORIZATION, bearer));
    let headers: Vec<_> = [(header::HOST, address)].into_iter().chain(authorization).collect();
    let body = Bytes::copy_from_slice(call.body());
    let asked = ask((address, tls), (method, call.path(), body), &headers);
    let answer = timeout(CALL_TIMEOUT, asked)
        .await
        .map_err(|_| Failure::with_cause(admin, "the admin API did not answer in time"))?
        .map_err(|error| {
            let usual = "is the node running, and is this its admin address (--admin)?";
            let advice = api::connection_advice(&error.to_string()).unwrap_or(usual);
            Failure::Failed(format!("cannot reach the admin API at {admin}: {error}; {advice}"))
        })?;
    call.read(answer.status().as_u16(), answer.body()).map_err(|error| Failure::Failed(error.to_string()))
}

fn tls(authorities: Option<&Path>) -> Result<Arc<ClientConfig>, Failure> {
    let contents = authorities.map(std::fs::read).transpose();
    let shown = || authorities.map(|path| path.display().to_string()).unwrap_or_default();
    let contents =
        contents.map_err(|error| Failure::with_cause(format!("cannot read {}", shown()), error))?;
    let config = api::client_tls(contents.as_deref());
    config.map(Arc::new).map_err(|error| Failure::Failed(format!("{}: {error}", shown())))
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
) -> Result<Response<Bytes>, BodyError> {
    ask((address, None), (Method::GET, path, Bytes::new()), headers).await
}

async fn connect(address: &str, tls: Option<Arc<ClientConfig>>) -> Result<Stream, BodyError> {
    let stream = TcpStream::connect(address).await?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned())?;
    Ok(Box::new(TlsConnector::from(tls).connect(name, stream).await?))
}

async fn ask(
    (address, tls): (&str, Option<Arc<ClientConfig>>),
    (method, path, body): (Method, &str, Bytes),
    headers: &[(HeaderName, &str)],
) -> Result<Response<Bytes>, BodyError> {
    let stream = connect(address, tls).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = task::spawn("client connection", async move {
        // A connection error also fails the request below.
        let _ = connection.await;
    });
    let request = Request::builder().method(method).uri(path);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(name, *value));
    let (parts, body) = sender.send_request(request.body(Full::new(body))?).await?.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await?;
    Ok(Response::from_parts(parts, body.to_bytes()))
}

/// A call that is forwarded to all nodes of a region can take long.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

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
}
