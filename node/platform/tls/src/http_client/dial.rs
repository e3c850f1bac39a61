//! Opens TCP connections: to one of several addresses, or through a forward proxy.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_http::forward_proxy::ForwardProxy;
use graticule_node_runtime::world::{Net, Stream, World};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::error::{HttpError, ProxyError};

/// Connects to the first address that accepts a connection, and moves it to the front.
///
/// Each address but the last gets `attempt_timeout`. Addresses that fail at once do not use up [`TIMEOUTS_MAX`].
pub(super) async fn connect_to_any(
    net: &dyn Net,
    addresses: &mut [SocketAddr],
    attempt_timeout: Duration,
) -> Result<Stream, HttpError> {
    let last = addresses.len().checked_sub(1).ok_or(HttpError::NoAddress)?;
    let mut timeouts = 0;
    for at in 0..last.min(OTHER_ADDRESSES_MAX) {
        let address = addresses[at];
        match timeout(attempt_timeout, net.connect(address)).await {
            Ok(Ok(stream)) => {
                addresses.swap(0, at);
                return Ok(stream);
            }
            Ok(Err(error)) => tracing::debug!(%address, %error, "cannot connect; trying another address"),
            Err(_) => {
                tracing::debug!(%address, "no connection in time; trying another address");
                timeouts += 1;
            }
        }
        if timeouts == TIMEOUTS_MAX {
            break;
        }
    }
    let stream = net.connect(addresses[last]).await.map_err(HttpError::Connect)?;
    addresses.swap(0, last);
    Ok(stream)
}

/// Opens a tunnel to `HOST:PORT` through a forward proxy, for a TLS handshake.
pub async fn connect_through(world: &World, proxy: &ForwardProxy, server: &str) -> Result<Stream, HttpError> {
    let tunnel = open_tunnel(world, proxy, server).await;
    tunnel.map_err(|error| HttpError::Proxy(proxy.host_and_port().to_owned(), Box::new(error)))
}

async fn open_tunnel(world: &World, proxy: &ForwardProxy, server: &str) -> Result<Stream, ProxyError> {
    let mut addresses = world.names.resolve(proxy.host_and_port()).await.map_err(HttpError::Resolve)?;
    let mut stream = connect_to_any(&*world.net, &mut addresses, ATTEMPT_TIMEOUT).await?;
    stream.write_all(proxy.connect_request(server).as_bytes()).await?;
    stream.flush().await?;
    // No data of the tunnel follows the head, because the client begins a TLS handshake.
    let mut head = Vec::new();
    loop {
        if head.len() > TUNNEL_HEAD_BYTES_MAX || stream.read_buf(&mut head).await? == 0 {
            return Err(ProxyError::Incomplete);
        }
        match ForwardProxy::response_status(&head).map_err(|error| ProxyError::Malformed(error.into()))? {
            Some(200..300) => return Ok(stream),
            Some(status) => return Err(ProxyError::Status(status)),
            None => {}
        }
    }
}

/// How long connecting to an address usually may take if there is another one to try.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// Leaves time for the last address, which is often of the other family.
const TIMEOUTS_MAX: usize = 6;
const OTHER_ADDRESSES_MAX: usize = 32;
const TUNNEL_HEAD_BYTES_MAX: usize = 16 << 10;
