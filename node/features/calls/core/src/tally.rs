//! The totals of some calls, with a histogram of their latencies.

use graticule_node_api::tenants::Figures;
use serde::{Deserialize, Serialize};

use crate::codec::{Reader, put_list, put_number};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    #[serde(rename = "c")]
    client_errors: u64,
    #[serde(rename = "s")]
    server_errors: u64,
    #[serde(rename = "t")]
    latency_us_sum: u64,
    #[serde(rename = "m")]
    latency_us_max: u64,
    /// The number of calls in each bucket, up to the last one that has any.
    #[serde(rename = "b")]
    buckets: Vec<u64>,
}

impl Tally {
    #[inline]
    pub(crate) fn count(&mut self, status: Option<u16>, latency_us: u64) {
        let latency_us = latency_us.min(LATENCY_US_MAX);
        let bucket = bucket_of(latency_us);
        if bucket >= self.buckets.len() {
            self.buckets.resize(bucket + 1, 0);
        }
        add(&mut self.buckets[bucket], 1);
        match status {
            Some(400..500) => add(&mut self.client_errors, 1),
            Some(500..) => add(&mut self.server_errors, 1),
            _ => {}
        }
        add(&mut self.latency_us_sum, latency_us);
        self.latency_us_max = self.latency_us_max.max(latency_us);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.buckets.resize(self.buckets.len().max(other.buckets.len()).min(BUCKETS), 0);
        for (sum, calls) in self.buckets.iter_mut().zip(&other.buckets) {
            add(sum, *calls);
        }
        add(&mut self.client_errors, other.client_errors);
        add(&mut self.server_errors, other.server_errors);
        add(&mut self.latency_us_sum, other.latency_us_sum);
        self.latency_us_max = self.latency_us_max.max(other.latency_us_max);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.buckets.iter().copied().fold(0, u64::saturating_add)
    }

    pub(crate) fn figures(&self) -> Figures {
        let requests = self.requests();
        Figures {
            requests,
            client_errors: self.client_errors,
            server_errors: self.server_errors,
            latency_mean_us: self.latency_us_sum.checked_div(requests).unwrap_or(0),
            latency_p50_us: self.percentile_us(50),
            latency_p95_us: self.percentile_us(95),
            latency_p99_us: self.percentile_us(99),
        }
    }

    /// Assumes that the latencies are spread evenly within a bucket.
    fn percentile_us(&self, percent: u128) -> u64 {
        let mut rank = (u128::from(self.requests()) * percent).div_ceil(100);
        for (bucket, calls) in self.buckets.iter().take(BUCKETS).map(|calls| u128::from(*calls)).enumerate() {
            if calls > 0 && rank <= calls {
                let width_us = u128::from(start_us(bucket + 1) - start_us(bucket));
                return self.latency_us_max.min(start_us(bucket) + (width_us * rank / calls) as u64);
            }
            rank -= calls;
        }
        0
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.client_errors, self.server_errors, self.latency_us_sum, self.latency_us_max] {
            put_number(number, out);
        }
        put_list(self.buckets.iter().copied(), out, put_number);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            client_errors: reader.number()?,
            server_errors: reader.number()?,
            latency_us_sum: reader.number()?,
            latency_us_max: reader.number()?,
            buckets: reader.numbers()?,
        })
    }
}

/// The numbers of files and peers can be anything.
#[inline]
pub(crate) fn add(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

/// Buckets begin at 0, 1, 2, 3, 4, 6, 8, 12 and so on times [`UNIT_US`].
#[inline]
fn bucket_of(latency_us: u64) -> usize {
    match latency_us / UNIT_US {
        units @ 0..2 => units as usize,
        units => 2 * units.ilog2() as usize + ((units >> (units.ilog2() - 1)) & 1) as usize,
    }
}

fn start_us(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    UNIT_US * if bucket < 2 { bucket } else { (2 + bucket % 2) << (bucket / 2 - 1) }
}

const UNIT_US: u64 = 64;
/// About 72 minutes.
const LATENCY_US_MAX: u64 = (1 << 32) - 1;
const BUCKETS: usize = 52;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    fn tally(latencies_us: &[u64]) -> Tally {
        let mut tally = Tally::default();
        for latency_us in latencies_us {
            tally.count(Some(200), *latency_us);
        }
        tally
    }

    #[test]
    fn errors_are_counted_by_their_class() {
        let mut tally = Tally::default();
        for status in [Some(399), Some(400), Some(499), Some(500), None] {
            tally.count(status, 10_000);
        }
        let Figures { requests, client_errors, server_errors, latency_mean_us, .. } = tally.figures();
        assert_eq!((requests, client_errors, server_errors, latency_mean_us), (5, 2, 1, 10_000));
        assert_eq!(Tally::default().figures(), Figures::default());
    }

    #[test]
    fn longest_latency_has_the_last_bucket() {
        assert_eq!(tally(&[u64::MAX]).buckets.len(), BUCKETS);
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn percentile_is_within_a_factor_of_one_and_a_half(mut latencies_us in prop::collection::vec(128..60_000_000_u64, 1..200)) {
            latencies_us.sort_unstable();
            let exact = latencies_us[(latencies_us.len() * 95).div_ceil(100) - 1];
            let estimate = tally(&latencies_us).figures().latency_p95_us;
            prop_assert!(2 * estimate <= 3 * exact && 2 * exact <= 3 * estimate, "{} for {}", estimate, exact);
        }

        #[test]
        fn sum_of_tallies_is_the_tally_of_all_calls(first: Vec<u64>, second: Vec<u64>) {
            let mut sum = tally(&first);
            sum.add(&tally(&second));
            prop_assert_eq!(sum, tally(&[first, second].concat()));
        }
    }
}
