//! Spends from a limiter: takes tokens from its buckets, or a place under its limit of requests in flight. Changes are queued
//! for the reporter, which sends them to other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::time::Duration;

use graticule_node_atomics::{Breaker, BreakerGuard, Bucket, BucketLevel, Moment, Spending, Terms};
use graticule_node_policy::policy::BudgetLimit;

use super::clients::{BucketKey, ClientId};
use super::limiter::{Audience, Buckets, Change, Counter, Limiter};
use super::meter::{Enforcement, Reading};
use super::report::Level;

/// A handle to the token bucket of one client, or of the whole tenant, for operations at the time `now`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Account<'l> {
    pub(super) limiter: &'l Arc<Limiter>,
    pub(super) buckets: &'l Buckets,
    pub(super) client: ClientId,
    pub(super) now: Moment,
}

/// Counts a request as in flight until it is dropped.
#[derive(Debug)]
pub struct Permit {
    place: Option<BreakerGuard<Arc<Breaker>>>,
    limiter: Arc<Limiter>,
}

impl Account<'_> {
    /// Checks that there is a token. The error is the time until the next one.
    #[inline]
    pub(super) fn check(self) -> Result<(), Duration> {
        self.find(|bucket| bucket.check(self.terms(), || self.chance())).unwrap_or(Ok(()))
    }

    /// Takes `tokens` if there is at least one. The error is the time until there is.
    #[inline]
    pub(super) fn take(self, tokens: u32, audience: impl FnOnce() -> Audience) -> Result<(), Duration> {
        self.with(|bucket| {
            let taken = bucket.take(self.terms(), tokens, || self.chance());
            self.note(bucket, taken.map_or(Spending::REFUSAL, |()| Spending::of(tokens.into())), audience);
            taken
        })
    }

    /// Records a refusal after a [`check`](Self::check).
    pub(super) fn refuse(self, audience: impl FnOnce() -> Audience) {
        self.find(|bucket| self.note(bucket, Spending::REFUSAL, audience));
    }

    /// Takes `tokens` even from an empty bucket, or puts them back if they are negative.
    pub(super) fn charge(self, tokens: i64, audience: Audience) {
        self.with(|bucket| {
            bucket.charge(self.terms(), tokens);
            self.note(bucket, Spending::of(tokens), || audience);
        });
    }

    pub(super) fn level(self) -> BucketLevel {
        let full = BucketLevel { tokens: self.buckets.quota.burst, next_token: Duration::ZERO };
        self.find(|bucket| bucket.level(self.terms())).unwrap_or(full)
    }

    /// Calls `use_bucket` with the bucket, unless it is full and therefore not stored.
    #[inline]
    pub(super) fn find<T>(self, use_bucket: impl FnOnce(&Bucket) -> T) -> Option<T> {
        if self.client == ClientId::TENANT {
            return Some(use_bucket(&self.buckets.of_tenant));
        }
        self.limiter.node.clients.get()?.find(self.key(), use_bucket)
    }

    #[inline]
    pub(super) fn with<T>(self, use_bucket: impl FnOnce(&Bucket) -> T) -> T {
        if self.client == ClientId::TENANT {
            return use_bucket(&self.buckets.of_tenant);
        }
        self.limiter.node.table().with(
            self.key(),
            &self.limiter.usage,
            || self.mark_approximate(),
            use_bucket,
        )
    }

    #[inline]
    pub(super) fn terms(self) -> Terms {
        let delay = if self.limiter.budget.local { Duration::ZERO } else { self.limiter.node.delay() };
        Terms { quota: self.buckets.quota, delay, now: self.now }
    }

    /// Returns the level for a report. Tokens of models have none, because estimates may be refunded while it is on the way.
    pub(super) fn level_for_peers(self) -> Option<Level> {
        let full_at = self
            .find(|bucket| bucket.reported_full_at(self.terms()))
            .filter(|_| !self.limiter.budget.is_for_models())?;
        Some(Level { client: self.client.0, full_in_micros: full_at.since(self.now).as_micros() as u64 })
    }

    /// Remembers the client if no other has less left. All buckets of a limiter fill equally fast, so that holds until
    /// one is used. Only the control runtime calls this.
    pub(super) fn compare_with_emptiest(self, bucket: &Bucket) {
        let [client, full_at] = &self.buckets.emptiest;
        if client.load(Relaxed) == self.client.0 || full_at.load(Relaxed) < bucket.full_at().as_micros() {
            client.store(self.client.0, Relaxed);
            full_at.store(bucket.full_at().as_micros(), Relaxed);
        }
    }

    /// Sees to it that `spending` is reported, unless too many buckets of the tenant wait for that.
    #[inline]
    fn note(self, bucket: &Bucket, spending: Spending, audience: impl FnOnce() -> Audience) {
        if !bucket.note(spending) {
            return;
        }
        let Self { limiter, client, now, .. } = self;
        let is_crowded = || {
            limiter.usage.queued.load(Relaxed) >= QUEUED_PER_TENANT_MAX
                || limiter.node.changes.len() >= QUEUED_MAX
        };
        if client != ClientId::TENANT && is_crowded() {
            bucket.take_unreported();
            return self.mark_approximate();
        }
        limiter.usage.queued.fetch_add(1, Relaxed);
        let audience = if client == ClientId::TENANT { Audience::All } else { audience() };
        limiter.node.enqueue(Change::Bucket { limiter: Arc::clone(limiter), client, audience, at: now });
    }

    #[cold]
    pub(super) fn mark_approximate(self) {
        self.buckets.approximate_until.store((self.now + APPROXIMATE_TIME).as_micros(), Relaxed);
    }

    /// Returns a number from 0 to 1, which is the same for the check and the taking of one request.
    #[cold]
    fn chance(self) -> f64 {
        self.limiter.node.hash((self.now, self.limiter.meter.exceeded())) as f64 / u64::MAX as f64
    }

    fn key(self) -> BucketKey {
        BucketKey { budget: self.buckets.number, client: self.client }
    }
}

