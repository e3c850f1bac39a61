//! Admits a request to all budgets that apply to it, or to none.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_policy::policy::{
    Budget, BudgetLimit, BudgetUnit, ConsumerName, Content, Counted, TenantIndex,
};
use graticule_node_shared::{Breaker, BreakerGuard, BucketLevel, Moment};
use smallvec::SmallVec;

use super::Budgets;
use super::limiter::Limiter;
use super::meter::Enforcement;

/// The properties of a request that budgets depend on.
#[derive(Debug, Clone, Copy)]
pub struct BudgetRequest<'a> {
    /// Method, path, query and headers.
    pub content: Content<'a>,
    /// Other paths that backends may interpret its path as.
    pub alternatives: &'a [String],
    /// The name of its content rule, if that has one.
    pub rule: Option<&'a str>,
    pub client: ClientKey,
    /// The client's address, if it is known.
    pub address: Option<IpAddr>,
    /// The authenticated consumer, if there is one.
    pub consumer: Option<&'a ConsumerName>,
    /// The verified subject of its token or certificate, if there is one.
    pub subject: Option<&'a str>,
    /// The current time.
    pub now: Moment,
}

/// Counts an admitted request as in flight until it is dropped. Empty unless concurrency is limited.
pub type Permits = Vec<BreakerGuard<Arc<Breaker>>>;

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
    /// The number of further requests, or tokens, that this node would admit at once.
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
            .of(tenant)
            .iter()
            .filter(|limiter| limiter.budget.count != Counted::Refused && !limiter.budget.is_for_models());
        self.admit_to(limiters.map(AsRef::as_ref), request)
    }

    /// Charges a request that is refused for its credentials to the budgets that count such requests.
    pub fn charge_refused(
        &self,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
    ) -> Result<(), Exceeded<'_>> {
        let limiters = self.of(tenant).iter().filter(|limiter| limiter.budget.count != Counted::Authorized);
        self.admit_to(limiters.map(AsRef::as_ref), request).map(drop)
    }

    /// Returns what is left of the budgets with `unit` that have admitted a request and are exposed to clients.
    pub fn remaining<'b>(
        &'b self,
        tenant: TenantIndex,
        unit: BudgetUnit,
        request: &BudgetRequest<'_>,
    ) -> impl Iterator<Item = Remaining<'b>> {
        let exposed = self.of(tenant).iter().filter(move |limiter| {
            let budget = &limiter.budget;
            budget.expose && budget.unit == unit && !budget.shadow && budget.count != Counted::Refused
        });
        exposed.filter(|limiter| request.is_counted_by(&limiter.budget)).filter_map(|limiter| {
            let level = match limiter.budget.limit {
                BudgetLimit::Fleet { .. } => limiter.meter.bucket.level(request.now),
                BudgetLimit::PerAddress(quota)
                | BudgetLimit::PerConsumer(quota)
                | BudgetLimit::PerSubject(quota) => {
                    self.clients.as_ref()?.level(request.bucket(limiter), quota, request.now)
                }
                BudgetLimit::Calendar { .. } => return None,
                BudgetLimit::InFlight(max) => {
                    let requests = max.saturating_sub(limiter.meter.in_flight());
                    return Some(Remaining { limiter, requests, seconds: None });
                }
            };
            let BucketLevel { tokens, next_token } = level;
            // A debt has to be paid first.
            let next_token = self
                .check(limiter, request)
                .err()
                .filter(|_| limiter.budget.is_for_models())
                .unwrap_or(next_token);
            Some(Remaining { limiter, requests: tokens, seconds: Some(seconds_to_wait(limiter, next_token)) })
        })
    }

    fn admit_to<'b>(
        &self,
        limiters: impl Iterator<Item = &'b Limiter>,
        request: &BudgetRequest<'_>,
    ) -> Result<Permits, Exceeded<'b>> {
        let limiters: SmallVec<[&Limiter; 8]> =
            limiters.filter(|limiter| request.is_counted_by(&limiter.budget)).collect();
        if limiters.len() > 1 {
            self.check_all(&limiters, request, |limiter| limiter.meter.count(false))?;
        }
        let mut permits = Permits::new();
        for limiter in limiters {
            let taken = self.take(limiter, request, &mut permits);
            limiter.meter.count(taken.is_ok());
            if !limiter.budget.shadow {
                taken.map_err(|wait| Exceeded { limiter, wait })?;
            }
        }
        Ok(permits)
    }

    /// Fails if a budget has no room. The first such budget is passed to `count_exceeded`.
    pub(super) fn check_all<'b>(
        &self,
        limiters: &[&'b Limiter],
        request: &BudgetRequest<'_>,
        count_exceeded: impl FnOnce(&Limiter),
    ) -> Result<(), Exceeded<'b>> {
        let enforced = limiters.iter().filter(|limiter| !limiter.budget.shadow);
        let mut all = enforced
            .filter_map(|limiter| Some(Exceeded { limiter, wait: self.check(limiter, request).err()? }));
        let Some(first) = all.next() else { return Ok(()) };
        count_exceeded(first.limiter);
        let longer = |one: Exceeded<'b>, other: Exceeded<'b>| {
            if other.retry_after_seconds() > one.retry_after_seconds() { other } else { one }
        };
        Err(all.fold(first, longer))
    }

    fn check(&self, limiter: &Limiter, request: &BudgetRequest<'_>) -> Result<(), Duration> {
        match limiter.budget.limit {
            BudgetLimit::Fleet { .. } => limiter.meter.bucket.check(request.now),
            BudgetLimit::PerAddress(quota)
            | BudgetLimit::PerConsumer(quota)
            | BudgetLimit::PerSubject(quota) => self
                .clients
                .iter()
                .try_for_each(|table| table.check(request.bucket(limiter), quota, request.now)),
            BudgetLimit::Calendar { .. } => Ok(()),
            BudgetLimit::InFlight(max) => {
                (limiter.meter.in_flight() < max).then_some(()).ok_or(Duration::ZERO)
            }
        }
    }

    fn take(
        &self,
        limiter: &Limiter,
        request: &BudgetRequest<'_>,
        permits: &mut Permits,
    ) -> Result<(), Duration> {
        match limiter.budget.limit {
            BudgetLimit::Fleet { .. } => limiter.meter.bucket.take(request.now),
            BudgetLimit::PerAddress(quota)
            | BudgetLimit::PerConsumer(quota)
            | BudgetLimit::PerSubject(quota) => self
                .clients
                .iter()
                .try_for_each(|table| table.take(request.bucket(limiter), quota, request.now)),
            BudgetLimit::Calendar { .. } => Ok(()),
            BudgetLimit::InFlight(max) => {
                let permit = limiter.meter.in_flight.clone().and_then(|breaker| Breaker::enter(breaker, max));
                permits.push(permit.ok_or(Duration::ZERO)?);
                Ok(())
            }
        }
    }
}

