//! Reads the PROXY header, in which a load balancer names the client of a connection.

use std::io;
use std::net::IpAddr;

use graticule_node_core::proxy_protocol::{NextRead, ProxyHeaderError, next_read, source};
use graticule_node_core::shared::Rejection;
use tokio::io::AsyncReadExt;

use crate::world::Stream;

/// Reads a PROXY header and nothing after it. Returns the client's address, or `None` if the load
/// balancer itself is the client. The caller must set a deadline.
pub(super) async fn read(stream: &mut Stream) -> io::Result<Option<IpAddr>> {
    let mut header = Vec::with_capacity(HEADER_BYTES_EXPECTED);
    loop {
        let from = header.len();
        let to = match next_read(&header).map_err(io::Error::other)? {
            NextRead::Nothing => return source(&header).map_err(io::Error::other),
            NextRead::Bytes(all) => all,
            NextRead::Line => from + 1,
        };
        header.resize(to, 0);
        stream.read_exact(&mut header[from..]).await?;
    }
}

/// Returns the reason that is counted for an invalid header; `None` if the load balancer has
/// disconnected.
pub(super) fn rejection(error: &io::Error) -> Option<Rejection> {
    match error.get_ref()?.downcast_ref::<ProxyHeaderError>()? {
        ProxyHeaderError::Missing => Some(Rejection::ProxyMissing),
        ProxyHeaderError::TooLong | ProxyHeaderError::Malformed => Some(Rejection::ProxyMalformed),
    }
}

/// Long enough for most headers.
const HEADER_BYTES_EXPECTED: usize = 128;
