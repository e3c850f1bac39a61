//! A connection to a backend as one request uses it.

use std::task::Context;

use super::http1::{Http1, SpareHttp1};
use super::http2::StreamPermit;

/// An HTTP/1.1 connection, or a stream of a shared HTTP/2 connection.
#[derive(Debug)]
pub(super) enum Connection {
    /// HTTP/1.1: one request at a time. Boxed, because responses are moved with their connections.
    Http1(Box<Http1>),
    /// HTTP/2.
    Http2(StreamPermit),
}

impl Connection {
    /// Returns the connection for any worker, if it is reusable. Streams of shared ones are never kept.
    pub(super) fn into_spare(self) -> Option<SpareHttp1> {
        match self {
            Self::Http1(connection) => connection.into_spare(),
            Self::Http2(_) => None,
        }
    }

    /// Returns whether the connection is open and a request can be sent on it now.
    pub(super) fn watch(&mut self, cx: &mut Context<'_>) -> bool {
        match self {
            Self::Http1(connection) => connection.watch(cx),
            Self::Http2(_) => false,
        }
    }

    /// Releases the read buffer before the connection becomes idle.
    pub(super) fn release_buffer(&mut self) {
        if let Self::Http1(connection) = self {
            connection.release_buffer();
        }
    }

    /// Returns whether another request may use the connection, if it is still open then.
    pub(super) fn is_reusable(&mut self) -> bool {
        match self {
            Self::Http1(connection) => connection.is_reusable(),
            Self::Http2(_) => false,
        }
    }
}
