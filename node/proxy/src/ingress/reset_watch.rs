//! Notices that a client has reset its connection, at the cost of one flag for each step of the connection's task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use graticule_node_runtime::world::{Reset, ResetSource};

/// Polls the future of a reset only after that has woken the task. It must always be polled by the same task.
pub(super) struct ResetWatch {
    /// `None` while it is released.
    reset: Option<Reset>,
    source: Option<Arc<dyn ResetSource>>,
    /// `None` until `reset` is first polled.
    waker: Option<Arc<FlaggingWaker>>,
}

struct FlaggingWaker {
    is_woken: AtomicBool,
    task: Waker,
}

impl ResetWatch {
    pub(super) fn new(reset: Reset, source: Option<Arc<dyn ResetSource>>) -> Self {
        Self { reset: Some(reset), source, waker: None }
    }

    /// Frees the future until the next poll. Returns `false`, and keeps it, if it could not be made again.
    pub(super) fn release(&mut self) -> bool {
        if self.source.is_none() {
            return false;
        }
        self.reset = None;
        self.waker = None;
        true
    }

    /// Ready when the connection was reset.
    #[inline]
    pub(super) fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        match &self.waker {
            Some(waker) if !waker.is_woken.load(Ordering::Acquire) => Poll::Pending,
            _ => self.poll_future(cx.waker()),
        }
    }

    #[cold]
    fn poll_future(&mut self, task: &Waker) -> Poll<()> {
        if self.reset.is_none() {
            self.reset = self.source.clone().map(ResetSource::reset);
        }
        let Some(reset) = &mut self.reset else { return Poll::Pending };
        let waker = Arc::new(FlaggingWaker { is_woken: AtomicBool::new(false), task: task.clone() });
        self.waker = Some(Arc::clone(&waker));
        reset.as_mut().poll(&mut Context::from_waker(&Waker::from(waker)))
    }
}

impl Wake for FlaggingWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}
