//! One strict budget at its holder: demand, lease, and the refill of the bucket that follows from them.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::{Moment, Quota, Refill, TokenBucket};
use graticule_node_policy::policy::BudgetLimit;
use graticule_node_routing::budget::{BudgetKey, Enforcement, LeasedBucket, Limiter};

use super::traffic::Traffic;
use crate::lease::messages::{Grant, Listing, ReignId, Unspent};
use crate::lease::portion::{Demand, Portion, WHOLE};
use crate::lease::rules::{Rule, enforced};

/// The facts about the fleet that apply to all strict budgets of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Circumstances {
    /// The number of equal shares.
    pub(super) nodes: u32,
    pub(super) has_history: bool,
    pub(super) clocks_agree: bool,
}

/// What all leases of one answer have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) reign: Option<ReignId>,
    /// The leader's clock at the decision, in microseconds.
    pub(super) decided_at: u64,
    pub(super) until: Moment,
}

#[derive(Debug)]
pub(super) struct Account {
    limiter: Arc<Limiter>,
    leased: Arc<LeasedBucket>,
    quota: Quota,
    traffic: Traffic,
    /// The demand in the last ask that listed the budget.
    reported: Demand,
    /// The last lease, which may have ended since the last sample.
    lease: Option<Lease>,
    /// The tokens that the last lease had no room for, until they are reported.
    unspent: u32,
    /// Whether the budget is to be listed in the next ask.
    is_outdated: bool,
    /// Under which circumstances the bucket was last set for this limit, and when.
    applied: Option<(Circumstances, Moment)>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    portion: Portion,
    terms: Terms,
}

impl Account {
    /// Opens the account of a budget. Returns `None` unless it is strict.
    pub(super) fn new(limiter: &Arc<Limiter>, now: Moment) -> Option<Self> {
        let BudgetLimit::Fleet { quota, .. } = limiter.budget.limit else { return None };
        Some(Self {
            limiter: Arc::clone(limiter),
            leased: Arc::clone(limiter.leased()?),
            quota,
            traffic: Traffic::new(&limiter.meter, now),
            reported: Demand::default(),
            lease: None,
            unspent: 0,
            is_outdated: false,
            applied: None,
        })
    }

    pub(super) fn key(&self) -> &BudgetKey {
        &self.limiter.key
    }

    /// Returns the account for the next version of the budget. It keeps the lease if the bucket is the same.
    pub(super) fn continue_with(self, limiter: &Arc<Limiter>, now: Moment) -> Option<Self> {
        if Arc::ptr_eq(&self.limiter, limiter) {
            return Some(self);
        }
        match Self::new(limiter, now) {
            Some(next) if Arc::ptr_eq(&next.leased, &self.leased) => {
                Some(Self { traffic: self.traffic, lease: self.lease, is_outdated: true, ..next })
            }
            next => {
                self.close(now);
                next
            }
        }
    }

    /// Empties the bucket, because its lease is not reported any more.
    pub(super) fn close(self, now: Moment) {
        self.leased.bucket.set(Refill::default(), now);
    }

    pub(super) fn sample(&mut self, circumstances: Circumstances, now: Moment) {
        self.traffic.sample(&self.limiter.meter, self.quota, now);
        let has_ended = self.lease.take_if(|lease| lease.terms.until <= now).is_some();
        let is_applied = self.applied.is_some_and(|(under, at)| {
            under == circumstances && now.since(at) < TokenBucket::REFILL_TIME_MAX / 2
        });
        if has_ended || !is_applied {
            self.apply(circumstances, 0, now);
        }
    }

    /// Sets the bucket and the gauges. A bucket that grows takes the `offered` tokens. Returns the tokens that were
    /// removed from one that shrinks.
    fn apply(&mut self, circumstances: Circumstances, offered: u32, now: Moment) -> u32 {
        self.applied = Some((circumstances, now));
        let (enforcement, portion, until) = self.spendable(circumstances);
        let per_second = self.quota.rate.per_second() * portion.fraction();
        let refill = Refill { per_second, capacity: portion.burst.min(self.quota.burst), until };
        self.leased.publish(enforcement, portion.fraction() as f32);
        self.leased.bucket.resize(refill, offered, now)
    }

