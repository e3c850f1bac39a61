//! Content rules, which select pools by the method, path, query and headers of a request.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use http::{HeaderName, StatusCode};

use super::PoolIndex;
use crate::condition::ContentCondition;
use crate::index::{Indexed, Key, Keyed, UNINDEXED_RULES_MAX};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentRule {
    /// The name by which budgets refer to it. Several rules can have the same.
    pub name: Option<Box<str>>,
    pub condition: ContentCondition,
    pub split: TrafficSplit,
    /// Whether its requests are writes, whatever their method.
    pub primary: Option<bool>,
}

/// What any of a tenant's content rules has.
pub struct ContentSummary {
    pub(super) has_names: bool,
    has_splits: bool,
    has_host_labels: bool,
    /// The headers of conditions, each once.
    headers: Box<[HeaderName]>,
}

impl Keyed for ContentRule {
    type Summary = ContentSummary;

    const UNINDEXED_MAX: usize = UNINDEXED_RULES_MAX;

    fn keys(&self) -> Vec<Key> {
        let of_regex =
            self.condition.path_regex.as_ref().and_then(|regex| Key::path(regex.leading_segments()));
        self.condition.keys().chain(of_regex).collect()
    }

    fn summarize(all: &[Self]) -> ContentSummary {
        let conditions = all.iter().flat_map(|rule| &rule.condition.headers);
        let headers: BTreeMap<_, _> = conditions.map(|header| (header.name.as_str(), &header.name)).collect();
        ContentSummary {
            has_names: all.iter().any(|rule| rule.name.is_some()),
            has_splits: all.iter().any(|rule| rule.split.shares().len() > 1),
            has_host_labels: all.iter().any(|rule| rule.condition.host_labels.is_some()),
            headers: headers.into_values().cloned().collect(),
        }
    }
}

impl Indexed<ContentRule> {
    /// Returns whether a rule divides its requests among several pools.
    #[inline]
    pub fn has_splits(&self) -> bool {
        self.summary().is_some_and(|summary| summary.has_splits)
    }

    pub fn depends_on_host(&self) -> bool {
        self.summary().is_some_and(|summary| summary.has_host_labels)
    }

    pub fn depends_on_header(&self, name: &str) -> bool {
        self.summary().is_some_and(|summary| summary.headers.iter().any(|header| header == name))
    }
}

/// One or more pools with their shares of the requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficSplit(Vec<PoolShare>, Option<FailingShare>);

/// The share of a split that reaches no pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailingShare {
    /// The weight, relative to the sum of all weights.
    pub weight: u32,
    pub status: StatusCode,
}

/// One pool's share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolShare {
    pub pool: PoolIndex,
    /// The weight, relative to the sum of all weights.
    pub weight: u32,
}

impl TrafficSplit {
    /// Sends all requests to the unnamed pool.
    pub const UNNAMED: &'static Self = &Self(Vec::new(), None);

