//! A histogram of durations that can be merged with those of other nodes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Durations of requests, as pairs of milliseconds and requests per second. Each duration stands for those within 7 % of it.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Latencies(pub Vec<[f64; 2]>);

impl Latencies {
    /// Adds the requests of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    /// Returns the milliseconds that `share` of the requests, from 0 to 1, did not exceed. `None` without requests.
    pub fn quantile_ms(&self, share: f64) -> Option<f64> {
        let mut sorted = self.0.clone();
        sorted.sort_by(|[one, _], [other, _]| one.total_cmp(other));
        let rank = share * sorted.iter().map(|[_, rate]| rate).sum::<f64>();
        let mut below = 0.0;
        sorted.into_iter().find_map(|[ms, rate]| {
            below += rate;
            (below >= rank).then_some(ms)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_all_requests_together() {
        let mut latencies = Latencies(vec![[900.0, 0.5], [200.0, 39.5]]);
        latencies.merge(&Latencies(vec![[2.0, 60.0]]));
        let quantiles = [0.5, 0.99, 1.0].map(|share| latencies.quantile_ms(share));
        assert_eq!(quantiles, [Some(2.0), Some(200.0), Some(900.0)]);
        assert_eq!(Latencies::default().quantile_ms(0.5), None);
    }
}
