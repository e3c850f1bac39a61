//! Responses of server-sent events.
//!
//! The events are encoded once, and all clients share the bytes. `axum::response::sse` would copy every
//! event for each client.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

/// Responds with the events from `sent`. When their sender is dropped, `end` follows, if it is set.
pub(super) fn event_stream(mut sent: mpsc::Receiver<Bytes>, end: Arc<OnceLock<Bytes>>) -> Response {
    let events = stream::poll_fn(move |cx| sent.poll_recv(cx));
    let last = stream::once(async move { end.get().cloned() }).filter_map(std::future::ready);
    let kind = [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store")];
    (kind, Body::from_stream(events.chain(last).map(Ok::<_, Infallible>))).into_response()
}
