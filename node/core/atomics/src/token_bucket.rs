//! A token bucket that workers take from while the control runtime changes its rate, size and lifetime.
//!
//! The content is the difference of two wrapping counters: the *supply*, a function of time, and what has
//! been *spent* or has overflowed. There are two slots for the parameters of the supply. The lowest bit of
//! the spent counter selects one, so one compare-and-swap either takes a token under known parameters or
//! replaces them. The counter only rises, so a stalled thread never mistakes a later state for its own.

use std::time::Duration;

use crate::atomic::{AtomicU64, Ordering};
use crate::{BucketLevel, Moment};

/// A lock-free token bucket.
#[derive(Debug)]
pub struct TokenBucket {
    spent: AtomicU64,
    slots: [[AtomicU64; 5]; 2],
}

/// How a bucket fills.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Refill {
    /// Tokens per second.
    pub per_second: f64,
    /// The maximum number of tokens.
    pub capacity: u32,
    /// From this time on, the bucket is empty.
    pub until: Moment,
}

/// The supply as a function of time.
#[derive(Debug, Clone, Copy)]
struct Supply {
    refill: Refill,
    since: Moment,
    /// The value at `since`.
    initial: u64,
}

impl TokenBucket {
    /// How long one [`Refill`] lasts at the highest rate of a budget, before the supply stops growing.
    pub const REFILL_TIME_MAX: Duration = Duration::from_mins(40);

    /// Creates a bucket that contains `tokens` and does not refill.
    pub fn with_tokens(tokens: u32) -> Self {
        let refill = Refill { per_second: 0.0, capacity: tokens, until: Moment::MAX };
        let supply =
            Supply { refill, since: Moment::default(), initial: refill.capacity_units().cast_unsigned() };
        Self { spent: AtomicU64::new(0), slots: [supply; 2].map(|supply| supply.words().map(AtomicU64::new)) }
    }

    /// Checks that there is a token, without taking it. The error is the time until the next one, or zero if
    /// that is unknown.
    pub fn check(&self, now: Moment) -> Result<(), Duration> {
        let (spent, supply) = self.load();
        supply.take(spent, now).map(drop)
    }

    /// Takes a token. The error is that of [`check`](Self::check).
    pub fn take(&self, now: Moment) -> Result<(), Duration> {
        loop {
            let (spent, supply) = self.load();
            if self.advance(spent, supply.take(spent, now)?) {
                return Ok(());
            }
        }
    }

    /// Returns what the bucket contains.
    pub fn level(&self, now: Moment) -> BucketLevel {
        let (spent, supply) = self.load();
        let content = supply.content(spent, now).clamp(0, supply.capacity_at(now));
        BucketLevel {
            tokens: u32::try_from(content / TOKEN).unwrap_or(u32::MAX),
            next_token: supply.refill.time_for(TOKEN - content % TOKEN),
        }
    }

    /// Changes how the bucket fills. This never adds tokens, and removes those beyond the new capacity.
    ///
    /// Only one thread may call this.
    pub fn set(&self, refill: Refill, now: Moment) {
        self.resize(refill, 0, now);
    }

    /// Like [`set`](Self::set), for tokens that move between buckets together with their capacity. Adds the `offered`
    /// tokens as far as the capacity grows, and returns the number of whole tokens that were removed because it shrinks.
    pub fn resize(&self, refill: Refill, offered: u32, now: Moment) -> u32 {
        let offered = if now < refill.until { i64::from(offered) * TOKEN } else { 0 };
        loop {
            let (spent, supply) = self.load();
            let content = supply.content(spent, now).min(supply.capacity_at(now));
            let kept = content.min(refill.capacity_units());
            let added = (refill.capacity_units() - supply.capacity_at(now)).clamp(0, offered);
            let next = spent.wrapping_add(1);
            // A slow rate adds less than one unit between two calls, so that fraction is carried over as time.
            let head_start = supply.fraction(now) / refill.units_per_micro();
            let head_start = if head_start.is_finite() { (head_start as i64).unsigned_abs() } else { 0 };
            let since = Moment::from_micros(now.as_micros().saturating_sub(head_start));
            let supply = Supply { refill, since, initial: next.wrapping_add_signed(kept + added) };
            for (word, value) in self.slot(next).iter().zip(supply.words()) {
                word.store(value, Ordering::Release);
            }
            if self.advance(spent, next) {
                return u32::try_from((content - kept) / TOKEN).unwrap_or(0);
            }
        }
    }

