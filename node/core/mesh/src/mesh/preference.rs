//! The preference between two regions, as a share of requests. It changes slowly and with hysteresis.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;

use super::Cost;

mod pair;

use pair::{Distribution, Pair};

/// For every pair of regions, the share of requests that prefer one to the other. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Preference {
    /// Indexed by [`position`].
    leans: Arc<[Distribution]>,
}

impl Preference {
    /// Returns which of two regions is preferred for a request with this `random`; `None` if the pair is
    /// unknown.
    ///
    /// Use the same `random` for all pairs of a request. A region that sheds half of its requests then
    /// keeps the other half, regardless of the number of regions that the shed requests can go to.
    #[inline]
    pub fn first(&self, a: RegionIndex, b: RegionIndex, random: u32) -> Option<RegionIndex> {
        let first = a.min(b);
        let second = a.max(b);
        let lean = self.leans.get(position(first, second)?)?;
        Some(if lean.first_wins(random) { first } else { second })
    }

    /// Returns the share of requests that prefer `a` to `b`, from 0 to 1; `None` if the pair is unknown.
    #[inline]
    pub fn share(&self, a: RegionIndex, b: RegionIndex) -> Option<f64> {
        let lean = self.leans.get(position(a.min(b), a.max(b))?)?;
        let share = lean.share_of_first();
        Some(if a < b { share } else { 1.0 - share })
    }
}

/// The state of one region that preferences are updated from.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct RegionMetrics {
    /// The cost of routing requests to the region.
    pub cost: Cost,
    pub load: f32,
    /// Whether the cost was measured, and not only estimated from the distance.
    pub measured: bool,
}

/// Updates preferences from costs and loads, with hysteresis:
///
/// - Until 10 s after both regions of a pair have been measured, the cheaper one is preferred immediately, ties by
///   name.
/// - After that, requests move to a region that has been 10 ms and 15 % cheaper for 3 s. They move without this delay
///   from a region at its hard load limit to one below its soft limit.
/// - They return to the node's own region, however near the other is, when its load has been below 0.6 for 3 s.
/// - They move by at most 10 percentage points per second in either direction, and stop when the reason ends.
#[derive(Debug, Clone, Default)]
pub struct PreferenceMachine {
    /// Indexed by [`position`].
    pairs: Vec<Pair>,
    updated: Option<Moment>,
    published: Preference,
}

impl PreferenceMachine {
    /// Updates the preferences from the state of all regions at `now`, ordered by index. New pairs get a
    /// preference.
    ///
    /// Call this every 100 ms. After a pause of more than a second, requests move as if it had been one
    /// second.
    pub fn update(&mut self, regions: &[RegionMetrics], now: Moment) {
        let passed = self.updated.map_or(Duration::ZERO, |last| now.since(last)).min(PAUSE_MAX);
        self.updated = Some(now);
        self.pairs.resize_with(pairs_of(regions.len()), Pair::default);
        let both = (1..regions.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
        let mut changed = self.pairs.len() != self.published.leans.len();
        for (pair, (first, second)) in self.pairs.iter_mut().zip(both) {
            changed |= pair.update(regions[first], regions[second], now, passed);
        }
        if changed {
            self.published = Preference { leans: self.pairs.iter().map(Pair::lean).collect() };
        }
    }

    /// Carries preferences over to another fleet document. `before` contains the previous index of each
    /// region of the new one. Regions that remain must have the same order in both, as they do if both
    /// are ordered by name.
    pub(crate) fn renumber(&mut self, before: &[Option<RegionIndex>]) {
        let both = (1..before.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
        let carried = both.map(|(first, second)| {
            let at = before[first].zip(before[second]).and_then(|(first, second)| position(first, second));
            at.and_then(|at| self.pairs.get(at)).copied().unwrap_or_default()
        });
        self.pairs = carried.collect();
        self.published = Preference { leans: self.pairs.iter().map(Pair::lean).collect() };
    }

    /// Returns the preferences as of the last update.
    pub fn preference(&self) -> Preference {
        self.published.clone()
    }
}

/// Returns the position of a pair with `first < second`. All pairs of the first n regions come before
/// others.
fn position(first: RegionIndex, second: RegionIndex) -> Option<usize> {
    (first < second).then(|| pairs_of(second.position()) + first.position())
}

fn pairs_of(regions: usize) -> usize {
    regions * regions.saturating_sub(1) / 2
}

/// The interval at which preferences are updated.
pub(super) const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
