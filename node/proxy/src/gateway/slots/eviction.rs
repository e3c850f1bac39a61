//! Cancels the work on a response when its request is evicted.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use graticule_node_routing::slots::RequestId;
use pin_project_lite::pin_project;

use super::Slots;

/// One request that may be evicted.
#[derive(Debug)]
pub(in crate::gateway) struct Eviction {
    slots: Rc<Slots>,
    id: RequestId,
}

pin_project! {
    /// The future of [`Eviction::unless_evicted`]. Not an async block, which would hold `response`
    /// twice.
    pub(in crate::gateway) struct UnlessEvicted<'e, F> {
        eviction: &'e Eviction,
        #[pin]
        response: F,
    }
}

impl Eviction {
    pub(super) fn new(slots: Rc<Slots>, id: RequestId) -> Self {
        Self { slots, id }
    }

    /// Completes with the output of `response`, or with `None` if the request is evicted first.
    pub(in crate::gateway) fn unless_evicted<F: Future>(&self, response: F) -> UnlessEvicted<'_, F> {
        UnlessEvicted { eviction: self, response }
    }
}

impl<F: Future> Future for UnlessEvicted<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let this = self.project();
        let Eviction { slots, id } = this.eviction;
        if slots.requests.borrow().is_evicted(*id) {
            return Poll::Ready(None);
        }
        let polled = this.response.poll(cx);
        if polled.is_pending() {
            slots.update(*id, |flow| flow.set_task(cx.waker()));
        }
        polled.map(Some)
    }
}
