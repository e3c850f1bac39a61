//! Takes an estimate from budgets of tokens when a request to a model begins, and the difference when it ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use graticule_node_policy::policy::TenantIndex;
use graticule_node_shared::{ClientBuckets, Moment, Quota};
use smallvec::SmallVec;

use super::Budgets;
use super::admission::{BudgetRequest, Exceeded};
use super::limiter::Limiter;

/// The estimate that one request has taken. Dropping it puts back what was not settled.
#[derive(Debug)]
pub struct Reservation {
    buckets: Vec<Bucket>,
    tokens: u32,
    /// The part of `tokens` that the request has used.
    settled: u32,
}

/// The bucket of one budget for one request. It outlasts changes of the documents.
#[derive(Debug)]
struct Bucket {
    limiter: Arc<Limiter>,
    /// The table and the key in it, if each client has its own.
    client: Option<(Arc<ClientBuckets>, u64, Quota)>,
}

impl Budgets {
    /// Takes an estimate from all budgets of tokens that apply, or from none if one of them is empty. They may go
    /// into debt, because one prompt can exceed a node's share of the burst.
    pub fn reserve(
        &self,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
        tokens: u64,
    ) -> Result<Reservation, Exceeded<'_>> {
        let tokens = saturated(tokens);
        let counting = self
            .of(tenant)
            .iter()
            .filter(|limiter| limiter.budget.is_for_models() && request.is_counted_by(&limiter.budget));
        let limiters: SmallVec<[&Limiter; 8]> = counting.clone().map(AsRef::as_ref).collect();
        self.check_all(&limiters, request, |limiter| count(limiter, false, tokens))?;
        let mut reservation = Reservation { buckets: Vec::new(), tokens, settled: 0 };
        for limiter in counting {
            let client = limiter
                .budget
                .limit
                .per_client()
                .and_then(|quota| Some((self.clients.clone()?, request.bucket(limiter), quota)));
            let bucket = Bucket { limiter: Arc::clone(limiter), client };
            let taken = bucket.take_on_credit(tokens, request.now);
            count(limiter, taken.is_ok(), tokens);
            match taken {
                Ok(()) => reservation.buckets.push(bucket),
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
        for bucket in &self.buckets {
            bucket.charge(saturated(tokens), 0, now);
        }
    }

    /// Charges `tokens` in place of the estimate.
    pub fn settle(mut self, tokens: u64, now: Moment) {
        let tokens = saturated(tokens);
        self.settled = tokens.min(self.tokens);
        for bucket in &self.buckets {
            bucket.charge(tokens, self.settled, now);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let unused = self.tokens - self.settled;
        for Bucket { limiter, client } in &self.buckets {
            match client {
                Some((table, key, quota)) => table.refund(*key, *quota, unused),
                None => limiter.meter.bucket.refund(unused),
            }
            if let Some(counts) = &limiter.meter.tokens {
                counts.reserved.fetch_sub(self.tokens.into(), Relaxed);
            }
        }
    }
}

impl Bucket {
    fn take_on_credit(&self, tokens: u32, now: Moment) -> Result<(), Duration> {
        match &self.client {
            Some((table, key, quota)) => table.take_on_credit(*key, *quota, tokens, now),
            None => self.limiter.meter.bucket.take_on_credit(tokens, now),
        }
    }

    /// Counts `tokens` as used, and takes those that are not `paid` yet.
    fn charge(&self, tokens: u32, paid: u32, now: Moment) {
        match &self.client {
            Some((table, key, quota)) => table.charge(*key, *quota, tokens - paid, now),
            None => self.limiter.meter.bucket.charge(tokens - paid, now),
        }
        if let Some(counts) = &self.limiter.meter.tokens {
            counts.used.fetch_add(tokens.into(), Relaxed);
        }
    }
}

fn count(limiter: &Limiter, is_admitted: bool, estimate: u32) {
    if let Some(counts) = &limiter.meter.tokens {
        (if is_admitted { &counts.reserved } else { &counts.exceeded }).fetch_add(estimate.into(), Relaxed);
    }
    limiter.meter.count(is_admitted);
}

fn saturated(tokens: u64) -> u32 {
    tokens.try_into().unwrap_or(u32::MAX)
}
