//! Usage for billing: amounts of requests, bytes and tokens by tenant, consumer and period.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use graticule_node_base::cost::Cost;
use graticule_node_base::model::Tokens;
use graticule_node_policy::policy::{ConsumerName, Life, PlanName, TenantId};
use serde::{Deserialize, Serialize};

use graticule_node_base::utc::rfc_3339;

mod plan_changes;

pub use plan_changes::{Division, PlanChanges};

/// The tenant and consumer that usage is counted for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsageKey {
    pub tenant: TenantId,
    pub life: Life,
    pub plan: Option<PlanName>,
    /// The consumer; `None` for anonymous requests.
    pub consumer: Option<ConsumerName>,
    /// A key with a model has only [`Amounts::model`], so that each request and byte is in one record.
    pub model: Option<Box<ModelKey>>,
}

/// A model by the name that it has at its provider.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ModelKey {
    pub provider: String,
    pub model: String,
}

/// Numbers of requests and of bytes. Sums saturate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amounts {
    /// Requests that a backend or the cache has responded to.
    pub requests: u64,
    /// Bytes of request bodies.
    pub bytes_up: u64,
    /// Bytes of response bodies.
    pub bytes_down: u64,
    /// The requests that the cache has responded to.
    #[serde(default)]
    pub cache_hits: u64,
    #[serde(default, skip_serializing_if = "ModelAmounts::is_none")]
    pub model: ModelAmounts,
}

/// The sums of the [`Tokens`] of requests to a model. They saturate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelAmounts {
    pub requests: u64,
    pub input_tokens: u64,
    pub cached_input_tokens: u64,
    pub cache_write_tokens: u64,
    pub output_tokens: u64,
    pub estimated_requests: u64,
    /// `None` if none of the requests had a price.
    pub cost_billionths: Option<u64>,
}

impl ModelAmounts {
    pub const NONE: Self = Self {
        requests: 0,
        input_tokens: 0,
        cached_input_tokens: 0,
        cache_write_tokens: 0,
        output_tokens: 0,
        estimated_requests: 0,
        cost_billionths: None,
    };

    pub fn of_request(tokens: &Tokens, cost: Option<Cost>) -> Self {
        Self {
            requests: 1,
            input_tokens: tokens.input,
            cached_input_tokens: tokens.cached_input,
            cache_write_tokens: tokens.cache_write,
            output_tokens: tokens.output,
            estimated_requests: tokens.is_estimated.into(),
            cost_billionths: cost.map(|cost| cost.0),
        }
    }

    /// Returns input and output together.
    pub fn tokens(&self) -> u64 {
        self.input_tokens.saturating_add(self.output_tokens)
    }

    pub fn cost(&self) -> Option<Cost> {
        self.cost_billionths.map(Cost)
    }

    fn is_none(&self) -> bool {
        self.requests == 0
    }
}

impl AddAssign for ModelAmounts {
    fn add_assign(&mut self, more: Self) {
        self.requests = self.requests.saturating_add(more.requests);
        self.input_tokens = self.input_tokens.saturating_add(more.input_tokens);
        self.cached_input_tokens = self.cached_input_tokens.saturating_add(more.cached_input_tokens);
        self.cache_write_tokens = self.cache_write_tokens.saturating_add(more.cache_write_tokens);
        self.output_tokens = self.output_tokens.saturating_add(more.output_tokens);
        self.estimated_requests = self.estimated_requests.saturating_add(more.estimated_requests);
        self.cost_billionths =
            self.cost_billionths.into_iter().chain(more.cost_billionths).reduce(u64::saturating_add);
    }
}

impl AddAssign for Amounts {
    #[inline]
    fn add_assign(&mut self, more: Self) {
        self.requests = self.requests.saturating_add(more.requests);
        self.bytes_up = self.bytes_up.saturating_add(more.bytes_up);
        self.bytes_down = self.bytes_down.saturating_add(more.bytes_down);
        self.cache_hits = self.cache_hits.saturating_add(more.cache_hits);
        if !more.model.is_none() {
            self.model += more.model;
        }
    }
}

/// An interval of time, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Period {
    /// The first second.
    pub start_s: u64,
    /// The first second after the period.
    pub end_s: u64,
}

impl Period {
    /// Returns the period that contains `now_s`. It starts at a multiple of `length`, so all nodes have
    /// the same periods.
    pub fn containing(now_s: u64, length: Duration) -> Self {
        let length_s = length.as_secs().max(1);
        let start_s = now_s - now_s % length_s;
        Self { start_s, end_s: start_s.saturating_add(length_s) }
    }

