//! Counts requests, tokens and cost by tenant and target, for metrics and the console.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use graticule_node_atomics::Moment;
use graticule_node_base::cost::Cost;
use graticule_node_base::model::Tokens;
use graticule_node_policy::policy::{ModelTarget, TenantId};

#[derive(Debug, Default)]
pub struct ModelMeters(ArcSwap<BTreeMap<MeterKey, Arc<ModelMeter>>>);

/// The tenant is `None` for all those beyond the limit.
type MeterKey = (Option<TenantId>, ModelTarget);

#[derive(Debug, Default)]
pub struct ModelMeter {
    /// All attempts, including `failures`.
    pub requests: AtomicU64,
    pub failures: AtomicU64,
    /// The requests that have tried other targets first, or none, because this one rests.
    pub avoided: AtomicU64,
    pub input_tokens: AtomicU64,
    pub cached_input_tokens: AtomicU64,
    pub output_tokens: AtomicU64,
    /// In the unit of [`Cost`].
    pub cost: AtomicU64,
    /// The streams that have had a first token.
    pub streams: AtomicU64,
    pub first_token_sum_us: AtomicU64,
    /// Shared by all meters of the target, so that it does not fall when a tenant is erased.
    pub(crate) first_tokens: Arc<FirstTokenHistogram>,
    /// In this node's words, because those of a provider may quote the prompt or the key.
    pub last_failure: ArcSwapOption<(Moment, String)>,
    /// The failures since the last answer.
    streak: AtomicU64,
    /// When the rest ends that the last attempt has begun, in microseconds; 0 if it has begun none.
    rest_end_us: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct FirstTokenHistogram {
    /// The number of streams in each bucket, and of those above the last bound.
    pub(crate) counts: [AtomicU64; ModelMeter::FIRST_TOKEN_BOUNDS_MS.len() + 1],
    pub(crate) sum_us: AtomicU64,
}

impl ModelMeters {
    pub fn get(&self, tenant: &TenantId, target: &ModelTarget) -> Arc<ModelMeter> {
        let meters = self.0.load();
        let mut key = (Some(tenant.clone()), target.clone());
        if meters.len() >= METERS_MAX && !meters.contains_key(&key) {
            key.0 = None;
        }
        // Tenants choose the names of models.
        if meters.len() >= 2 * METERS_MAX && !meters.contains_key(&key) {
            key.1.model = OTHER.into();
        }
        meters.get(&key).cloned().unwrap_or_else(|| {
            let mut meter = Arc::default();
            self.0.rcu(|meters| {
                let mut meters = BTreeMap::clone(meters);
                let sibling = meters.iter().find(|((_, target), _)| *target == key.1);
                let first_tokens = sibling.map_or_default(|(_, meter)| Arc::clone(&meter.first_tokens));
                let new = || Arc::new(ModelMeter { first_tokens, ..ModelMeter::default() });
                meter = Arc::clone(meters.entry(key.clone()).or_insert_with(new));
                meters
            });
            meter
        })
    }

    /// See [`ModelMeter::failing`].
    pub fn failing(&self, tenant: &TenantId, target: &ModelTarget, now: Moment) -> Option<String> {
        self.0.load().get(&(Some(tenant.clone()), target.clone()))?.failing(now)
    }

    /// Drops the meters of erased tenants.
    pub fn forget(&self, is_erased: impl Fn(&TenantId) -> bool) {
        let is_erased = |(tenant, _): &MeterKey| tenant.as_ref().is_some_and(&is_erased);
        if self.0.load().keys().any(is_erased) {
            self.0.rcu(|meters| {
                let mut meters = BTreeMap::clone(meters);
                meters.retain(|key, _| !is_erased(key));
                meters
            });
        }
    }

    /// Calls `visit` with the tenant and target of each meter.
    pub fn for_each(&self, mut visit: impl FnMut(&str, &ModelTarget, &ModelMeter)) {
        for ((tenant, target), meter) in &*self.0.load_full() {
            visit(tenant.as_ref().map_or(OTHER, TenantId::as_str), target, meter);
        }
    }
}

impl ModelMeter {
    pub const FIRST_TOKEN_BOUNDS_MS: [u64; 10] =
        [50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000];

    pub fn count_request(&self) {
        add(&self.requests, 1);
        self.rest_end_us.store(0, Ordering::Relaxed);
    }

    pub fn count_avoided(&self) {
        add(&self.avoided, 1);
    }

    pub fn count_rest(&self, until: Moment) {
        self.rest_end_us.store(until.as_micros(), Ordering::Relaxed);
    }

    /// Returns the cause of the last failure, and the rest that is left of it.
    pub fn resting(&self, now: Moment) -> Option<(String, Duration)> {
        let left_us = self.rest_end_us.load(Ordering::Relaxed).checked_sub(now.as_micros())?;
        let (_, cause) = &*self.last_failure.load_full()?;
        (left_us > 0).then(|| (cause.clone(), Duration::from_micros(left_us)))
    }

