//! A simulated firewall engine beside a node. It passes the node's probes, and finds nothing in other requests.

use bytes::Bytes;
use graticule_node_runtime::world::{IncomingConnection, Listener};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::http_server;

pub(super) async fn serve(listener: Box<dyn Listener>) {
    let handle = |connection: IncomingConnection| http_server::serve(connection.stream, inspect);
    http_server::accept("simulated inspection", &*listener, handle).await;
}

async fn inspect(request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    let is_attack = request.uri().query().is_some_and(|query| query.contains("/etc/passwd"));
    request.into_body().collect().await?;
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::FOUND;
    let verdict = if is_attack { "/verdict/5/r_930120" } else { "/verdict/0/r" };
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(verdict));
    Ok(response)
}
