//! The health of one backend according to one check, and when the next check is due.

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::HealthCheck;

/// The health of a check target.
///
/// A target counts as healthy until its first result, so that a node that has just started sends
/// requests to all backends rather than to none. The first result takes effect immediately. After that,
/// [`HealthCheck::fall`] consecutive failures make a healthy target fail, and [`HealthCheck::rise`]
/// consecutive successes make a failed target healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Health {
    status: HealthStatus,
    /// Consecutive results that contradict `status`.
    against: u32,
    checking: bool,
    due: Moment,
}

/// A change of a target's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transition {
    /// The target has failed. It was healthy or unknown before.
    Failed,
    /// The target is healthy again.
    Recovered,
}

/// The health according to the results so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthStatus {
    /// There is no result yet.
    Unknown,
    Healthy,
    Failed,
}

impl Health {
    /// Creates an unknown health. The first check is due at `first`.
    pub fn new(first: Moment) -> Self {
        Self { status: HealthStatus::Unknown, against: 0, checking: false, due: first }
    }

    /// Carries the health over to a check with another schedule, which is first due at `first`.
    pub(crate) fn rescheduled(self, first: Moment) -> Self {
        Self { against: 0, checking: false, due: first, ..self }
    }

    /// Returns whether the target may receive requests.
    pub fn is_healthy(&self) -> bool {
        self.status != HealthStatus::Failed
    }

    /// Returns the health according to the results so far.
    pub(super) fn health_status(&self) -> HealthStatus {
        self.status
    }

    /// Returns when the next check is due; `None` while one is running.
    pub fn poll_timeout(&self) -> Option<Moment> {
        (!self.checking).then_some(self.due)
    }

    /// Handles the start of a check. The next one is due an interval later, or when this one ends if
    /// that is later.
    pub(crate) fn handle_start(&mut self, check: &HealthCheck, now: Moment) {
        self.checking = true;
        self.due = now + check.interval;
    }

    /// Handles the result of a check. Returns whether the target has failed or recovered.
    pub fn handle_result(&mut self, check: &HealthCheck, success: bool) -> Option<Transition> {
        self.checking = false;
        let (confirms, needed) = match self.status {
            HealthStatus::Unknown => (false, 1),
            HealthStatus::Healthy => (success, check.fall),
            HealthStatus::Failed => (!success, check.rise),
        };
        self.against = if confirms { 0 } else { self.against.saturating_add(1) };
        if !confirms && self.against >= needed { self.set_health_status(success) } else { None }
    }

    fn set_health_status(&mut self, healthy: bool) -> Option<Transition> {
        let before = self.is_healthy();
        self.status = if healthy { HealthStatus::Healthy } else { HealthStatus::Failed };
        self.against = 0;
        match (before, healthy) {
            (true, false) => Some(Transition::Failed),
            (false, true) => Some(Transition::Recovered),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    const START: Moment = Moment::from_millis(1_000);

    fn check(fall: u32, rise: u32) -> HealthCheck {
        HealthCheck {
            interval: Duration::from_secs(5),
            fall,
            rise,
            ..HealthCheck::http("/healthz", "backend")
        }
    }

    fn after(results: &[bool]) -> Health {
        let mut health = Health::new(START);
        for success in results {
            health.handle_result(&check(3, 2), *success);
        }
        health
    }

    #[test]
    fn unknown_target_is_healthy_until_first_result() {
        assert!(Health::new(START).is_healthy());
        assert!(after(&[true]).is_healthy());
        assert!(!after(&[false]).is_healthy());
        assert_eq!(Health::new(START).handle_result(&check(3, 2), false), Some(Transition::Failed));
        assert_eq!(Health::new(START).handle_result(&check(3, 2), true), None);
    }

    #[test]
    fn target_fails_after_third_consecutive_failure() {
        let mut health = after(&[true, false, false]);
        assert!(health.is_healthy());
        assert_eq!(health.handle_result(&check(3, 2), false), Some(Transition::Failed));
        assert!(!health.is_healthy());
    }

    #[test]
    fn success_resets_count_of_failures() {
        assert!(after(&[true, false, false, true, false, false]).is_healthy());
        assert!(!after(&[true, false, false, true, false, false, false]).is_healthy());
    }

    #[test]
    fn target_recovers_after_second_consecutive_success() {
        let mut health = after(&[false, true, false, true]);
        assert!(!health.is_healthy());
        assert_eq!(health.handle_result(&check(3, 2), true), Some(Transition::Recovered));
        assert!(health.is_healthy());
    }

    #[test]
    fn check_longer_than_interval_is_not_started_twice() {
        let mut health = Health::new(START);
        assert_eq!(health.poll_timeout(), Some(START));
        health.handle_start(&check(3, 2), START);
        assert_eq!(health.poll_timeout(), None);
        health.handle_result(&check(3, 2), true);
        assert_eq!(health.poll_timeout(), Some(START + Duration::from_secs(5)));
    }

    #[test]
    fn new_schedule_keeps_health_but_not_count() {
        let later = START + Duration::from_mins(1);
        let mut failed = after(&[false, true]).rescheduled(later);
        assert!(!failed.is_healthy());
        assert_eq!(failed.poll_timeout(), Some(later));
        assert_eq!(failed.handle_result(&check(3, 2), true), None);
        assert_eq!(failed.handle_result(&check(3, 2), true), Some(Transition::Recovered));
    }

    proptest! {
        /// The health only depends on the results: the last run of `fall` failures or `rise` successes
        /// decides, and before that the first result.
        #[test]
        fn health_follows_last_decisive_run(
            results in prop::collection::vec(any::<bool>(), 0..40),
            fall in 1_u32..5,
            rise in 1_u32..5,
        ) {
            let check = check(fall, rise);
            let mut health = Health::new(START);
            let mut expected = true;
            for (at, success) in results.iter().enumerate() {
                let run = results[..=at].iter().rev().take_while(|result| *result == success).count();
                let needed = if *success { rise } else { fall } as usize;
                if at == 0 || run >= needed {
                    expected = *success;
                }
                let before = health.is_healthy();
                let transition = health.handle_result(&check, *success);
                prop_assert_eq!(health.is_healthy(), expected);
                prop_assert_eq!(transition.is_some(), before != expected);
            }
        }
    }
}
