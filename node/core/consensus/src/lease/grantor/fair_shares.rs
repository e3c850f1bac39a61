//! Divides a budget among nodes by their demands. Safety does not depend on the result.

use smallvec::SmallVec;

use crate::lease::portion::{Demand, Portion, WHOLE};

/// Divides the rate in three steps:
///
/// 1. Current demands are met max-min fairly. Each counts a little higher, so that idle nodes get something.
/// 2. Nodes get headroom up to a quarter above their current or average demand, whichever is higher.
/// 3. The rest is divided equally.
///
/// Each node has room for one token. A quarter of the remaining burst is divided equally, because the requests
/// of a node with a small share do not arrive evenly, and the rest by share.
#[derive(Debug)]
pub(super) struct FairShares {
    nodes: u64,
    /// No node gets more than this in the first step.
    level: u64,
    /// The headroom that all nodes together could use.
    headroom_demand: u64,
    /// How much of it there is.
    headroom: u64,
    /// What each node gets in the last step.
    base: u64,
    spare_burst: u64,
}

impl FairShares {
    pub(super) fn new(demands: impl Iterator<Item = Demand>, burst: u32) -> Self {
        let mut demands: SmallVec<[Demand; 64]> = demands.collect();
        demands.sort_unstable_by_key(|demand| demand.current);
        let mut free = u64::from(WHOLE);
        let nodes = demands.len().max(1) as u64;
        let spare_burst = u64::from(burst).saturating_sub(nodes);
        let mut shares = Self { nodes, level: free, headroom_demand: 0, headroom: 0, base: 0, spare_burst };
        for (demand, remaining) in demands.into_iter().zip((1..=nodes).rev()) {
            if shares.satisfied(demand) * remaining > free {
                shares.level = free / remaining;
            }
            free -= shares.satisfied(demand);
            shares.headroom_demand += shares.headroom_for(demand);
        }
        let headroom = shares.headroom_demand.min(free);
        Self { headroom, base: (free - headroom) / nodes, ..shares }
    }

    /// Returns the portion for one of the demands, or nothing for a node that wants no lease.
    pub(super) fn portion(&self, demand: Option<Demand>) -> Portion {
        let Some(demand) = demand else { return Portion::NONE };
        let headroom = self.headroom_for(demand) * self.headroom / self.headroom_demand.max(1);
        let share = self.satisfied(demand) + headroom + self.base;
        let whole = u64::from(WHOLE);
        let burst = 1 + self.spare_burst * (3 * share + whole / self.nodes) / (4 * whole);
        Portion { share: share as u32, burst: burst as u32 }
    }

    fn satisfied(&self, demand: Demand) -> u64 {
        (u64::from(demand.current) + MARGINS / self.nodes).min(self.level)
    }

    fn headroom_for(&self, demand: Demand) -> u64 {
        (u64::from(demand.current.max(demand.average)) * 5 / 4).saturating_sub(self.satisfied(demand))
    }
}

/// What is added to the demands of all nodes together: 2 % of the rate, which may stay unused.
const MARGINS: u64 = 20_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn per_mille<const N: usize>(demands: [(u32, u32); N]) -> [u32; N] {
        let demands =
            demands.map(|(current, average)| Demand { current: current * 1_000, average: average * 1_000 });
        let shares = FairShares::new(demands.into_iter(), 100);
        demands.map(|demand| shares.portion(Some(demand)).share / 1_000)
    }

    #[test]
    fn small_demands_are_met_and_large_ones_share_the_rest() {
        assert_eq!(per_mille([(1_000, 0), (100, 0), (600, 0), (0, 900)]), [445, 105, 445, 5]);
    }

    #[test]
    fn remainder_is_headroom_first_and_then_divided_equally() {
        assert_eq!(per_mille([(900, 0), (0, 0)]), [990, 10]);
        assert_eq!(per_mille([(0, 400), (0, 0)]), [500 + 245, 10 + 245]);
        assert_eq!(per_mille([(0, 0); 4]), [250; 4]);
    }

    proptest! {
        #[test]
        fn portions_use_the_budget_and_never_exceed_it(
            demands in prop::collection::vec(prop_oneof![0..30_000u32, 0..WHOLE, any::<u32>()], 1..40),
            burst in prop_oneof![0..50u32, any::<u32>()],
        ) {
            let pairs = demands.iter().zip(demands.iter().rev());
            let demands: Vec<_> = pairs.map(|(&current, &average)| Demand { current, average }).collect();
            let shares = FairShares::new(demands.iter().copied(), burst);
            let nodes = demands.len() as u32;
            let portions = demands.iter().map(|demand| shares.portion(Some(*demand)));
            let sum: u32 = portions.clone().map(|portion| portion.share).sum();
            prop_assert!((WHOLE - 2 * nodes..=WHOLE).contains(&sum));
            prop_assert!(portions.map(|portion| portion.burst).sum::<u32>() <= burst.max(nodes));
        }
    }
}
