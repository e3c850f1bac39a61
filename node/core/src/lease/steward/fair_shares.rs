//! Divides a budget among nodes by their demands. Safety does not depend on the result.

use smallvec::SmallVec;

use crate::lease::portion::{Portion, WHOLE};

/// A max-min fair division. Of what is left, each node gets up to a quarter of its demand, which may rise by
/// that much before it is reported again. The rest is divided equally.
#[derive(Debug)]
pub(super) struct FairShares {
    /// No demand counts for more than this.
    level: u64,
    /// The sum of all demands up to that level.
    used: u64,
    /// What is divided in proportion to demand.
    headroom: u64,
    /// What each node gets regardless of its demand.
    base: u64,
    /// The burst that remains after each node has room for one token.
    spare_burst: u64,
}

impl FairShares {
    pub(super) fn new(demands: impl Iterator<Item = u32>, burst: u32) -> Self {
        let mut demands: SmallVec<[u32; 64]> = demands.collect();
        demands.sort_unstable();
        let (whole, nodes) = (u64::from(WHOLE), demands.len().max(1) as u64);
        let (mut level, mut used) = (whole, 0);
        for (demand, remaining) in demands.into_iter().map(u64::from).zip((1..=nodes).rev()) {
            if demand * remaining > whole - used {
                level = (whole - used) / remaining;
                used += level * remaining;
                break;
            }
            used += demand;
        }
        let headroom = (used / 4).min(whole - used);
        let base = (whole - used - headroom) / nodes;
        Self { level, used, headroom, base, spare_burst: u64::from(burst).saturating_sub(nodes) }
    }

    /// Returns the portion for one of the demands, or nothing for a node that wants no lease.
    pub(super) fn portion(&self, demand: Option<u32>) -> Portion {
        let Some(demand) = demand else { return Portion::NONE };
        let met = u64::from(demand).min(self.level);
        let share = met + met * self.headroom / self.used.max(1) + self.base;
        Portion { share: share as u32, burst: (1 + self.spare_burst * share / u64::from(WHOLE)) as u32 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn percent<const N: usize>(demands: [u32; N]) -> [u32; N] {
        let demands = demands.map(|percent| percent * 10_000);
        let shares = FairShares::new(demands.into_iter(), 100);
        demands.map(|demand| shares.portion(Some(demand)).share / 10_000)
    }

    #[test]
    fn small_demands_are_met_and_large_ones_share_the_rest() {
        assert_eq!(percent([100, 10, 60, 0]), [45, 10, 45, 0]);
    }

    #[test]
    fn remainder_is_headroom_first_and_then_divided_equally() {
        assert_eq!(percent([90, 0]), [100, 0]);
        assert_eq!(percent([40, 0]), [40 + 10 + 25, 25]);
        assert_eq!(percent([0; 4]), [25; 4]);
    }

    proptest! {
        #[test]
        fn portions_use_the_budget_and_never_exceed_it(
            demands in prop::collection::vec(prop_oneof![0..30_000u32, 0..WHOLE, any::<u32>()], 1..40),
            burst in prop_oneof![0..50u32, any::<u32>()],
        ) {
            let (shares, nodes) = (FairShares::new(demands.iter().copied(), burst), demands.len() as u32);
            let portions = demands.iter().map(|demand| shares.portion(Some(*demand)));
            let sum: u32 = portions.clone().map(|portion| portion.share).sum();
            prop_assert!((WHOLE - 2 * nodes..=WHOLE).contains(&sum));
            prop_assert!(portions.map(|portion| portion.burst).sum::<u32>() <= burst.max(nodes));
        }
    }
}