    /// Sends all requests to the providers of models.
    pub fn models() -> &'static Self {
        static MODELS: LazyLock<TrafficSplit> = LazyLock::new(|| TrafficSplit::all_to(PoolIndex::MODELS));
        &MODELS
    }

    /// Sends all requests to the tenant's portal.
    pub fn portal() -> &'static Self {
        static PORTAL: LazyLock<TrafficSplit> = LazyLock::new(|| TrafficSplit::all_to(PoolIndex::PORTAL));
        &PORTAL
    }

    /// Returns what stands for its pool, if nodes serve its requests without a backend of the tenant.
    pub fn without_backends(&self) -> Option<PoolIndex> {
        self.0
            .first()
            .map(|share| share.pool)
            .filter(|pool| matches!(*pool, PoolIndex::MODELS | PoolIndex::PORTAL))
    }

    pub fn is_models(&self) -> bool {
        self.0.first().is_some_and(|share| share.pool == PoolIndex::MODELS)
    }

    /// Creates a split among these pools. Those with a weight of 0 are omitted.
    pub fn new(shares: impl IntoIterator<Item = PoolShare>) -> Self {
        Self(shares.into_iter().filter(|share| share.weight > 0).collect(), None)
    }

    #[must_use]
    pub fn with_failing(self, failing: Option<FailingShare>) -> Self {
        Self(self.0, failing)
    }

    /// Returns the status of a request that falls into the failing share. That share does not grow if pools are
    /// unusable. `random` is uniform over all values.
    #[inline]
    pub fn draw_failure(&self, random: u32) -> Option<StatusCode> {
        let FailingShare { weight, status } = self.1?;
        let total = self.0.iter().map(|share| u64::from(share.weight)).sum::<u64>() + u64::from(weight);
        ((u64::from(random) * total) >> 32 < u64::from(weight)).then_some(status)
    }

    /// Sends all requests to one pool.
    pub fn all_to(pool: PoolIndex) -> Self {
        Self(vec![PoolShare { pool, weight: 1 }], None)
    }

    /// Returns the split in which `pool` has the share of the unnamed pool.
    #[must_use]
    pub fn with_default(&self, pool: PoolIndex) -> Self {
        let replace = |share: &PoolShare| {
            if share.pool == PoolIndex::UNNAMED { PoolShare { pool, ..*share } } else { *share }
        };
        Self(self.shares().iter().map(replace).collect(), self.1)
    }

    pub fn shares(&self) -> &[PoolShare] {
        const UNNAMED: &[PoolShare] = &[PoolShare { pool: PoolIndex::UNNAMED, weight: 1 }];
        if self.0.is_empty() { UNNAMED } else { &self.0 }
    }

    /// Selects one of the pools that are `able`, in proportion to their weights; `None` if there is
    /// none. The share of the others is distributed among them. `random` is uniform over all values.
    pub fn draw(&self, able: impl Fn(PoolIndex) -> bool, random: u32) -> Option<PoolIndex> {
        let shares = || self.shares().iter().filter(|share| able(share.pool));
        let total: u64 = shares().map(|share| u64::from(share.weight)).sum();
        let mut left = (u64::from(random) * total) >> 32;
        for share in shares() {
            match left.checked_sub(share.weight.into()) {
                None => return Some(share.pool),
                Some(rest) => left = rest,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn requests_without_a_rule_go_to_the_unnamed_pool() {
        assert_eq!(TrafficSplit::UNNAMED.draw(|_| true, u32::MAX), Some(PoolIndex::UNNAMED));
        assert_eq!(TrafficSplit::UNNAMED.draw(|_| false, 0), None);
    }

    #[test]
    fn failing_share_is_relative_to_all_weights() {
        let failing = FailingShare { weight: 1, status: StatusCode::INTERNAL_SERVER_ERROR };
        let split =
            TrafficSplit::new([PoolShare { pool: PoolIndex(1), weight: 3 }]).with_failing(Some(failing));
        let drawn = [0, (1 << 30) - 1, 1 << 30, u32::MAX].map(|random| split.draw_failure(random));
        assert_eq!(drawn, [Some(failing.status), Some(failing.status), None, None]);
    }

    proptest! {
        #[test]
        fn shares_are_kept_among_able_pools(weights in prop::collection::vec(0u32..1_000, 1..6), able: u8) {
            let share = |(at, weight): (usize, &u32)| PoolShare { pool: PoolIndex(at as u16), weight: *weight };
            let split = TrafficSplit::new(weights.iter().enumerate().map(share));
            let is_able = |pool: PoolIndex| able & (1 << pool.0) != 0;
            let draws = 10_000u32;
            let mut got = vec![0u32; weights.len()];
            for draw in 0..draws {
                let random = (u64::from(draw) * (1 << 32) / u64::from(draws)) as u32;
                if let Some(pool) = split.draw(is_able, random) {
                    got[usize::from(pool.0)] += 1;
                }
            }
            if weights.iter().any(|weight| *weight > 0) {
                let usable = |at: &usize| is_able(PoolIndex(*at as u16));
                let total: u64 = (0..weights.len()).filter(usable).map(|at| u64::from(weights[at])).sum();
                for at in 0..weights.len() {
                    let weight = if usable(&at) { u64::from(weights[at]) } else { 0 };
                    // Within one draw of the exact share. Computed with integers, to avoid rounding
                    // errors.
                    let drawn = u64::from(got[at]) * total;
                    let due = weight * u64::from(draws);
                    prop_assert!(drawn.abs_diff(due) <= total);
                    prop_assert!(weight > 0 || got[at] == 0);
                }
            }
        }
    }
}
