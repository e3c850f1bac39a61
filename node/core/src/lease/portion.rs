//! The part of a budget that one node may spend.

use minicbor::{Decode, Encode};

/// A part of a budget's rate, and of its burst. All operations treat the two separately.
///
/// The burst is not derived from the share: a bucket needs room for one whole token to admit anything, and
/// rounding up small shares would exceed the burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub(super) struct Portion {
    /// The part of the rate, in millionths.
    #[n(0)]
    pub(super) share: u32,
    /// The capacity of the node's bucket, in tokens.
    #[n(1)]
    pub(super) burst: u32,
}

/// The shares that a node could use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub(super) struct Demand {
    /// At the current rate of requests.
    #[n(0)]
    pub(super) current: u32,
    /// On average, including pauses between bursts.
    #[n(1)]
    pub(super) average: u32,
}

/// The share that is the whole rate.
pub(super) const WHOLE: u32 = 1_000_000;

impl Portion {
    pub(super) const NONE: Self = Self { share: 0, burst: 0 };

    /// Returns one of `nodes` equal portions of a budget.
    pub(super) fn equal(burst: u32, nodes: u32) -> Self {
        Self { share: WHOLE / nodes.max(1), burst: (burst / nodes.max(1)).max(1) }
    }

    /// Returns whether a bucket with this portion admits anything.
    pub(super) fn is_usable(self) -> bool {
        self.share > 0 && self.burst > 0
    }

    pub(super) fn fraction(self) -> f64 {
        f64::from(self.share) / f64::from(WHOLE)
    }

    pub(super) fn min(self, other: Self) -> Self {
        self.combine(other, u32::min)
    }

    pub(super) fn max(self, other: Self) -> Self {
        self.combine(other, u32::max)
    }

    pub(super) fn saturating_sub(self, other: Self) -> Self {
        self.combine(other, u32::saturating_sub)
    }

    /// Returns whether it lacks more than a tenth of `other`.
    pub(super) fn is_short_of(self, other: Self) -> bool {
        let lacking = other.saturating_sub(self);
        lacking.share > other.share / 10 || lacking.burst > other.burst / 10
    }

    fn combine(self, other: Self, operation: fn(u32, u32) -> u32) -> Self {
        Self { share: operation(self.share, other.share), burst: operation(self.burst, other.burst) }
    }
}
