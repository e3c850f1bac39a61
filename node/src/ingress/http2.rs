//! Serves an HTTP/2 connection: accepts the client's requests, and detects a client that no longer
//! responds.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream};
use http::Request;

use super::responder::Responder;
use super::stream::ClientStream;

mod duplex;
mod keep_alive;
mod response;

pub(super) use keep_alive::{KeepAlive, PingTimes};
pub(super) use response::{StreamTimeouts, respond};

/// An HTTP/2 connection whose preface has been received.
pub(super) type Connection = h2::server::Connection<ClientStream, Bytes>;

/// Passes each request of one connection to `accept` until the connection closes.
pub(super) struct Requests<F> {
    connection: Connection,
    keep_alive: KeepAlive,
    accept: F,
}

impl<F: FnMut(Request<RecvStream>, Responder) + Unpin> Requests<F> {
    pub(super) fn new(connection: Connection, keep_alive: KeepAlive, accept: F) -> Self {
        Self { connection, keep_alive, accept }
    }

    /// Starts a graceful shutdown: sends GOAWAY, and completes once every request that was received has
    /// its response.
    pub(super) fn shut_down(&mut self) {
        self.connection.graceful_shutdown();
    }
}

impl<F: FnMut(Request<RecvStream>, Responder) + Unpin> Future for Requests<F> {
    type Output = Result<(), h2::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { connection, keep_alive, accept } = &mut *self;
        if keep_alive.poll_timeout(cx).is_ready() {
            tracing::debug!("client did not respond to PING in time; closing its connection");
            connection.abrupt_shutdown(Reason::NO_ERROR);
        }
        while let Some(accepted) = ready!(connection.poll_accept(cx)) {
            let (request, response) = accepted?;
            accept(request, Responder::new(response));
        }
        Poll::Ready(Ok(()))
    }
}
