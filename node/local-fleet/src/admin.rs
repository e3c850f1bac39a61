//! Calls the admin API of a node on this machine.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_api::{Call, Method};
use graticule_node_runtime::task;
use http::{Request, header};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Sends a request on a new connection, and parses the response.
pub(super) async fn call<T: DeserializeOwned>(admin: SocketAddr, call: &Call<T>) -> io::Result<T> {
    let method = match call.method() {
        Method::Get => http::Method::GET,
        Method::Post => http::Method::POST,
    };
    let request = Request::builder().method(method).uri(call.path()).header(header::HOST, "localhost");
    let request = request.body(Empty::new()).map_err(io::Error::other)?;
    let (status, body) = timeout(CALL_TIMEOUT, ask(admin, request)).await?.map_err(io::Error::other)?;
    call.read(status, &body).map_err(io::Error::other)
}

async fn ask(
    admin: SocketAddr,
    request: Request<Empty<Bytes>>,
) -> Result<(u16, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::connect(admin).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // A connection error also fails the request.
    let _connection = task::spawn("admin connection", async move { drop(connection.await) });
    let (parts, body) = sender.send_request(request).await?.into_parts();
    Ok((parts.status.as_u16(), body.collect().await?.to_bytes()))
}

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
