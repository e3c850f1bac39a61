//! Takes an estimate from budgets of tokens when a request to a model begins, and the difference when it ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Budget, TenantIndex};

use super::Budgets;
use super::admission::Exceeded;
use super::clients::ClientId;
use super::limiter::{Audience, Limiter};
use super::request::BudgetRequest;
use super::spending::Account;

/// The estimate that one request has taken. Dropping it puts that back, unless it was settled.
#[derive(Debug)]
pub struct Reservation {
    /// They outlast changes of the documents.
    buckets: Vec<(Arc<Limiter>, ClientId)>,
    audience: Audience,
    estimate: u32,
    reserved_at: Moment,
}

impl Budgets {
    /// Takes an estimate from all budgets of tokens that apply, or from none if one of them is empty. They may go
    /// into debt, because one prompt can exceed the burst.
    pub fn reserve(
        &self,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
        tokens: u64,
    ) -> Result<Reservation, Exceeded<'_>> {
        let estimate = saturated(tokens);
        let limiters = self.counting(tenant, request, Budget::is_for_models);
        self.check_all(tenant, &limiters, request, |limiter| count(limiter, false, estimate))?;
        let audience = self.audience(tenant, request);
        let mut reservation =
            Reservation { buckets: Vec::new(), audience, estimate, reserved_at: request.now };
        for limiter in limiters {
            let Some(buckets) = limiter.buckets() else { continue };
            let account = request.account(limiter, buckets);
            let taken = account.take(estimate, || audience);
            count(limiter, taken.is_ok(), estimate);
            match taken {
                Ok(()) => reservation.buckets.push((Arc::clone(limiter), account.client)),
                Err(_) if limiter.budget.shadow => {}
                Err(wait) => return Err(Exceeded { limiter, wait }),
            }
        }
        Ok(reservation)
    }
}

impl Reservation {
    /// Charges `tokens` in addition to the estimate.
    pub fn charge(&self, tokens: u64, now: Moment) {
        self.replace(0, saturated(tokens), now);
    }

    /// Charges `tokens` in place of the estimate.
    pub fn settle(mut self, tokens: u64, now: Moment) {
        self.replace(self.estimate, saturated(tokens), now);
        self.buckets.clear();
    }

    /// Counts tokens as `used`, and takes those that are not `paid` yet, or puts back what was paid beyond them.
    fn replace(&self, paid: u32, used: u32, now: Moment) {
        for (limiter, client) in &self.buckets {
            if let Some(buckets) = limiter.buckets() {
                let account = Account { limiter, buckets, client: *client, now };
                account.charge(i64::from(used) - i64::from(paid), self.audience);
            }
            if let Some(counts) = &limiter.meter.tokens {
                counts.used.fetch_add(used.into(), Relaxed);
                limiter.note_meter();
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // The effect of a refund does not depend on the time.
        self.replace(self.estimate, 0, self.reserved_at);
    }
}

fn count(limiter: &Arc<Limiter>, is_admitted: bool, estimate: u32) {
    if !is_admitted && let Some(counts) = &limiter.meter.tokens {
        counts.exceeded.fetch_add(estimate.into(), Relaxed);
    }
    limiter.count(is_admitted);
}

fn saturated(tokens: u64) -> u32 {
    tokens.try_into().unwrap_or(u32::MAX)
}
