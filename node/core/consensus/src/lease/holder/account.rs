//! One budget at its holder: demand, lease, and the refill of the bucket that follows from them.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::BudgetLimit;
use graticule_node_routing::budget::{BudgetKey, Census, Enforcement, Limiter, Reading};
use graticule_node_shared::{Moment, Quota, Refill, TokenBucket};

use super::traffic::Traffic;
use crate::lease::messages::{Grant, Listing, ReignId};
use crate::lease::portion::{Demand, Portion, WHOLE};
use crate::lease::rules::{Rule, enforced};

/// What all accounts of a node depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Circumstances {
    /// The number of equal shares.
    pub(super) nodes: u32,
    pub(super) has_history: bool,
    pub(super) clocks_agree: bool,
}

#[derive(Debug)]
pub(super) struct Account {
    limiter: Arc<Limiter>,
    limit: BudgetLimit,
    traffic: Traffic,
    /// The number of nodes that need no equal share, because their regions never charge the budget.
    outsiders: u32,
    /// The demand in the last ask that listed the budget.
    reported: Option<Demand>,
    /// The last lease, which may have ended.
    lease: Option<Lease>,
    /// The last portion since the node had its fair one. A budget that is not strict continues with
    /// at least this much.
    last_portion: Portion,
    /// Whether the budget is to be listed in the next ask.
    is_outdated: bool,
    /// Under which circumstances the bucket was last set for this limit, and when.
    applied: Option<(Circumstances, Moment)>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    portion: Portion,
    reign: Option<ReignId>,
    until: Moment,
    /// Whether the node has had its fair portion since it was last without a lease.
    is_established: bool,
}

impl Account {
    pub(super) fn new(limiter: Arc<Limiter>, now: Moment) -> Self {
        Self {
            limit: limiter.budget.limit,
            limiter,
            traffic: Traffic::new(now),
            outsiders: 0,
            reported: None,
            lease: None,
            last_portion: Portion::NONE,
            is_outdated: false,
            applied: None,
        }
    }

    pub(super) fn key(&self) -> &BudgetKey {
        &self.limiter.key
    }

    /// Continues with `limiter` if it has the same bucket, and closes the account otherwise.
    pub(super) fn continue_with(self, limiter: &Arc<Limiter>, now: Moment) -> Option<Self> {
        if !Arc::ptr_eq(&self.limiter.meter, &limiter.meter) {
            self.close(now);
            return None;
        }
        let limit = limiter.budget.limit;
        let is_outdated = self.is_listed();
        Some(Self { limiter: Arc::clone(limiter), limit, is_outdated, applied: None, ..self })
    }

    /// Empties the bucket, because its lease is not reported any more.
    pub(super) fn close(self, now: Moment) {
        self.limiter.meter.bucket.set(Refill::default(), now);
    }

    pub(super) fn count_outsiders(&mut self, census: &Census) {
        let outsiders = census.outside(self.limiter.regions.as_deref());
        if outsiders != self.outsiders {
            self.outsiders = outsiders;
            self.applied = None;
        }
    }

    pub(super) fn sample(&mut self, circumstances: Circumstances, now: Moment) {
        let is_active = self.traffic.sample(&self.limiter.meter, self.quota(), now);
        let is_applied = self.applied.is_some_and(|(under, at)| {
            under == circumstances && now.since(at) < TokenBucket::REFILL_TIME_MAX / 2
        });
        let is_leased = self.lease.is_some_and(|lease| now < lease.until);
        // Most budgets are idle most of the time.
        if is_applied && is_leased == self.lease.is_some() && !is_active {
            return;
        }
        if self.needed().is_none() {
            self.is_outdated |= is_leased;
            self.lease = None;
            self.last_portion = Portion::NONE;
        }
        self.lease.take_if(|_| !is_leased);
        self.apply(circumstances, now);
    }

    /// Sets the bucket and the gauges.
    pub(super) fn apply(&mut self, circumstances: Circumstances, now: Moment) {
        self.applied = Some((circumstances, now));
        let [demand, usage] = self.traffic.averages().map(|per_second| per_second as f32);
        let mut reading = Reading { demand, usage, ..Reading::default() };
        if let Some(quota) = self.quota() {
            let (enforcement, portion, until) = self.spendable(quota, circumstances);
            let per_second = quota.rate.per_second() * portion.fraction();
            let refill = Refill { per_second, capacity: portion.burst.min(quota.burst), until };
            if !enforced(Rule::GrowthAddsNoTokens) {
                self.limiter.meter.bucket.set(Refill { per_second: 1e6, ..refill }, now - RENEWAL_MARGIN);
            }
            self.limiter.meter.bucket.set(refill, now);
            reading.enforcement = enforcement;
            reading.share = portion.fraction() as f32;
        }
        self.limiter.meter.publish(reading);
    }

