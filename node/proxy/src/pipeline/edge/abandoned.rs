//! Keeps a write in flight until its backend responds, although its client has gone. The backend may still commit it, so a
//! hold has to wait for it.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use graticule_node_runtime::task;

use super::immediate::FutureResponse;
use crate::gateway::Revocable;
use crate::message::Response;
use crate::response_body::ResponseBody;

/// `None` once there is a response.
struct Guarded(Option<(FutureResponse, Revocable)>);

/// Returns a future that goes on in its own task if it is dropped while `request` is a write in this region.
#[cold]
pub(super) fn guard(response: FutureResponse, request: Revocable) -> FutureResponse {
    Box::pin(Guarded(Some((response, request))))
}

impl Future for Guarded {
    type Output = Response<ResponseBody>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some((responding, _)) = &mut self.0 else { return Poll::Pending };
        let response = ready!(responding.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(response)
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        let Some((mut responding, request)) = self.0.take() else { return };
        if std::thread::panicking() || !request.is_write_here() {
            return;
        }
        let finishing = poll_fn(move |cx| {
            // After a failed attempt, nobody wants it to wait for another primary.
            let is_awaited = responding.as_mut().poll(cx).is_pending() && request.is_write_here();
            if is_awaited { Poll::Pending } else { Poll::Ready(()) }
        });
        task::spawn_detached("abandoned write", finishing);
    }
}