    /// Returns the part from `start_s` on, or the whole period if that time is not in it.
    fn starting_at(self, start_s: u64) -> Self {
        if (self.start_s..self.end_s).contains(&start_s) { Self { start_s, ..self } } else { self }
    }

    /// Returns the part before `end_s`, which has at least the first second.
    pub fn ending_at(self, end_s: u64) -> Self {
        Self { end_s: end_s.max(self.start_s + 1).min(self.end_s), ..self }
    }

    /// Returns the shortest period that contains both.
    pub fn joined(self, other: Self) -> Self {
        Self { start_s: self.start_s.min(other.start_s), end_s: self.end_s.max(other.end_s) }
    }
}

/// Returns the month in UTC that contains a second since the Unix epoch, such as `2026-12`.
pub fn month_of(second: u64) -> String {
    let mut time = rfc_3339(second);
    time.truncate(time.len() - "-25T18:00:00Z".len());
    time
}

/// Returns whether `text` is a month in the format of [`month_of`].
pub fn is_month(text: &str) -> bool {
    let is_number =
        |text: &str, digits| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('-').is_some_and(|(year, month)| {
        is_number(year, 4) && is_number(month, 2) && ("01"..="12").contains(&month)
    })
}

/// Usage that is not on disk yet, in at most [`UnsavedUsage::ENTRIES_MAX`] entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnsavedUsage(BTreeMap<(Period, UsageKey), Amounts>);

impl UnsavedUsage {
    /// The maximum number of combinations of period, tenant, consumer and model.
    pub const ENTRIES_MAX: usize = 100_000;

    /// Adds amounts. Returns `false` and drops them if they need a new entry and there is no room.
    #[must_use]
    pub fn add(&mut self, period: Period, key: UsageKey, amounts: Amounts) -> bool {
        let entry = (period, key);
        let fits = self.0.len() < Self::ENTRIES_MAX || self.0.contains_key(&entry);
        if fits {
            *self.0.entry(entry).or_default() += amounts;
        }
        fits
    }

    /// Makes the usage with these keys anonymous. Returns whether there is any.
    pub fn forget_consumers(&mut self, is_erased: impl Fn(&UsageKey) -> bool) -> bool {
        let erased: Vec<_> = self.0.extract_if(.., |(_, key), _| is_erased(key)).collect();
        let has_any = !erased.is_empty();
        for ((period, key), amounts) in erased {
            *self.0.entry((period, UsageKey { consumer: None, ..key })).or_default() += amounts;
        }
        has_any
    }

    /// Returns whether there is no usage.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all entries, with earlier periods first.
    pub fn entries(&self) -> impl Iterator<Item = (Period, &UsageKey, Amounts)> {
        self.0.iter().map(|((period, key), amounts)| (*period, key, *amounts))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn periods_cover_all_time_without_overlap(now_s in 0u64..1 << 40, length_s in 1u64..=86_400) {
            let length = Duration::from_secs(length_s);
            let period = Period::containing(now_s, length);
            prop_assert!((period.start_s..period.end_s).contains(&now_s));
            prop_assert_eq!(Period::containing(period.end_s - 1, length), period);
            prop_assert_eq!(Period::containing(period.end_s, length).start_s, period.end_s);
        }
    }

    #[test]
    fn month_changes_at_midnight_in_utc() {
        assert_eq!(rfc_3339(1_798_761_599), "2026-12-31T23:59:59Z");
        assert_eq!([month_of(1_798_761_599), month_of(1_798_761_600)], ["2026-12", "2027-01"]);
        assert!(is_month("2026-12") && is_month("2027-01"));
        assert!(
            !["", "2026", "2026-1", "2026-00", "2026-13", "26-12", "2026-12/acme"].into_iter().any(is_month)
        );
    }

    #[test]
    fn full_table_still_adds_to_its_entries() {
        let key = UsageKey {
            tenant: "acme".parse().unwrap(),
            life: Life::UNNAMED,
            plan: None,
            consumer: None,
            model: None,
        };
        let one = Amounts { requests: 1, bytes_up: 2, bytes_down: u64::MAX, ..Amounts::default() };
        let mut unsaved = UnsavedUsage::default();
        let mut add =
            |now_s| unsaved.add(Period::containing(now_s, Duration::from_secs(1)), key.clone(), one);
        assert!((0..UnsavedUsage::ENTRIES_MAX as u64).all(&mut add));
        assert!(!add(UnsavedUsage::ENTRIES_MAX as u64));
        assert!(add(0));
        let (_, _, first) = unsaved.entries().next().unwrap();
        assert_eq!(first, Amounts { requests: 2, bytes_up: 4, bytes_down: u64::MAX, ..Amounts::default() });
    }
}