    /// Returns what the node may spend, and until when.
    fn spendable(&self, quota: Quota, circumstances: Circumstances) -> (Enforcement, Portion, Moment) {
        let equal = Portion::equal(quota.burst, circumstances.nodes.saturating_sub(self.outsiders));
        let exact = if circumstances.clocks_agree { Enforcement::Exact } else { Enforcement::Approximate };
        match self.lease {
            _ if !circumstances.has_history => (Enforcement::Approximate, equal, Moment::MAX),
            Some(lease) if self.is_strict() && lease.portion.is_usable() => {
                (exact, lease.portion, lease.until)
            }
            _ if self.is_strict() => (Enforcement::NoLease, Portion::NONE, Moment::default()),
            Some(lease) if lease.is_established => (exact, lease.portion, Moment::MAX),
            _ if self.needed().is_none() => (Enforcement::Idle, equal, Moment::MAX),
            partial => {
                let leased = partial.map_or(Portion::NONE, |lease| lease.portion);
                (Enforcement::Approximate, self.last_portion.max(equal).max(leased), Moment::MAX)
            }
        }
    }

    /// Returns whether it has neither recent requests nor anything to do with the steward.
    pub(super) fn is_idle(&self) -> bool {
        !self.traffic.is_active() && self.lease.is_none() && !self.is_listed()
    }

    /// Returns whether the node wants a lease, or has to report that it has dropped one.
    pub(super) fn is_listed(&self) -> bool {
        self.is_outdated || self.needed().is_some()
    }

    /// Returns whether a listed budget belongs into the next ask.
    pub(super) fn is_due(&self, reign: Option<ReignId>, now: Moment) -> bool {
        let [needed, reported] =
            [self.needed(), self.reported].map(|demand| demand.unwrap_or_default().current);
        let Some(lease) = self.lease else { return true };
        // Small demands fluctuate a lot, which does not matter while they are far below the share.
        let has_changed =
            needed.abs_diff(reported) > reported / 5 && needed.max(reported) > lease.portion.share / 2;
        self.is_outdated || has_changed || lease.reign != reign || lease.until.since(now) <= RENEWAL_MARGIN
    }

    /// Orders budgets that are due if they do not fit into one ask: those with requests come first, and
    /// then those whose leases end first.
    pub(super) fn priority(&self, now: Moment) -> (bool, Moment) {
        let until = self.lease.map_or(now, |lease| lease.until);
        (self.needed() == Some(Demand::default()) || until.since(now) > RENEWAL_MARGIN, until)
    }

    pub(super) fn holds_from_other_reign(&self, reign: Option<ReignId>, now: Moment) -> bool {
        self.lease.is_some_and(|lease| now < lease.until && lease.reign != reign)
    }

    /// Returns the entry for an ask.
    pub(super) fn list(&mut self, now: Moment) -> Option<Listing> {
        let burst = self.quota()?.burst;
        // It stays due until the ask is answered.
        self.reported = self.needed();
        self.is_outdated = true;
        let held = self.lease.filter(|lease| now < lease.until).map_or(Portion::NONE, |lease| lease.portion);
        Some(Listing { key: self.key().clone(), burst, held, demand: self.reported })
    }

    /// Replaces the lease. [`apply`](Self::apply) must follow.
    pub(super) fn accept(
        &mut self,
        Grant { portion, is_partial }: Grant,
        reign: Option<ReignId>,
        until: Moment,
    ) {
        let portion = Portion { share: portion.share.min(WHOLE), ..portion };
        let before = self.lease.take();
        // Others get what this node has given up only after it has reported the smaller portion.
        self.is_outdated = is_partial || before.is_some_and(|before| portion.is_short_of(before.portion));
        if self.reported.and(self.needed()).is_some() {
            let is_established =
                portion.is_usable() && (!is_partial || before.is_some_and(|before| before.is_established));
            self.lease = Some(Lease { portion, reign, until, is_established });
            if is_established {
                self.last_portion = portion;
            }
        }
    }

    /// Drops the lease. [`apply`](Self::apply) must follow.
    pub(super) fn drop_lease(&mut self) {
        self.lease = None;
    }

    pub(super) fn mark_outdated(&mut self) {
        self.is_outdated = self.is_fleet_wide();
    }

    /// Returns the demand for a lease. Only strict budgets need one while they are idle.
    fn needed(&self) -> Option<Demand> {
        self.traffic.demand(self.quota()?).or(self.is_strict().then(Demand::default))
    }

    pub(super) fn is_fleet_wide(&self) -> bool {
        self.quota().is_some()
    }

    fn quota(&self) -> Option<Quota> {
        if let BudgetLimit::Fleet { quota, .. } = self.limit { Some(quota) } else { None }
    }

    fn is_strict(&self) -> bool {
        matches!(self.limit, BudgetLimit::Fleet { strict: true, .. })
    }
}

/// A lease is renewed this long before it ends, which is enough to replace a failed steward.
const RENEWAL_MARGIN: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests;