impl BudgetRequest<'_> {
    #[inline]
    pub fn is_counted_by(&self, budget: &Budget) -> bool {
        budget.covers_client(self.consumer, self.address)
            && budget.covers_rule(self.rule)
            && budget.applies_to(&self.content, self.alternatives)
    }

    pub(super) fn bucket(&self, limiter: &Limiter) -> u64 {
        limiter.bucket_of(self.client, self.consumer, self.subject)
    }
}

impl Exceeded<'_> {
    /// Returns the reason for the refusal.
    pub fn reason(&self) -> Reason {
        match self.limiter.meter.reading().enforcement {
            Enforcement::NoLease => Reason::BudgetUnavailable,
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
    let reading = limiter.meter.reading();
    let is_fixed = reading.enforcement == Enforcement::Approximate;
    match limiter.budget.limit {
        // The share will grow, but even the whole rate may need several periods to pay a debt.
        BudgetLimit::Fleet { quota, .. } if !is_fixed && limiter.budget.is_for_models() => {
            let at_whole_rate =
                Duration::try_from_secs_f64(wait.as_secs_f64() * f64::from(reading.share)).unwrap_or(wait);
            seconds.min(at_whole_rate.as_secs().saturating_add(1).max(quota.rate.seconds().into()))
        }
        // A tiny share would mean a very long time, but this request is demand, so a leased share will grow.
        BudgetLimit::Fleet { quota, .. } if !is_fixed => seconds.min(quota.rate.seconds().into()),
        _ => seconds,
    }
}

#[cfg(test)]
mod tests;
