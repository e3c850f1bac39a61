//! Judges from the reports of one node whether a change is harmful there.

use graticule_node_shared::Moment;

use super::report::{ChangeReport, TenantReport};

/// The reports of one node.
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// The first report that this leader has received.
    first: Option<ChangeReport>,
    /// The last report before the change was active there, or the first one.
    before: Option<ChangeReport>,
    /// When the change was first reported as active.
    pub(super) active: Option<Moment>,
    last: ChangeReport,
    /// When the last report was received.
    pub(super) reported_at: Moment,
}

/// The requests of one tenant in a period, and how many of them failed.
#[derive(Debug, Clone, Copy, Default)]
struct Outcomes {
    requests: u64,
    failures: u64,
}

impl Observed {
    /// Adds a report that was received at `now`.
    pub(super) fn add(&mut self, report: ChangeReport, now: Moment) {
        if report.is_active {
            self.active.get_or_insert(now);
        }
        self.first.get_or_insert_with(|| report.clone());
        // What has failed before this node led is not necessarily due to the change.
        if !report.is_active || self.before.is_none() {
            self.before = Some(report.clone());
        }
        self.last = report;
        self.reported_at = now;
    }

    /// Returns the number of requests for the tenants since the start of the node.
    pub(super) fn all_requests(&self) -> u64 {
        self.last.requests()
    }

    /// Returns the number of requests that have used the change.
    pub(super) fn requests_with_change(&self) -> u64 {
        (0..self.last.tenants.len()).map(|at| self.since_activation(at).requests).sum()
    }

    /// Returns why the change is harmful at this node, if it is.
    pub(super) fn complaint(&self) -> Option<String> {
        let mut tenants = 0..self.last.tenants.len();
        self.last.refusal.clone().or_else(|| tenants.find_map(|at| self.complaint_of(at)))
    }

    fn complaint_of(&self, at: usize) -> Option<String> {
        if self.has_lost_backends(at) {
            // Other regions may serve the requests as long as they have the previous documents.
            return Some("no backend in its region is usable since the change".to_owned());
        }
        let outcomes @ Outcomes { requests, failures } = self.since_activation(at);
        let is_worse = outcomes.failure_share() > self.usual_failures(at) + FAILURE_SHARE_MAX;
        (failures >= FAILURES_MIN && is_worse)
            .then(|| format!("{failures} of {requests} requests failed since the change"))
    }

    fn has_lost_backends(&self, at: usize) -> bool {
        let had_backends = self.before.as_ref().is_some_and(|before| !before.tenant(at).lacks_backends);
        self.active.is_some() && self.last.tenant(at).lacks_backends && had_backends
    }

    /// Returns the requests and failures of a tenant since the change became active.
    fn since_activation(&self, at: usize) -> Outcomes {
        if self.active.is_none() {
            return Outcomes::default();
        }
        let before = self.before.as_ref().map(|before| before.tenant(at)).unwrap_or_default();
        Outcomes::between(before, self.last.tenant(at))
    }

    /// Returns the share of a tenant's requests that failed before the change: during the rollout, or since the
    /// start of the node if that is more.
    fn usual_failures(&self, at: usize) -> f64 {
        let Some(before) = &self.before else { return 0.0 };
        let share_since = |start| Outcomes::between(start, before.tenant(at)).failure_share();
        share_since(self.first.as_ref().unwrap_or(before).tenant(at))
            .max(share_since(TenantReport::default()))
    }
}

impl Outcomes {
    fn between(earlier: TenantReport, later: TenantReport) -> Self {
        Self {
            requests: later.requests.saturating_sub(earlier.requests),
            failures: later.failures.saturating_sub(earlier.failures),
        }
    }

    fn failure_share(self) -> f64 {
        self.failures as f64 / self.requests.max(1) as f64
    }
}

/// Fewer failures are no complaint, because single requests always fail.
const FAILURES_MIN: u64 = 5;
/// How much the share of failed requests may rise.
const FAILURE_SHARE_MAX: f64 = 0.05;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_tenant_does_not_hide_the_failures_of_another() {
        let mut observed = Observed::default();
        let busy = |requests| TenantReport { requests, ..TenantReport::default() };
        observed.before =
            Some(ChangeReport { tenants: vec![busy(1_000), busy(10)], ..ChangeReport::default() });
        observed.active = Some(Moment::from_millis(0));
        observed.last.tenants =
            vec![busy(9_000), TenantReport { requests: 20, failures: 10, lacks_backends: false }];
        assert_eq!(observed.complaint().as_deref(), Some("10 of 10 requests failed since the change"));
    }

    /// Returns a report about one tenant.
    fn report(is_active: bool, requests: u64, failures: u64) -> ChangeReport {
        let tenants = vec![TenantReport { requests, failures, lacks_backends: false }];
        ChangeReport { is_active, refusal: None, tenants }
    }

    fn observed(reports: impl IntoIterator<Item = ChangeReport>) -> Observed {
        let mut observed = Observed::default();
        for (second, report) in (1..).zip(reports) {
            observed.add(report, Moment::from_millis(second * 1_000));
        }
        observed
    }

    #[test]
    fn five_failures_are_a_complaint_and_four_are_not() {
        let is_harmful = |failures| {
            observed([report(false, 0, 0), report(true, failures, failures)]).complaint().is_some()
        };
        assert_eq!([4, 5].map(is_harmful), [false, true]);
    }

    #[test]
    fn share_of_failures_must_rise_by_more_than_five_points() {
        let is_harmful = |usual, new| {
            observed([report(false, 1_000, usual), report(true, 2_000, usual + new)]).complaint().is_some()
        };
        assert_eq!([is_harmful(0, 50), is_harmful(0, 51)], [false, true]);
        assert_eq!([is_harmful(300, 349), is_harmful(300, 351)], [false, true]);
    }

    #[test]
    fn failures_are_usual_if_they_have_begun_shortly_before_the_change() {
        let healthy = report(false, 100_000, 0);
        let failing = report(false, 100_100, 50);
        let is_harmful = |failures: u64| {
            observed([healthy.clone(), failing.clone(), report(true, 100_200, 50 + failures)])
                .complaint()
                .is_some()
        };
        assert_eq!([50, 60].map(is_harmful), [false, true]);
    }

    #[test]
    fn node_that_does_not_use_the_change_has_no_requests_with_it() {
        let mut broken = report(false, 200, 100);
        broken.tenants[0].lacks_backends = true;
        let observed = observed([report(false, 100, 0), broken]);
        assert_eq!((observed.complaint(), observed.requests_with_change()), (None, 0));
        assert_eq!(observed.all_requests(), 200);
    }

    #[test]
    fn counters_that_begin_again_after_a_restart_are_no_complaint() {
        let observed = observed([report(false, 1_000, 20), report(true, 10, 0)]);
        assert_eq!((observed.complaint(), observed.requests_with_change()), (None, 0));
    }

    #[test]
    fn change_is_active_since_the_first_report_that_says_so() {
        let observed = observed([report(false, 5, 0), report(true, 8, 0), report(true, 12, 0)]);
        assert_eq!(
            (observed.active, observed.reported_at),
            (Some(Moment::from_millis(2_000)), Moment::from_millis(3_000))
        );
        assert_eq!(observed.requests_with_change(), 7);
    }

    #[test]
    fn tenant_that_the_change_adds_is_judged_from_its_first_request() {
        let observed = observed([ChangeReport::default(), report(true, 6, 5)]);
        assert_eq!(observed.complaint().as_deref(), Some("5 of 6 requests failed since the change"));
    }
}
