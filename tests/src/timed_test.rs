//! Runs tests one at a time, on one thread, and with a time limit.

use std::fmt::Debug;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::now;

/// Runs a test that starts processes. Other tests of the same binary wait until it ends, and it fails
/// after `limit`.
pub fn run_test(limit: Duration, test: impl Future<Output = ()>) {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(tokio::runtime::LocalOptions::default())
        .expect("a runtime for the test");
    let ended = runtime.block_on(async { tokio::time::timeout(limit, test).await });
    assert!(ended.is_ok(), "the test did not finish within {} s", limit.as_secs());
}

/// Calls `ask` until it returns `Ok`. Panics with the last `Err` after `limit`.
pub async fn eventually<T, E: Debug>(
    what: &str,
    limit: Duration,
    mut ask: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let begun = now();
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(last) if now() - begun > limit => {
                panic!("timed out after {:.1} s: {what}; last: {last:?}", limit.as_secs_f64())
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Held while a test runs, because concurrent tests would slow each other down.
static ALONE: Mutex<()> = Mutex::new(());
const PAUSE: Duration = Duration::from_millis(50);
