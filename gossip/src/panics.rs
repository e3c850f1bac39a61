//! Converts panics inside a library to errors, so that the node keeps running.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures_util::FutureExt;

/// The error of a call that panicked. Data that it was modifying may be inconsistent and should be
/// discarded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Panicked;

/// Calls `call` and catches panics.
pub(crate) fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, Panicked> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|_| Panicked)
}

/// Awaits `future` and catches panics.
pub(crate) async fn catch_panic_in_future<F: Future>(future: F) -> Result<F::Output, Panicked> {
    AssertUnwindSafe(future).catch_unwind().await.map_err(|_| Panicked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_in_a_call_becomes_an_error() {
        assert_eq!(catch_panic(|| 7), Ok(7));
        assert_eq!(catch_panic(|| -> u8 { panic!("on purpose") }), Err(Panicked));
    }

    #[tokio::test]
    async fn panic_after_an_await_becomes_an_error() {
        let later = async |fails: bool| {
            tokio::task::yield_now().await;
            assert!(!fails, "on purpose");
            7
        };
        assert_eq!(catch_panic_in_future(later(false)).await, Ok(7));
        assert_eq!(catch_panic_in_future(later(true)).await, Err(Panicked));
    }
}
