//! Notifies the connections of one worker when the node shuts down.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The shutdown signal of a worker, or of one connection. Clones share the same state. Checking it costs only the read of a
/// flag.
#[derive(Debug, Clone, Default)]
pub struct ShutdownSignal(Rc<State>);

#[derive(Debug, Default)]
struct State {
    started: Cell<bool>,
    /// The wakers of waiting connections by number, so that each can remove its own.
    waiting: RefCell<BTreeMap<u64, Waker>>,
    numbered: Cell<u64>,
}

/// Completes when the worker begins to shut down.
#[derive(Debug)]
pub(crate) struct ShutdownStarted {
    shutdown: ShutdownSignal,
    number: u64,
    /// The waker that is registered in the table.
    waker: Option<Waker>,
}

impl ShutdownSignal {
    pub(crate) fn begin(&self) {
        self.0.started.set(true);
        let waiting = self.0.waiting.take();
        waiting.into_values().for_each(Waker::wake);
    }

    pub(crate) fn has_started(&self) -> bool {
        self.0.started.get()
    }

    /// Returns a future that completes when the shutdown begins.
    pub(crate) fn started(&self) -> ShutdownStarted {
        let number = self.0.numbered.get() + 1;
        self.0.numbered.set(number);
        ShutdownStarted { shutdown: self.clone(), number, waker: None }
    }
}

impl Future for ShutdownStarted {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.shutdown.has_started() {
            return Poll::Ready(());
        }
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
            self.shutdown.0.waiting.borrow_mut().insert(self.number, cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for ShutdownStarted {
    fn drop(&mut self) {
        if self.waker.is_some() {
            self.shutdown.0.waiting.borrow_mut().remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::run;

    use super::*;

    #[test]
    fn all_waiters_are_woken_and_removed() {
        run(async {
            let shutdown = ShutdownSignal::default();
            let waiting: Vec<_> = (0..3).map(|_| shutdown.started()).collect();
            let gone = async {
                let started = shutdown.started();
                tokio::time::timeout(std::time::Duration::from_millis(1), started).await
            };
            assert!(gone.await.is_err());
            let all = async {
                for started in waiting {
                    started.await;
                }
            };
            let telling = async {
                tokio::task::yield_now().await;
                assert_eq!(shutdown.0.waiting.borrow().len(), 1, "the futures are awaited in turn");
                shutdown.begin();
            };
            tokio::join!(all, telling);
            shutdown.started().await;
            assert!(shutdown.0.waiting.borrow().is_empty());
        });
    }
}
