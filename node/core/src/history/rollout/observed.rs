//! Judges from the reports of one node whether a change is harmful there.

use super::report::{ChangeReport, TenantReport};
use crate::Moment;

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
    pub(super) heard: Moment,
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
        (self.last, self.heard) = (report, now);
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
}
