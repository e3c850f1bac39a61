//! Drives an HTTP/2 connection to a backend: its frames, its windows, and keep-alive pings.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::client::Connection;
use h2::{Ping, PingPong};
use tokio::time::{sleep_until, timeout};

use crate::upstream::connections::http2_state::ConnectionState;
use crate::upstream::connections::settings_frame::SettingsDetector;

/// Runs a connection until it ends, or the backend does not respond to a ping.
pub(super) async fn drive(mut connection: Connection<SettingsDetector, Bytes>, state: Rc<ConnectionState>) {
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
async fn keep_alive(mut pings: PingPong, state: &ConnectionState) {
    loop {
        sleep_until(state.last_read.get() + KEEP_ALIVE).await;
        // A new stream wakes the connection, and so this task.
        poll_fn(|_| if state.streams.get() > 0 { Poll::Ready(()) } else { Poll::Pending }).await;
        if state.last_read.get().elapsed() >= KEEP_ALIVE
            && !matches!(timeout(KEEP_ALIVE_TIMEOUT, pings.ping(Ping::opaque())).await, Ok(Ok(_)))
        {
            return;
        }
    }
}

/// The interval of keep-alive pings on a connection with requests, and the timeout of their responses.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);
