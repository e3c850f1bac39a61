//! Runs tests side by side or alone, each on one thread and with a time limit.

use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::now;
use crate::turns::{Company, Turns};

/// Runs a test that starts processes, beside five others. It fails after `limit`, not counting the wait for its turn.
pub fn run_test(limit: Duration, test: impl Future<Output = ()>) {
    run_within(Company::Many, limit, test);
}

/// Like [`run_test`], but after those tests, and beside only two of its own kind.
///
/// This is for tests that need little CPU time but depend on timing: a peer is suspect after 250 ms. They belong to
/// the suite `timing`.
pub fn run_timing_test(limit: Duration, test: impl Future<Output = ()>) {
    run_within(Company::Few, limit, test);
}

/// Like [`run_test`], but at the end, while no other test has processes.
///
/// This is for tests that keep the cores busy or measure them, and for programs that choose their own ports. They belong
/// to the suite `timing`, unless another one runs them.
pub fn run_test_alone(limit: Duration, test: impl Future<Output = ()>) {
    run_within(Company::Nobody, limit, test);
}

fn run_within(company: Company, limit: Duration, test: impl Future<Output = ()>) {
    let _turn = MACHINE.take(company);
    // Shells usually grant 1,024 open files, which all tests of this process share.
    let limits = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limits.maximum, ..limits });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(tokio::runtime::LocalOptions::default())
        .expect("a runtime for the test");
    let started_at = now();
    let ended = runtime.block_on(async { tokio::time::timeout(limit, test).await });
    // The times that Cargo reports include the wait for the turn. `--show-output` shows this one.
    eprintln!("ran for {:.1?} in the company of {company:?}", now() - started_at);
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

/// It works only among the tests of one process, as `cargo test` runs them.
static MACHINE: Turns = Turns::new();
const PAUSE: Duration = Duration::from_millis(50);
