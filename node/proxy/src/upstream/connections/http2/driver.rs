//! Drives an HTTP/2 connection to a backend: its frames, its windows, and keep-alive pings.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::Connection;
use h2::{Ping, PingPong};
use tokio::time::{sleep_until, timeout};

use crate::upstream::connections::frame_observer::FrameObserver;
use crate::upstream::connections::http2_state::ConnectionState;

/// Runs a connection until it ends, or the backend does not respond to a ping.
pub(super) async fn drive(mut connection: Connection<FrameObserver, Bytes>, state: Rc<ConnectionState>) {
    let Some(pings) = connection.ping_pong() else { return };
    state.windows.register_driver().await;
    let frames = poll_fn(|cx| {
        loop {
            let polled = Pin::new(&mut connection).poll(cx);
            if polled.is_ready() || !state.windows.apply(&mut connection) {
                return polled;
            }
        }
    });
    tokio::select! {
        biased;
        ended = frames => {
            if let Err(error) = ended {
                tracing::debug!(%error, "backend connection ended");
            }
        }
        () = keep_alive(pings, &state) => {
            tracing::debug!("backend did not respond to PING in time; closing its connection");
        }
    }
}

/// Pings a backend that has requests and is silent. Completes when it does not respond in time.
///
/// gRPC servers close the connection of a client that pings more than once in five minutes, and forget its pings
/// whenever they send a part of a response (gRFC A8).
async fn keep_alive(mut pings: PingPong, state: &ConnectionState) {
    loop {
        let silence = || if state.may_ping.get() { FIRST_PING_SILENCE } else { FURTHER_PING_SILENCE };
        let waited_for = silence();
        let mut due = pin!(sleep_until(state.last_read.get() + waited_for));
        // New streams and frames wake the connection, and so this task.
        poll_fn(|cx| {
            let is_due = due.as_mut().poll(cx).is_ready() && state.streams.get() > 0;
            if is_due || silence() != waited_for { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        if state.last_read.get().elapsed() < silence() {
            continue;
        }
        if !matches!(timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
        // Frames that precede the acknowledgement may have been sent before the backend got the ping.
        state.may_ping.set(false);
    }
}

/// How long a connection with requests is silent before its first ping after a part of a response.
const FIRST_PING_SILENCE: Duration = Duration::from_secs(10);
/// How long it is silent before each further ping.
const FURTHER_PING_SILENCE: Duration = Duration::from_secs(310);
/// How long a backend may take to acknowledge a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
