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

#[cfg(test)]
mod tests {
    use graticule_node_state::testing::collect;

    use super::*;

    #[tokio::test]
    async fn last_event_follows_the_queued_ones_even_if_it_is_set_later() {
        let (events, sent) = mpsc::channel(1);
        let end = Arc::new(OnceLock::new());
        let response = event_stream(sent, Arc::clone(&end));
        assert_eq!(response.headers()[header::CONTENT_TYPE], "text/event-stream");
        events.try_send(Bytes::from_static(b"first,")).unwrap();
        end.set(Bytes::from_static(b"last")).unwrap();
        drop(events);
        assert_eq!(collect(&mut response.into_body()).await.unwrap().0, b"first,last");
    }
}
