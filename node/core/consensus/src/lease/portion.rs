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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn portion(share: u32, burst: u32) -> Portion {
        Portion { share, burst }
    }

    #[test]
    fn equal_portion_has_room_for_one_token_even_if_the_burst_is_smaller_than_the_fleet() {
        assert_eq!(Portion::equal(60, 6), portion(166_666, 10));
        assert_eq!(Portion::equal(5, 6), portion(166_666, 1));
    }

    #[test]
    fn node_that_counts_no_nodes_gets_the_whole_budget() {
        assert_eq!(Portion::equal(60, 0), portion(WHOLE, 60));
    }

    #[test]
    fn portion_needs_both_rate_and_burst_to_be_usable() {
        assert_eq!(
            [portion(1, 1), portion(WHOLE, 0), portion(0, 9)].map(Portion::is_usable),
            [true, false, false]
        );
    }

    #[test]
    fn share_and_burst_are_combined_separately() {
        let fast = portion(900, 2);
        let deep = portion(100, 8);
        assert_eq!(fast.min(deep), portion(100, 2));
        assert_eq!(fast.max(deep), portion(900, 8));
        assert_eq!(fast.saturating_sub(deep), portion(800, 0));
    }

    #[test]
    fn portion_is_short_if_it_lacks_more_than_a_tenth_of_either_part() {
        let is_short = |share, burst| portion(share, burst).is_short_of(portion(1_000, 100));
        assert!(!is_short(900, 90) && !is_short(2_000, 200));
        assert!(is_short(899, 200) && is_short(2_000, 89));
        assert!(!Portion::NONE.is_short_of(Portion::NONE));
    }

    proptest! {
        #[test]
        fn equal_portions_fit_into_the_budget(burst in 1..=100_000_000u32, nodes in 1..5_000u32) {
            let equal = Portion::equal(burst, nodes);
            prop_assert!(equal.is_usable());
            prop_assert!(equal.share * nodes <= WHOLE && equal.burst * nodes <= burst.max(nodes));
        }
    }
}
