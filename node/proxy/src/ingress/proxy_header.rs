//! Reads the PROXY header, in which a load balancer names the client of a connection, or the health check that it
//! sends instead.

use std::io;

use graticule_node_atomics::Rejection;
use graticule_node_http::proxy_protocol::{
    ConnectionAddresses, NextRead, ProxyHeaderError, addresses, next_read,
};
use graticule_node_runtime::world::Stream;
use tokio::io::AsyncReadExt;

/// What a connection of a load balancer begins with.
pub(super) enum Announcement {
    /// A PROXY header with the client's address, or without one if the load balancer itself is the client.
    Client { addresses: Option<ConnectionAddresses>, has_ended_tls: bool },
    /// A request line without a PROXY header, as in the health checks of some load balancers.
    Check { is_head: bool, path: String, query: Option<String> },
}

/// Reads a PROXY header or the first line of a health check, and nothing after it. The caller must set a deadline.
pub(super) async fn read(stream: &mut Stream) -> io::Result<Announcement> {
    let mut header = Vec::with_capacity(HEADER_BYTES_EXPECTED);
    loop {
        let from = header.len();
        let to = match next_read(&header) {
            Ok(NextRead::Nothing) => {
                let addresses = addresses(&header).map_err(io::Error::other)?;
                return Ok(Announcement::Client { addresses, has_ended_tls: has_ended_tls(&header) });
            }
            Ok(NextRead::Bytes(all)) => all,
            Ok(NextRead::Line) => from + 1,
            Err(ProxyHeaderError::Missing) if may_continue_as_check(&header) => from + 1,
            Err(error) => return check(&header).ok_or_else(|| io::Error::other(error)),
        };
        header.resize(to, 0);
        stream.read_exact(&mut header[from..]).await?;
    }
}

/// Returns whether a valid header has the extension of version 2 which says that the client has used TLS.
fn has_ended_tls(header: &[u8]) -> bool {
    // Extensions follow 16 fixed bytes, and the addresses of TCP over IPv4 or IPv6.
    let mut rest = match header.get(12..14) {
        Some([0x21, 0x11]) => header.get(16 + 12..),
        Some([0x21, 0x21]) => header.get(16 + 36..),
        _ => None,
    };
    while let Some([kind, high, low, value @ ..]) = rest {
        if *kind == PP2_TYPE_SSL {
            return value.first().is_some_and(|client| client & PP2_CLIENT_SSL != 0);
        }
        rest = value.get(usize::from(u16::from_be_bytes([*high, *low]))..);
    }
    false
}

fn may_continue_as_check(line: &[u8]) -> bool {
    let is_request = line.starts_with(b"GET /") || line.starts_with(b"HEAD /");
    is_request && !line.contains(&b'\n') && line.len() < CHECK_LINE_BYTES_MAX
}

fn check(line: &[u8]) -> Option<Announcement> {
    let (method, rest) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    let (target, version) = rest.trim_end().split_once(' ')?;
    let mut parts = target.splitn(2, '?').map(str::to_owned);
    let path = parts.next()?;
    let is_check = matches!(method, "GET" | "HEAD") && matches!(version, "HTTP/1.0" | "HTTP/1.1");
    is_check.then_some(Announcement::Check { is_head: method == "HEAD", path, query: parts.next() })
}

/// Returns the whole response to a health check.
pub(super) fn check_response(is_ready: bool, is_head: bool) -> Vec<u8> {
    let (status, body) =
        if is_ready { ("200 OK", "ready\n") } else { ("503 Service Unavailable", "not ready\n") };
    let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    [head.as_str(), if is_head { "" } else { body }].concat().into_bytes()
}

/// Returns the reason that is counted for an invalid header; `None` if the load balancer has
/// disconnected.
pub(super) fn rejection(error: &io::Error) -> Option<Rejection> {
    match error.get_ref()?.downcast_ref::<ProxyHeaderError>()? {
        ProxyHeaderError::Missing => Some(Rejection::ProxyMissing),
        ProxyHeaderError::TooLong | ProxyHeaderError::Malformed => Some(Rejection::ProxyMalformed),
    }
}

const PP2_TYPE_SSL: u8 = 0x20;
const PP2_CLIENT_SSL: u8 = 0x01;
/// Long enough for most headers.
const HEADER_BYTES_EXPECTED: usize = 128;
/// Long enough for the longest `ingress.ready_path` with a query.
const CHECK_LINE_BYTES_MAX: usize = 1_024;