    /// Returns the counter with the supply that belongs to it.
    fn load(&self) -> (u64, Supply) {
        loop {
            let spent = self.spent.load(Ordering::Acquire);
            let words = self.slot(spent).each_ref().map(|word| word.load(Ordering::Acquire));
            if self.spent.load(Ordering::Acquire) == spent {
                return (spent, Supply::from_words(words));
            }
        }
    }

    fn slot(&self, spent: u64) -> &[AtomicU64; 5] {
        &self.slots[(spent & 1) as usize]
    }

    fn advance(&self, from: u64, to: u64) -> bool {
        self.spent.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Refill {
    fn capacity_units(self) -> i64 {
        i64::from(self.capacity) * TOKEN
    }

    fn units_per_micro(self) -> f64 {
        self.per_second * TOKEN as f64 / 1e6
    }

    /// Returns the time that it takes to add `units`; zero if the bucket does not fill.
    fn time_for(self, units: i64) -> Duration {
        Duration::try_from_secs_f64(units as f64 / TOKEN as f64 / self.per_second).unwrap_or_default()
    }
}

impl Supply {
    /// Returns the counter after a token was taken.
    fn take(&self, spent: u64, now: Moment) -> Result<u64, Duration> {
        let content = self.content(spent, now);
        let capacity = self.capacity_at(now);
        if capacity < TOKEN {
            return Err(Duration::ZERO);
        }
        if content < TOKEN {
            return Err(self.refill.time_for(TOKEN - content));
        }
        Ok(spent.wrapping_add_signed((content - capacity).max(0) + TOKEN))
    }

    /// Returns the content including what has overflowed. It is even, so that taking preserves the slot, and
    /// can be negative if another thread has taken a token with a later reading of the clock.
    fn content(&self, spent: u64, now: Moment) -> i64 {
        let added = self.added(now) as i64;
        self.initial.wrapping_add_signed(added.min(i64::MAX / 2) & !1).wrapping_sub(spent).cast_signed()
    }

    /// Returns the units that have been added since `since`.
    fn added(&self, now: Moment) -> f64 {
        let micros = now.as_micros().saturating_sub(self.since.as_micros());
        micros as f64 * self.refill.per_second * TOKEN as f64 / 1e6
    }

    /// Returns the added units that [`content`](Self::content) rounds off.
    fn fraction(&self, now: Moment) -> f64 {
        self.added(now) % 2.0
    }

    fn capacity_at(&self, now: Moment) -> i64 {
        if now.max(self.since) < self.refill.until { self.refill.capacity_units() } else { 0 }
    }

    fn words(self) -> [u64; 5] {
        let Refill { per_second, capacity, until } = self.refill;
        [per_second.to_bits(), capacity.into(), until.as_micros(), self.since.as_micros(), self.initial]
    }

    fn from_words([per_second, capacity, until, since, initial]: [u64; 5]) -> Self {
        let per_second = f64::from_bits(per_second);
        let until = Moment::from_micros(until);
        let refill = Refill { per_second, capacity: capacity as u32, until };
        Self { refill, since: Moment::from_micros(since), initial }
    }
}

/// One token in the unit of the counters.
const TOKEN: i64 = 1 << 24;

#[cfg(all(test, not(loom)))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Rate;

    fn set(bucket: &TokenBucket, per_second: u32, capacity: u32, now_ms: u64) {
        let refill =
            Refill { per_second: per_second.into(), capacity, until: Moment::from_millis(now_ms + 5_000) };
        bucket.set(refill, Moment::from_millis(now_ms));
    }

    fn drain(bucket: &TokenBucket, now_ms: u64) -> usize {
        std::iter::from_fn(|| bucket.take(Moment::from_millis(now_ms)).ok()).count()
    }

    #[test]
    fn larger_capacity_adds_no_tokens_and_a_smaller_one_removes_them() {
        let bucket = TokenBucket::with_tokens(10);
        set(&bucket, 100, 4, 0);
        set(&bucket, 100, 50, 1_000);
        assert_eq!([1_000, 1_100, 4_000].map(|now_ms| drain(&bucket, now_ms)), [4, 10, 50]);
    }

    #[test]
    fn resizing_returns_the_removed_tokens_and_adds_offered_ones_up_to_the_growth() {
        let resized = |capacity, offered| {
            let bucket = TokenBucket::with_tokens(10);
            let now = Moment::default();
            (0..3).for_each(|_| bucket.take(now).unwrap());
            let removed =
                bucket.resize(Refill { per_second: 0.0, capacity, until: Moment::MAX }, offered, now);
            (removed, drain(&bucket, 0))
        };
        assert_eq!([resized(4, 99), resized(8, 99)], [(3, 4), (0, 7)]);
        assert_eq!([resized(15, 2), resized(15, 99)], [(0, 9), (0, 12)]);
    }

    #[test]
    fn expired_tokens_are_not_returned() {
        let bucket = TokenBucket::with_tokens(10);
        set(&bucket, 4, 10, 0);
        assert_eq!(bucket.resize(Refill::default(), 0, Moment::from_millis(5_000)), 0);
    }

    #[test]
    fn tokens_expire_with_their_refill() {
        let bucket = TokenBucket::with_tokens(0);
        set(&bucket, 4, 10, 0);
        assert_eq!(bucket.check(Moment::from_millis(4_999)), Ok(()));
        assert_eq!(drain(&bucket, 5_000), 0);
        set(&bucket, 4, 10, 5_001);
        assert_eq!(bucket.take(Moment::from_millis(5_001)), Err(Duration::from_millis(250)));
    }

    #[test]
    fn slow_rate_survives_frequent_renewals() {
        let bucket = TokenBucket::with_tokens(0);
        let refill = Refill { per_second: 1.0 / 3_600.0, capacity: 5, until: Moment::MAX };
        (0..3_610 * 4).for_each(|quarter| bucket.set(refill, Moment::from_millis(quarter * 250)));
        assert_eq!(drain(&bucket, 3_610_000), 1);
    }

    #[test]
    fn counters_wrap_at_the_highest_rate() {
        let bucket = TokenBucket::with_tokens(0);
        let mut now = Moment::default();
        for _ in 0..20 {
            bucket
                .set(Refill { per_second: Rate::REQUESTS_MAX.into(), capacity: 3, until: Moment::MAX }, now);
            now = now + TokenBucket::REFILL_TIME_MAX;
            assert_eq!([1, 0].map(|before| drain(&bucket, now.as_micros() / 1_000 - before)), [3, 3]);
        }
    }

    proptest! {
        /// Rates of eighths of a token per step are exact in both implementations.
        #[test]
        fn bucket_equals_a_simple_model(steps in prop::collection::vec((0..20u32, 0..9u32, 0..9u32, 0..4u32), 0..50)) {
            let bucket = TokenBucket::with_tokens(0);
            let mut eighths = 0;
            let mut now_ms = 0;
            for (rate, capacity, pause, requests) in steps {
                set(&bucket, rate, capacity, now_ms);
                now_ms += u64::from(pause) * 125;
                eighths = (eighths + rate * pause).min(capacity * 8);
                for _ in 0..requests {
                    prop_assert_eq!(bucket.take(Moment::from_millis(now_ms)).is_ok(), eighths >= 8);
                    eighths = eighths.checked_sub(8).unwrap_or(eighths);
                }
            }
        }
    }

    #[test]
    fn slow_bucket_fills_although_it_is_set_ten_times_a_second() {
        let bucket = TokenBucket::with_tokens(0);
        // A share of 1 % of one request a day.
        let refill = Refill { per_second: 0.01 / 86_400.0, capacity: 1, until: Moment::MAX };
        for tenths in 0..=10_000 {
            bucket.set(refill, Moment::from_millis(tenths * 100));
        }
        let wait = bucket.check(Moment::from_millis(1_000_000)).unwrap_err().as_secs();
        assert!(wait.abs_diff(8_640_000 - 1_000) <= 2, "{wait}");
    }
}
