//! Timeouts: one that does not blame others for a stall of this node, and one that is cheap enough for every request.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

pin_project! {
    /// The future of [`within`].
    pub(crate) struct Within<F> {
        #[pin]
        future: F,
        limit: Duration,
        // Created when `future` is pending for the first time.
        alarm: Option<Pin<Box<Sleep>>>,
        is_extended: bool,
    }
}

/// Completes with the output of `future`, or with `None` after `limit`. Creates no timer if `future` is
/// ready at once.
///
/// If the timer is late, this thread has not run, and `future` has had no chance. It then gets `limit` once more.
pub(crate) fn within<F: Future>(limit: Duration, future: F) -> Within<F> {
    Within { future, limit, alarm: None, is_extended: false }
}

impl<F: Future> Future for Within<F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Some(output));
        }
        let limit = *this.limit;
        let alarm = this.alarm.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(alarm.as_mut().poll(cx));
        if *this.is_extended || alarm.deadline().elapsed() < STALL_MIN {
            return Poll::Ready(None);
        }
        *this.is_extended = true;
        alarm.as_mut().reset(Instant::now() + limit);
        alarm.as_mut().poll(cx).map(|()| None)
    }
}

/// Timers of finished waits. Using one again costs less than creating another.
#[derive(Debug, Default)]
pub(crate) struct SpareTimers(RefCell<Vec<Pin<Box<Sleep>>>>);

impl SpareTimers {
    /// Completes with the output of `future`, or with `None` after `limit`.
    pub(crate) async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let deadline = Instant::now() + limit;
        let spare = self.0.borrow_mut().pop();
        let mut timer = spare.unwrap_or_else(|| Box::pin(sleep_until(deadline)));
        // A timer that ends too early is set again. That is rare, while setting it for each request costs
        // time.
        if timer.is_elapsed() || timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        let mut future = pin!(future);
        let output = poll_fn(|cx| {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
            while timer.as_mut().poll(cx).is_ready() {
                if timer.deadline() >= deadline {
                    return Poll::Ready(None);
                }
                timer.as_mut().reset(deadline);
            }
            Poll::Pending
        });
        let output = output.await;
        let mut spare = self.0.borrow_mut();
        if spare.len() < SPARE_TIMERS_MAX {
            spare.push(timer);
        }
        output
    }
}

/// The lateness of a timer that counts as a stall.
const STALL_MIN: Duration = Duration::from_millis(100);
/// The number of unused timers that are kept.
const SPARE_TIMERS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn future_in_time_returns_its_output() {
        let started_at = Instant::now();
        assert_eq!(within(Duration::ZERO, ready(7)).await, Some(7));
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        let late = async {
            sleep(LIMIT * 9 / 10).await;
            7
        };
        assert_eq!(within(LIMIT, late).await, Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn timer_that_is_used_again_has_the_new_limit() {
        let timers = SpareTimers::default();
        for (wait, limit) in [(90, 100), (110, 120), (70, 60), (10, 20), (300, 200)] {
            let [wait, limit] = [wait, limit].map(Duration::from_millis);
            let started_at = Instant::now();
            let output = timers.within(limit, sleep(wait)).await;
            assert_eq!(output.is_some(), wait < limit);
            assert!(started_at.elapsed() < wait.min(limit) + Duration::from_millis(5));
            assert_eq!(timers.0.borrow().len(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stall_of_this_thread_extends_the_limit_once() {
        let mut waiting = pin!(within(LIMIT, pending::<u8>()));
        let mut poll = || waiting.as_mut().poll(&mut Context::from_waker(std::task::Waker::noop()));
        assert_eq!(poll(), Poll::Pending);
        for expected in [Poll::Pending, Poll::Ready(None)] {
            sleep(LIMIT * 3).await;
            assert_eq!(poll(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_future_times_out() {
        let started_at = Instant::now();
        assert_eq!(within(LIMIT, pending::<u8>()).await, None);
        assert!(
            (LIMIT..LIMIT + Duration::from_millis(5)).contains(&started_at.elapsed()),
            "{:?}",
            started_at.elapsed()
        );
    }
}
