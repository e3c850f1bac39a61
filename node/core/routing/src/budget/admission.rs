//! Admits a request to all budgets that apply to it, or to none.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::BucketLevel;
use graticule_node_base::{Reason, RegionSet};
use graticule_node_policy::policy::{BudgetLimit, BudgetUnit, Counted, TenantIndex};

use super::Budgets;
use super::limiter::{Audience, Counter, Limiter};
use super::meter::Enforcement;
use super::request::BudgetRequest;
use super::spending::Permit;
use crate::residency::recording_regions;

/// Counts an admitted request as in flight until it is dropped. Empty unless concurrency is limited.
pub type Permits = Vec<Permit>;

/// The rejection of a request.
#[derive(Debug, Clone, Copy)]
pub struct Exceeded<'b> {
    /// The budget that rejects it; of several, the one with the longest wait.
    pub limiter: &'b Limiter,
    pub(super) wait: Duration,
}

/// What is left of a budget for the client of a request.
#[derive(Debug, Clone, Copy)]
pub struct Remaining<'b> {
    pub limiter: &'b Limiter,
    /// The number of further requests, or tokens, that would be admitted at once.
    pub requests: u32,
    /// After how many seconds there is room for one more; `None` if that does not depend on time.
    pub seconds: Option<u64>,
}

impl Budgets {
    /// Admits a request of `tenant` if all budgets that apply have room for it.
    ///
    /// A rejected request uses none of them, unless another worker has just taken the last token of one.
    pub fn admit(&self, tenant: TenantIndex, request: &BudgetRequest<'_>) -> Result<Permits, Exceeded<'_>> {
        let limiters = self
            .counting(tenant, request, |budget| budget.count != Counted::Refused && !budget.is_for_models());
        self.admit_to(tenant, &limiters, request)
    }

    /// Charges a request that is refused for its credentials to the budgets that count such requests.
    pub fn charge_refused(
        &self,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
    ) -> Result<(), Exceeded<'_>> {
        let limiters = self.counting(tenant, request, |budget| budget.count != Counted::Authorized);
        self.admit_to(tenant, &limiters, request).map(drop)
    }

    /// Returns what is left of the budgets with `unit` that have admitted a request and are exposed to clients.
    pub fn remaining<'b>(
        &'b self,
        tenant: TenantIndex,
        unit: BudgetUnit,
        request: &BudgetRequest<'_>,
    ) -> impl Iterator<Item = Remaining<'b>> {
        let exposed = self.counting(tenant, request, move |budget| {
            budget.expose && budget.unit == unit && !budget.shadow && budget.count != Counted::Refused
        });
        exposed.into_iter().map(|limiter| {
            let BucketLevel { tokens, next_token } = match &limiter.counter {
                Counter::Buckets(buckets) => request.account(limiter, buckets).level(),
                Counter::Leased(leased) => leased.bucket.level(request.now),
                Counter::InFlight(max) => {
                    let requests = limiter.places(*max).saturating_sub(limiter.meter.in_flight());
                    return Remaining { limiter, requests, seconds: None };
                }
            };
            Remaining { limiter, requests: tokens, seconds: Some(seconds_to_wait(limiter, next_token)) }
        })
    }

    fn admit_to<'b>(
        &self,
        tenant: TenantIndex,
        limiters: &[&'b Arc<Limiter>],
        request: &BudgetRequest<'_>,
    ) -> Result<Permits, Exceeded<'b>> {
        if limiters.len() > 1 {
            self.check_all(tenant, limiters, request, |limiter| limiter.count(false))?;
        }
        let mut permits = Permits::new();
        for &limiter in limiters {
            let taken = match &limiter.counter {
                Counter::Buckets(buckets) => {
                    request.account(limiter, buckets).take(1, || self.audience(tenant, request))
                }
                Counter::Leased(leased) => leased.bucket.take(request.now),
                Counter::InFlight(max) => {
                    limiter.enter(*max).map(|permit| permits.push(permit)).ok_or(Duration::ZERO)
                }
            };
            limiter.count(taken.is_ok());
            if !limiter.budget.shadow {
                taken.map_err(|wait| Exceeded { limiter, wait })?;
            }
        }
        Ok(permits)
    }

    /// Fails if a budget has no room. The first such budget is passed to `count_exceeded`.
    pub(super) fn check_all<'b>(
        &self,
        tenant: TenantIndex,
        limiters: &[&'b Arc<Limiter>],
        request: &BudgetRequest<'_>,
        count_exceeded: impl FnOnce(&Arc<Limiter>),
    ) -> Result<(), Exceeded<'b>> {
        let enforced = limiters.iter().copied().filter(|limiter| !limiter.budget.shadow);
        let mut all = enforced.filter_map(|limiter| Some((limiter, check(limiter, request).err()?)));
        let Some((first, wait)) = all.next() else { return Ok(()) };
        if let Some(buckets) = first.buckets() {
            request.account(first, buckets).refuse(|| self.audience(tenant, request));
        }
        count_exceeded(first);
        let longer = |one: Exceeded<'b>, other: Exceeded<'b>| {
            if other.retry_after_seconds() > one.retry_after_seconds() { other } else { one }
        };
        let others = all.map(|(limiter, wait)| Exceeded { limiter, wait });
        Err(others.fold(Exceeded { limiter: first, wait }, longer))
    }

    /// Returns the regions that may hear of the client of a request.
    pub(super) fn audience(&self, tenant: TenantIndex, request: &BudgetRequest<'_>) -> Audience {
        let regions = self.tenants.get(tenant.0 as usize).map_or(RegionSet::EMPTY, |tenant| {
            let rules = tenant.residency_for(request.content.path);
            tenant.within_pin(request.pin, recording_regions(rules, request.country))
        });
        Audience::Recording(regions, self.regions_hash)
    }
}

fn check(limiter: &Arc<Limiter>, request: &BudgetRequest<'_>) -> Result<(), Duration> {
    match &limiter.counter {
        Counter::Buckets(buckets) => request.account(limiter, buckets).check(),
        Counter::Leased(leased) => leased.bucket.check(request.now),
        Counter::InFlight(max) => {
            (limiter.meter.in_flight() < limiter.places(*max)).then_some(()).ok_or(Duration::ZERO)
        }
    }
}

impl Exceeded<'_> {
    /// Returns the reason for the refusal.
    pub fn reason(&self) -> Reason {
        match self.limiter.leased().map(|leased| leased.enforcement()) {
            Some(Enforcement::NoLease) => Reason::BudgetUnavailable,
            _ => Reason::BudgetExceeded,
        }
    }

    /// Returns after how many seconds another request may succeed; at least 1.
    pub fn retry_after_seconds(&self) -> u64 {
        seconds_to_wait(self.limiter, self.wait)
    }
}

/// Returns the time until the next token as clients are told it: in whole seconds, and at least 1.
fn seconds_to_wait(limiter: &Limiter, wait: Duration) -> u64 {
    let seconds = wait.as_secs().saturating_add((wait.subsec_nanos() > 0).into()).max(1);
    let follows_demand = limiter.leased().is_some_and(|it| it.enforcement() != Enforcement::Approximate);
    match limiter.budget.limit {
        // A tiny share would mean a very long time, but this request is demand, so a leased share will grow.
        BudgetLimit::Fleet { quota, .. } if follows_demand => seconds.min(quota.rate.seconds().into()),
        _ => seconds,
    }
}

#[cfg(test)]
mod tests;