    /// Returns what the node may spend, and until when.
    fn spendable(&self, circumstances: Circumstances) -> (Enforcement, Portion, Moment) {
        if !circumstances.has_history {
            let equal = Portion::equal(self.quota.burst, circumstances.nodes);
            return (Enforcement::Approximate, equal, Moment::MAX);
        }
        let exact = if circumstances.clocks_agree { Enforcement::Exact } else { Enforcement::Approximate };
        match self.lease {
            Some(lease) if lease.portion.is_usable() => (exact, lease.portion, lease.terms.until),
            _ => (Enforcement::NoLease, Portion::NONE, Moment::default()),
        }
    }

    /// Returns whether the budget belongs into the next ask.
    pub(super) fn is_due(&self, reign: Option<ReignId>, now: Moment) -> bool {
        let Some(Lease { portion, terms }) = self.lease else { return true };
        let needed = self.traffic.demand(self.quota).current;
        let reported = self.reported.current;
        // Small demands fluctuate a lot, which does not matter while they are far below the share.
        let has_changed =
            needed.abs_diff(reported) > reported / 5 && needed.max(reported) > portion.share / 2;
        self.is_outdated || has_changed || terms.reign != reign || terms.until.since(now) <= RENEWAL_MARGIN
    }

    /// Orders budgets that are due if they do not fit into one ask: those with requests come first, and
    /// then those whose leases end first.
    pub(super) fn priority(&self, now: Moment) -> (bool, Moment) {
        let until = self.lease.map_or(now, |lease| lease.terms.until);
        (self.traffic.demand(self.quota) == Demand::default() || until.since(now) > RENEWAL_MARGIN, until)
    }

    pub(super) fn holds_from_other_reign(&self, reign: Option<ReignId>, now: Moment) -> bool {
        self.current_lease(now).is_some_and(|lease| lease.terms.reign != reign)
    }

    /// Returns the entry for an ask that names `reign`.
    pub(super) fn list(&mut self, reign: Option<ReignId>, now: Moment) -> Listing {
        self.reported = self.traffic.demand(self.quota);
        // It stays due until the ask is answered.
        self.is_outdated = true;
        let lease = self.current_lease(now);
        // Rule 11: removed tokens are reported once, and only to the reign that has caused their removal.
        let tokens = std::mem::take(&mut self.unspent);
        let unspent = lease
            .filter(|lease| tokens > 0 && lease.terms.reign == reign)
            .map(|lease| Unspent { tokens, decided_at: lease.terms.decided_at });
        Listing {
            key: self.key().clone(),
            burst: self.quota.burst,
            held: lease.map_or(Portion::NONE, |lease| lease.portion),
            demand: Some(self.reported),
            unspent,
        }
    }

    /// Replaces the lease.
    pub(super) fn accept(&mut self, grant: Grant, terms: Terms, circumstances: Circumstances, now: Moment) {
        let portion = Portion { share: grant.portion.share.min(WHOLE), ..grant.portion };
        let before = self.lease.replace(Lease { portion, terms });
        // Others get what this node has given up only after it has reported the smaller portion.
        self.is_outdated =
            grant.is_partial || before.is_some_and(|before| portion.is_short_of(before.portion));
        let offered = if enforced(Rule::OnlyGrantedTokens) { grant.tokens.unwrap_or(0) } else { u32::MAX };
        self.unspent = self.apply(circumstances, offered, now);
    }

    pub(super) fn drop_lease(&mut self, circumstances: Circumstances, now: Moment) {
        self.lease = None;
        self.apply(circumstances, 0, now);
    }

    pub(super) fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    fn current_lease(&self, now: Moment) -> Option<Lease> {
        self.lease.filter(|lease| now < lease.terms.until)
    }
}

/// A lease is renewed this long before it ends, which is enough to replace a failed leader.
const RENEWAL_MARGIN: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests;
