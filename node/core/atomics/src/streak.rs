//! Counts the consecutive failures of requests to one backend, at all workers together.

use std::time::Duration;

use crate::Moment;
use crate::atomic::{AtomicU32, AtomicU64, Ordering};

/// The number of failures since the last success. While it is zero, a success only takes one read.
#[derive(Debug, Default)]
pub struct Streak {
    /// The count, and the bit [`SUSPECTED`], so that a success clears both.
    failures: AtomicU32,
    /// The reason for the last failure, as a number defined by the caller.
    last: AtomicU32,
    /// The tenant of the last failure that a request may have provoked.
    tenant: AtomicU32,
    /// When the backend may get its next trial request if it is ejected, in microseconds.
    trial_due_us: AtomicU64,
    /// The successes of an ejected backend since its last failure.
    trials_passed: AtomicU32,
}

/// The effect of a request on the count of consecutive failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreakEvent {
    /// The failure is the first one.
    Begun,
    /// The count has reached the limit, or a multiple of it.
    Full,
    /// A request has succeeded after the count had reached the limit.
    Ended,
    /// Several consecutive requests have succeeded at an ejected backend.
    TrialsPassed,
}

impl Streak {
    /// Creates a count without failures.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a successful request.
    pub fn succeeded(&self) {
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(0, Ordering::Relaxed);
        }
    }

    /// Returns whether an ejected backend gets a trial request now. The next one is due after `pause`, or a success.
    pub fn claim_trial(&self, pause: Duration, now: Moment) -> bool {
        let due_us = self.trial_due_us.load(Ordering::Relaxed);
        let next_us = (now + pause).as_micros();
        due_us <= now.as_micros()
            && self
                .trial_due_us
                .compare_exchange(due_us, next_us, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    /// Records a successful request at an ejected backend.
    pub fn passed_trial(&self) -> Option<StreakEvent> {
        self.trial_due_us.store(0, Ordering::Relaxed);
        let passed = self.trials_passed.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        passed.is_multiple_of(TRIALS).then_some(StreakEvent::TrialsPassed)
    }

    /// Starts a new count, as after an ejection. A backend that was failing stays suspected until a request succeeds.
    pub fn start_over(&self) {
        if self.failures.load(Ordering::Relaxed) != 0 {
            self.failures.store(SUSPECTED, Ordering::Relaxed);
        }
    }

    /// Suspects a backend that was failing for the reason `why` before the node restarted.
    pub fn suspect(&self, why: u32) {
        if self.failures.load(Ordering::Relaxed) == 0 {
            self.last.store(why, Ordering::Relaxed);
        }
        self.failures.store(self.failures() | SUSPECTED, Ordering::Relaxed);
    }

    /// Returns whether no request has succeeded since an earlier series of failures.
    pub fn is_suspected(&self) -> bool {
        self.failures.load(Ordering::Relaxed) & SUSPECTED != 0
    }

    /// Records a request that failed for the reason `why`. Of `limit` consecutive failures, at whatever
    /// workers, exactly one returns [`StreakEvent::Full`]. If `limit` is greater than 1, exactly one
    /// returns [`StreakEvent::Begun`].
    pub fn failed(&self, limit: u32, why: u32) -> Option<StreakEvent> {
        self.last.store(why, Ordering::Relaxed);
        self.trials_passed.store(0, Ordering::Relaxed);
        let failures = self.failures.fetch_add(1, Ordering::Relaxed).wrapping_add(1) & !SUSPECTED;
        if failures.is_multiple_of(limit.max(1)) {
            Some(StreakEvent::Full)
        } else {
            (failures == 1).then_some(StreakEvent::Begun)
        }
    }

    /// Records a failure at a backend that tenants share, which the request of `tenant` may have provoked. It counts
    /// only if the failure before was another tenant's, so that one tenant never causes [`StreakEvent::Full`].
    pub fn failed_for(&self, tenant: u32, limit: u32, why: u32) -> Option<StreakEvent> {
        let is_repeated = self.tenant.swap(tenant, Ordering::Relaxed) == tenant && self.failures() > 0;
        if is_repeated { None } else { self.failed(limit.max(2), why) }
    }

    /// Returns the number of failures since the last success, for reports.
    pub fn failures(&self) -> u32 {
        self.failures.load(Ordering::Relaxed) & !SUSPECTED
    }

    /// Returns the reason for the last failure; 0 if there was none.
    pub fn last(&self) -> u32 {
        self.last.load(Ordering::Relaxed)
    }
}

const SUSPECTED: u32 = 1 << 31;
/// A backend that fails only some requests passes single trials.
const TRIALS: u32 = 3;

#[cfg(all(test, not(loom)))]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn suspicion_outlasts_a_new_count_and_ends_with_a_success() {
        let streak = Streak::new();
        streak.start_over();
        assert!(!streak.is_suspected(), "it was not failing");
        streak.failed(2, 1);
        streak.start_over();
        assert_eq!((streak.is_suspected(), streak.failures()), (true, 0));
        let events = [streak.failed(3, 1), streak.failed(3, 1), streak.failed(3, 1)];
        assert_eq!(events, [Some(StreakEvent::Begun), None, Some(StreakEvent::Full)]);
        streak.succeeded();
        assert!(!streak.is_suspected());
    }

    #[test]
    fn trials_pause_after_a_failure_and_pass_with_three_successes_in_a_row() {
        let streak = Streak::new();
        let claim = |ms| streak.claim_trial(Duration::from_secs(2), Moment::from_millis(ms));
        assert_eq!([1_000, 2_999, 3_000].map(claim), [true, false, true]);
        assert_eq!(streak.passed_trial(), None);
        assert!(claim(3_001));
        streak.failed(5, 1);
        assert!(!claim(3_002));
        let events = [streak.passed_trial(), streak.passed_trial(), streak.passed_trial()];
        assert_eq!(events, [None, None, Some(StreakEvent::TrialsPassed)]);
    }

    #[test]
    fn failures_of_a_shared_backend_must_come_from_several_tenants() {
        let streak = Streak::new();
        assert!((0..100).all(|_| streak.failed_for(7, 1, 500) != Some(StreakEvent::Full)));
        let events = [8, 8, 7].map(|tenant| streak.failed_for(tenant, 3, 500));
        assert_eq!(events, [None, None, Some(StreakEvent::Full)]);
    }

    proptest! {
        #[test]
        fn limit_is_returned_once(outcomes in prop::collection::vec(any::<bool>(), 0..100), limit in 1u32..8) {
            let streak = Streak::new();
            let mut row = 0;
            for success in outcomes {
                if success {
                    streak.succeeded();
                    row = 0;
                } else {
                    row += 1;
                    let expected = if row % limit == 0 { Some(StreakEvent::Full) } else { (row == 1).then_some(StreakEvent::Begun) };
                    prop_assert_eq!(streak.failed(limit, row), expected);
                    prop_assert_eq!(streak.last(), row);
                }
                prop_assert_eq!(streak.failures(), row);
            }
        }
    }
}
