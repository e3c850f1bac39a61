//! Runs one health check of one backend.

use bytes::Bytes;
use graticule_node_http::proxy_protocol;
use graticule_node_policy::policy::{CheckKind, Protocol};
use graticule_node_routing::pool::{CheckFailure, CheckTarget};
use graticule_node_runtime::world::{Net, Stream};
use graticule_node_tls::http_client;
use graticule_node_tls::received_alert::ReceivedAlert;
use http::header::{CONNECTION, HOST};
use http::{Method, Version};
use tokio::io::AsyncWriteExt;

use super::{broken, grpc, request};
use crate::time_limit::within;
use crate::upstream::Trust;
use crate::upstream::transport::{self, ConnectError, Endpoint};

/// Checks `target` once, on a separate connection.
pub(super) async fn check(net: &dyn Net, trust: &Trust, target: &CheckTarget) -> Result<(), CheckFailure> {
    let alert = ReceivedAlert::default();
    let result = within(target.check.timeout, probe(net, trust, target, &alert)).await;
    result
        .unwrap_or(Err(CheckFailure::TimedOut))
        .map_err(|failure| alert.get().map_or(failure, CheckFailure::Alert))
}

async fn probe(
    net: &dyn Net,
    trust: &Trust,
    target: &CheckTarget,
    alert: &ReceivedAlert,
) -> Result<(), CheckFailure> {
    let mut stream = connect(net, trust, target, alert).await?;
    if target.check.proxy_protocol {
        stream.write_all(&proxy_protocol::encode(None)).await.map_err(|_| CheckFailure::Unreachable)?;
    }
    let host = target.check.kind.host(target.address).unwrap_or_default();
    let origin = format!("{}://{host}", if target.check.tls.is_some() { "https" } else { "http" });
    let head = match &target.check.kind {
        CheckKind::Tcp => return Ok(()),
        CheckKind::Grpc { service, .. } => return grpc::check_service(stream, &origin, service).await,
        CheckKind::Http { path, protocol: Protocol::Http1, .. } => {
            request(Method::GET, path).header(HOST, &*host).header(CONNECTION, "close")
        }
        CheckKind::Http { path, protocol: Protocol::Http2, .. } => {
            request(Method::GET, &format!("{origin}{path}")).version(Version::HTTP_2)
        }
    };
    let status = http_client::send(stream, head, Bytes::new()).await.map_err(broken)?.status();
    if status.is_success() { Ok(()) } else { Err(CheckFailure::Status(status.as_u16())) }
}

async fn connect(
    net: &dyn Net,
    trust: &Trust,
    target: &CheckTarget,
    alert: &ReceivedAlert,
) -> Result<Stream, CheckFailure> {
    let protocol = match &target.check.kind {
        CheckKind::Http { protocol, .. } => *protocol,
        CheckKind::Tcp => Protocol::Http1,
        CheckKind::Grpc { .. } => Protocol::Http2,
    };
    let endpoint =
        Endpoint { address: target.address, protocol, tls: target.check.tls.clone(), provider: None };
    let connected = transport::connect(net, trust, &endpoint, target.check.timeout, alert).await;
    connected.map_err(|error| match error {
        ConnectError::Unreachable(_) | ConnectError::NoDescriptor => CheckFailure::Unreachable,
        ConnectError::TimedOut => CheckFailure::TimedOut,
        ConnectError::Untrusted(_) => CheckFailure::Untrusted,
    })
}
