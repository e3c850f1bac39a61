//! Keeps a write in flight until its backend responds, although its client has gone. The backend may still commit it, so a
//! hold has to wait for it.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};

use graticule_node_runtime::task;

use super::immediate::FutureResponse;
use crate::gateway::Revocable;
use crate::message::Response;
use crate::response_body::ResponseBody;

/// A future that goes on in its own task if it is dropped while its request is a write in this region.
pub(super) struct GuardedResponse {
    responding: FutureResponse,
    /// `None` without a slot, and once there is a response.
    request: Option<Revocable>,
}

impl GuardedResponse {
    #[inline]
    pub(super) fn new(responding: FutureResponse, request: Revocable) -> Self {
        Self { responding, request: Some(request) }
    }

    #[cold]
    fn abandon(&mut self, request: Revocable) {
        if std::thread::panicking() || !request.is_write_here() {
            return;
        }
        let mut responding = std::mem::replace(&mut self.responding, Box::pin(pending()));
        let finishing = poll_fn(move |cx| {
            // After a failed attempt, nobody wants it to wait for another primary.
            let is_awaited = responding.as_mut().poll(cx).is_pending() && request.is_write_here();
            if is_awaited { Poll::Pending } else { Poll::Ready(()) }
        });
        task::spawn_detached("abandoned write", finishing);
    }
}

impl From<FutureResponse> for GuardedResponse {
    fn from(responding: FutureResponse) -> Self {
        Self { responding, request: None }
    }
}

impl Future for GuardedResponse {
    type Output = Response<ResponseBody>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.responding.as_mut().poll(cx);
        if polled.is_ready() {
            self.request = None;
        }
        polled
    }
}

impl Drop for GuardedResponse {
    #[inline]
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.abandon(request);
        }
    }
}
