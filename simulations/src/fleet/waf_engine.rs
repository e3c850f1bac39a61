//! A simulated firewall engine beside a node. It passes the node's probes, and finds nothing in other requests.

use std::future::poll_fn;

use bytes::Bytes;
use graticule_node_runtime::task;
use graticule_node_runtime::world::Listener;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

pub(super) async fn serve(listener: Box<dyn Listener>) {
    while let Ok(connection) = poll_fn(|cx| listener.poll_accept(cx)).await {
        let serving = http1::Builder::new()
            .auto_date_header(false)
            .serve_connection(TokioIo::new(connection.stream), service_fn(inspect));
        task::spawn_detached("simulated inspection", async move { drop(serving.await) });
    }
}

async fn inspect(request: Request<Incoming>) -> hyper::Result<Response<Empty<Bytes>>> {
    let is_attack = request.uri().query().is_some_and(|query| query.contains("/etc/passwd"));
    request.into_body().collect().await?;
    let mut response = Response::new(Empty::new());
    *response.status_mut() = StatusCode::FOUND;
    let verdict = if is_attack { "/verdict/5/r_930120" } else { "/verdict/0/r" };
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(verdict));
    Ok(response)
}