    /// Returns whether to log it, which becomes rarer as failures add up.
    pub fn count_failure(&self, cause: &str, now: Moment) -> bool {
        add(&self.streak, 1);
        let last = self.last_failure.swap(Some(Arc::new((now, cause.to_owned()))));
        let count = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        count.is_power_of_two() || last.is_none_or(|last| now.since(last.0) > FAILING_FOR)
    }

    pub fn count_answer(&self) {
        self.streak.store(0, Ordering::Relaxed);
    }

    /// Returns the cause if the last attempts have all failed, and recently.
    pub fn failing(&self, now: Moment) -> Option<String> {
        self.failing_within(FAILING_FOR, now)
    }

    /// Returns the cause if the last attempts have all failed, the last one at most `age_max` ago.
    pub fn failing_within(&self, age_max: Duration, now: Moment) -> Option<String> {
        let (at, cause) = &*self.last_failure.load_full()?;
        (self.streak.load(Ordering::Relaxed) >= FAILING_STREAK_MIN && now.since(*at) <= age_max)
            .then(|| cause.clone())
    }

    /// Takes over that it was failing before the node restarted, unless it has been tried since.
    pub fn restore_failure(&self, cause: String, now: Moment) {
        if self.requests.load(Ordering::Relaxed) == 0 {
            self.streak.store(FAILING_STREAK_MIN, Ordering::Relaxed);
            self.last_failure.store(Some(Arc::new((now, cause))));
        }
    }

    pub fn count_tokens(&self, tokens: &Tokens, cost: Option<Cost>) {
        add(&self.input_tokens, tokens.input);
        add(&self.cached_input_tokens, tokens.cached_input);
        add(&self.output_tokens, tokens.output);
        add(&self.cost, cost.unwrap_or_default().0);
    }

    pub fn count_first_token(&self, after: Duration) {
        let bucket =
            Self::FIRST_TOKEN_BOUNDS_MS.partition_point(|bound| Duration::from_millis(*bound) < after);
        add(&self.first_tokens.counts[bucket], 1);
        add(&self.first_tokens.sum_us, after.as_micros() as u64);
        add(&self.streams, 1);
        add(&self.first_token_sum_us, after.as_micros() as u64);
    }
}

fn add(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
}

const METERS_MAX: usize = 1_000;
const FAILING_STREAK_MIN: u64 = 3;
const FAILING_FOR: Duration = Duration::from_mins(2);
const OTHER: &str = "(other)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_is_failing_until_it_answers_or_time_passes() {
        let meter = ModelMeter::default();
        let now = Moment::default();
        for _ in 0..FAILING_STREAK_MIN {
            assert_eq!(meter.failing(now), None);
            meter.count_failure("status 401", now);
        }
        assert_eq!(meter.failing(now).as_deref(), Some("status 401"));
        assert_eq!(meter.failing(now + 2 * FAILING_FOR), None);
        meter.count_answer();
        assert_eq!(meter.failing(now), None);
    }

    #[test]
    fn one_failure_with_a_rest_shows_until_that_ends_or_the_target_is_tried_again() {
        let meter = ModelMeter::default();
        let [now, until] = [1_000, 61_000].map(Moment::from_millis);
        meter.count_failure("status 429", now);
        assert_eq!(meter.resting(now), None);
        meter.count_rest(until);
        assert_eq!(meter.resting(now), Some(("status 429".to_owned(), Duration::from_mins(1))));
        assert_eq!(meter.resting(until), None);
        meter.count_request();
        assert_eq!(meter.resting(now), None);
    }

    #[test]
    fn first_token_histogram_does_not_fall_after_an_erasure() {
        let meters = ModelMeters::default();
        let target = ModelTarget { provider: "p".parse().unwrap(), model: "m".into() };
        let meter_of = |id: &str| meters.get(&id.parse().unwrap(), &target);
        for id in ["acme", "acme", "beta"] {
            meter_of(id).count_first_token(Duration::ZERO);
        }
        meters.forget(|id| id.as_str() == "acme");
        let meter = meter_of("beta");
        let counts = [&meter.first_tokens.counts[0], &meter.streams];
        assert_eq!(counts.map(|count| count.load(Ordering::Relaxed)), [3, 1]);
    }

    #[test]
    fn requests_beyond_the_limit_are_counted_together() {
        let meters = ModelMeters::default();
        for number in 0..2 * METERS_MAX + 50 {
            let target = ModelTarget { provider: "p".parse().unwrap(), model: number.to_string().into() };
            meters.get(&"a".parse().unwrap(), &target).count_request();
        }
        let mut counts = Vec::new();
        meters.for_each(|_, _, meter| counts.push(meter.requests.load(Ordering::Relaxed) as usize));
        assert_eq!((counts.len(), counts.iter().sum()), (2 * METERS_MAX + 1, 2 * METERS_MAX + 50));
    }
}
