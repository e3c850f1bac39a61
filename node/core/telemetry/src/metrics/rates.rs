//! Request rates and latency quantiles, computed from the difference between two readings of counters.

use std::time::Duration;

use graticule_node_routing::request_counters::{DURATION_BOUNDS_MS, Totals};

/// The request rates of one role over a period.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Rates {
    /// Requests per second.
    pub requests: f64,
    /// Requests per second with status 5xx.
    pub errors: f64,
    /// Requests per second that were answered by a backend of this region.
    pub served: f64,
}

impl Rates {
    /// Returns the rates of the requests in `counted`, which were counted during `elapsed`.
    pub fn of(counted: &Totals, elapsed: Duration) -> Self {
        use graticule_node_base::outcome::Class;
        let seconds = elapsed.as_secs_f64();
        let rate = |count: u64| if seconds > 0.0 { significant(count as f64 / seconds) } else { 0.0 };
        Self {
            requests: rate(counted.requests()),
            errors: rate(counted.classes[Class::ServerError as usize]),
            served: rate(counted.served),
        }
    }
}

/// Returns a quantile of the request durations in milliseconds, or `None` if there were no requests.
/// `share` is from 0 to 1. Durations are assumed to be evenly distributed within each bucket.
pub fn quantile_ms(counted: &Totals, share: f64) -> Option<f64> {
    let total: u64 = counted.durations.iter().sum();
    if total == 0 {
        return None;
    }
    let mut below = 0.0;
    let rank = total as f64 * share;
    let mut lower = 0.0;
    for (count, bound) in counted.durations.iter().zip(DURATION_BOUNDS_MS) {
        let count = *count as f64;
        let upper = bound as f64;
        if count > 0.0 && below + count >= rank {
            return Some(significant(lower + (upper - lower) * (rank - below) / count));
        }
        below += count;
        lower = upper;
    }
    Some(lower)
}

/// Rounds to three significant digits, so that a number that hardly changes stays the same.
fn significant(number: f64) -> f64 {
    if number == 0.0 || !number.is_finite() {
        return 0.0;
    }
    let digits = 2 - number.abs().log10().floor() as i32;
    // Dividing by a power of ten yields the number that is closest to the decimal notation.
    if digits >= 0 {
        let power = 10f64.powi(digits);
        (number * power).round() / power
    } else {
        let power = 10f64.powi(-digits);
        (number / power).round() * power
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn totals(durations: &[(usize, u64)]) -> Totals {
        let mut totals = Totals::default();
        for (bucket, count) in durations {
            totals.durations[*bucket] = *count;
        }
        totals
    }

    #[test]
    fn rates_are_per_second() {
        let totals = Totals { classes: [0, 150, 0, 40, 10, 0], served: 30, ..Totals::default() };
        let rates = Rates::of(&totals, Duration::from_secs(2));
        assert_eq!(rates, Rates { requests: 100.0, errors: 5.0, served: 15.0 });
        assert_eq!(Rates::of(&totals, Duration::ZERO), Rates::default());
    }

    #[test]
    fn quantiles_lie_between_the_bounds_of_their_bucket() {
        assert_eq!(quantile_ms(&totals(&[]), 0.5), None);
        // 100 requests of 5 to 10 ms.
        assert_eq!(quantile_ms(&totals(&[(3, 100)]), 0.5), Some(7.5));
        assert_eq!(quantile_ms(&totals(&[(0, 98), (5, 2)]), 0.99), Some(37.5));
        assert_eq!(quantile_ms(&totals(&[(12, 1)]), 0.5), Some(10_000.0), "above the last bound");
    }

    #[test]
    fn three_digits_are_kept() {
        for (number, rounded) in
            [(0.0, 0.0), (1_234.0, 1_230.0), (0.012_345, 0.012_3), (99.96, 100.0), (7.0, 7.0)]
        {
            assert_eq!(significant(number).to_string(), rounded.to_string());
        }
    }

    proptest! {
        #[test]
        fn quantiles_are_monotonic(counts in prop::collection::vec(0u64..100, 13), a in 0f64..=1.0, b in 0f64..=1.0) {
            let mut totals = Totals::default();
            totals.durations.copy_from_slice(&counts);
            let low = quantile_ms(&totals, a.min(b));
            let high = quantile_ms(&totals, a.max(b));
            prop_assert!(low <= high);
        }
    }
}
