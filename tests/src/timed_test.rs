//! Runs tests side by side or alone, each on one thread and with a time limit.

use std::fmt::Debug;
use std::future::Future;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use crate::now;

/// Runs a test that starts processes, beside others of its kind. It fails after `limit`.
pub fn run_test(limit: Duration, test: impl Future<Output = ()>) {
    let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
    run_within(limit, test);
}

/// Runs a test while no other one has processes. It fails after `limit`, not counting the wait for its turn.
///
/// This is for tests that depend on timing, for those whose load would delay the nodes of other tests (a
/// peer is suspect after 250 ms), and for programs that choose their own ports.
pub fn run_test_alone(limit: Duration, test: impl Future<Output = ()>) {
    let _exclusive = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
    run_within(limit, test);
}

fn run_within(limit: Duration, test: impl Future<Output = ()>) {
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
    let started_at = now();
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(last) if now() - started_at > limit => {
                panic!("timed out after {:.1} s: {what}; last: {last:?}", limit.as_secs_f64())
            }
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Held while a test runs. It works only among the tests of one process, as `cargo test` runs them.
static MACHINE: RwLock<()> = RwLock::new(());
const PAUSE: Duration = Duration::from_millis(50);