impl Limiter {
    /// Returns the gauges.
    pub fn reading(&self, now: Moment) -> Reading {
        let [demand, usage] = self.meter.rates(now);
        let misses_clients =
            self.buckets().is_some_and(|it| now.as_micros() < it.approximate_until.load(Relaxed));
        let enforcement = match self.leased() {
            Some(leased) => leased.enforcement(),
            None if self.budget.local => Enforcement::Local,
            None if demand <= 0.0 && self.meter.in_flight() == 0 => Enforcement::Idle,
            None if misses_clients || self.node.misses_peers() => Enforcement::Approximate,
            None => Enforcement::Shared,
        };
        let has_share = matches!(self.budget.limit, BudgetLimit::Fleet { .. }) && !self.budget.local;
        let share = has_share.then(|| self.leased().map_or(1.0, |leased| leased.share()));
        Reading { enforcement, share, demand, usage }
    }

    /// Returns how many more requests or tokens the tenant can have at once, or the client that has the least left. For a
    /// strict budget, no single node knows that.
    pub fn least_remaining(self: &Arc<Self>, now: Moment) -> Option<u32> {
        match &self.counter {
            Counter::Buckets(buckets) => {
                let client = ClientId(buckets.emptiest[0].load(Relaxed));
                Some(Account { limiter: self, buckets, client, now }.level().tokens)
            }
            Counter::InFlight(max) => Some(self.places(*max).saturating_sub(self.meter.in_flight())),
            Counter::Leased(_) => None,
        }
    }

    /// Returns how many of `max` places the requests at other nodes leave to this one.
    #[inline]
    pub(super) fn places(&self, max: u32) -> u32 {
        if self.budget.local { max } else { max.saturating_sub(self.meter.in_flight_elsewhere.load(Relaxed)) }
    }

    /// Takes one of `max` places for a request in flight, which must be counted afterwards.
    pub(super) fn enter(self: &Arc<Self>, max: u32) -> Option<Permit> {
        let place = Breaker::try_enter(self.meter.in_flight.clone()?, self.places(max))?;
        Some(Permit { place: Some(place), limiter: Arc::clone(self) })
    }

    #[inline]
    pub(super) fn count(self: &Arc<Self>, is_admitted: bool) {
        self.meter.count(is_admitted);
        self.note_meter();
    }

    /// Sees to it that the reporter looks at the meter, after all that this thread has done to it.
    #[inline]
    pub(super) fn note_meter(self: &Arc<Self>) {
        if !self.meter.is_queued.swap(true, AcqRel) {
            self.node.enqueue(Change::Meter(Arc::clone(self)));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.place = None;
        self.limiter.note_meter();
    }
}

/// The buckets of clients that can wait for a report: those of one tenant, and of all.
const QUEUED_PER_TENANT_MAX: u32 = 8_192;
const QUEUED_MAX: usize = 65_536;
/// How long a budget counts as approximate after a client had no room in the table or in a report, or came to a
/// region that may not hear of it.
const APPROXIMATE_TIME: Duration = Duration::from_secs(10);
