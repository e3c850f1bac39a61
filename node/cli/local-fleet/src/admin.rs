//! Calls the admin API of a node on this machine.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_api::{Call, Method};
use graticule_node_tls::http_client::{self, HttpError};
use http::{Request, header};
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Sends a request on a new connection, and parses the response.
pub(super) async fn call<T: DeserializeOwned>(
    admin: SocketAddr,
    token: Option<&str>,
    call: &Call<T>,
) -> io::Result<T> {
    let method = match call.method() {
        Method::Get => http::Method::GET,
        Method::Post => http::Method::POST,
    };
    let head = Request::builder().method(method).uri(call.path()).header(header::HOST, "localhost");
    let head = token
        .into_iter()
        .fold(head, |head, token| head.header(header::AUTHORIZATION, format!("Bearer {token}")));
    let exchange = async {
        let stream = TcpStream::connect(admin).await.map_err(HttpError::Connect)?;
        http_client::send(Box::new(stream), head, Bytes::new()).await?.collect(usize::MAX).await
    };
    let (parts, body) = timeout(CALL_TIMEOUT, exchange).await?.map_err(io::Error::other)?.into_parts();
    call.read(parts.status.as_u16(), &body.to_bytes()).map_err(io::Error::other)
}

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
