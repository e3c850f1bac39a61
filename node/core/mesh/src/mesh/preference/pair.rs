//! The preference between two regions, and the rules that change it.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::RegionMetrics;
use crate::mesh::{Cost, LOAD_HARD_LIMIT, LOAD_SOFT_LIMIT};

/// The state of one pair. Must be updated regularly, because it only tracks time while one region is
/// clearly better.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pair {
    lean: Distribution,
    /// When both regions had been measured. Until [`SETTLING`] after that, changes take effect
    /// immediately.
    compared: Option<Moment>,
    /// The region that is clearly better, and since when.
    pulled: Option<(Side, Moment)>,
}

/// The distribution of requests between the regions of a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Distribution {
    /// The share of requests that prefer the first region; [`SHARE_ALL`] is all of them.
    share: u32,
    /// The region that gets the requests with the lowest `random`: the one that requests were last moved
    /// away from. This way, it sheds the same part of its requests to all other regions.
    low: Side,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    First,
    Second,
}

/// A reason to move requests to one of the regions.
#[derive(Debug, Clone, Copy)]
struct Pull {
    to: Side,
    /// Whether to move them without waiting for [`BETTER_FOR_MIN`].
    at_once: bool,
}

impl Pair {
    /// Updates the distribution, `passed` after the last update. Returns whether it has changed.
    pub(super) fn update(
        &mut self,
        first: RegionMetrics,
        second: RegionMetrics,
        now: Moment,
        passed: Duration,
    ) -> bool {
        let before = self.lean;
        if self.compared.is_none() && first.measured && second.measured {
            self.compared = Some(now);
        }
        if self.compared.is_some_and(|since| now.since(since) >= SETTLING) {
            self.follow(pull(first, second), now, passed);
        } else {
            self.lean =
                Distribution::all_to(if second.cost < first.cost { Side::Second } else { Side::First });
        }
        self.lean != before
    }

    pub(super) fn lean(&self) -> Distribution {
        self.lean
    }

    fn follow(&mut self, pull: Option<Pull>, now: Moment, passed: Duration) {
        let Some(Pull { to, at_once }) = pull else {
            self.pulled = None;
            return;
        };
        let since = self.pulled.filter(|(side, _)| *side == to).map_or(now, |(_, since)| since);
        self.pulled = Some((to, since));
        if at_once || now.since(since) >= BETTER_FOR_MIN {
            self.lean.shift(to, passed);
        }
    }
}

/// Returns the region that should get more requests, if any. An overloaded region is relieved even at
/// higher cost.
fn pull(first: RegionMetrics, second: RegionMetrics) -> Option<Pull> {
    let relieves = |one: RegionMetrics, other: RegionMetrics| {
        other.load >= LOAD_HARD_LIMIT && one.load < LOAD_SOFT_LIMIT
    };
    if relieves(first, second) {
        Some(Pull { to: Side::First, at_once: true })
    } else if relieves(second, first) {
        Some(Pull { to: Side::Second, at_once: true })
    } else if is_clearly_better(first, second) {
        Some(Pull { to: Side::First, at_once: false })
    } else if is_clearly_better(second, first) {
        Some(Pull { to: Side::Second, at_once: false })
    } else {
        None
    }
}

/// The node's own region costs nothing while it has room. That is no noisy measurement, so it needs no margin in cost,
/// which it would never reach against a near region.
fn is_clearly_better(one: RegionMetrics, other: RegionMetrics) -> bool {
    let is_own_with_room = one.cost == Cost(0) && one.load < RETURN_LOAD_MAX;
    one.cost.is_clearly_below(other.cost) || (is_own_with_room && one.cost < other.cost)
}

impl Distribution {
    fn all_to(side: Side) -> Self {
        match side {
            Side::First => Self { share: SHARE_ALL, low: Side::First },
            Side::Second => Self { share: 0, low: Side::Second },
        }
    }

    /// Returns whether a request with this `random` prefers the first region.
    pub(super) fn first_wins(self, random: u32) -> bool {
        let place = ((u64::from(random) * u64::from(SHARE_ALL)) >> 32) as u32;
        match self.low {
            Side::First => place < self.share,
            Side::Second => place >= SHARE_ALL - self.share,
        }
    }

    pub(super) fn share_of_first(self) -> f64 {
        f64::from(self.share) / f64::from(SHARE_ALL)
    }

    fn shift(&mut self, to: Side, passed: Duration) {
        let step = u32::try_from(passed.as_micros() / MICROS_PER_PART).unwrap_or(SHARE_ALL);
        let moved = match to {
            Side::First => self.share.saturating_add(step).min(SHARE_ALL),
            Side::Second => self.share.saturating_sub(step),
        };
        // At an end of the range, `low` has no effect, so it may only change there.
        if moved != self.share && (self.share == 0 || self.share == SHARE_ALL) {
            self.low = if self.share == 0 { Side::Second } else { Side::First };
        }
        self.share = moved;
    }
}

impl Default for Distribution {
    fn default() -> Self {
        Self::all_to(Side::First)
    }
}

/// 100 %.
const SHARE_ALL: u32 = 1_000_000;
/// Ten percentage points per second: one part of [`SHARE_ALL`] in ten microseconds.
const MICROS_PER_PART: u128 = 10;
/// Load lags behind the requests that return. Closer to [`LOAD_SOFT_LIMIT`], it would overshoot and drive them away again.
const RETURN_LOAD_MAX: f32 = 0.6;
const BETTER_FOR_MIN: Duration = Duration::from_secs(3);
/// The first round trips are measured while nodes start and handshakes run, so the order that they give
/// to two near regions must not be kept. After this time, the lowest round trip is the lowest of its
/// whole window.
const SETTLING: Duration = Duration::from_secs(10);
