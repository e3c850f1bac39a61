//! Weighted selection of pool members, at random or in turn.

/// Members that are selected in proportion to their weights. Equal weights have no additional cost.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WeightedMembers {
    members: Box<[u16]>,
    /// For each member, the sum of all weights up to and including its own; empty if all weights are
    /// equal.
    sums: Box<[u32]>,
}

impl WeightedMembers {
    /// Creates a selection of members with their weights, which must be at least 1.
    pub(super) fn new(weighted: impl Iterator<Item = (u16, u32)>) -> Self {
        let weighted: Vec<_> = weighted.collect();
        let members = weighted.iter().map(|(member, _)| *member).collect();
        let is_equal = weighted.windows(2).all(|pair| pair[0].1 == pair[1].1);
        let mut sum = 0u32;
        let running = weighted.iter().map(|(_, weight)| {
            sum = sum.saturating_add((*weight).max(1));
            sum
        });
        Self { members, sums: if is_equal { Box::default() } else { running.collect() } }
    }

    pub(super) fn members(&self) -> &[u16] {
        &self.members
    }

    /// Selects a random member. `random` is uniform over all values.
    pub(super) fn draw(&self, random: u32) -> Option<usize> {
        let at = self.position(scale(random, self.total()).0, None)?;
        self.member(at)
    }

    /// Selects two different random members, or the same one twice if there is only one.
    pub(super) fn draw_two(&self, random: u32) -> Option<(usize, usize)> {
        let (ticket, rest) = scale(random, self.total());
        let first = self.position(ticket, None)?;
        let others = self.total() - self.weight(first);
        let second = self.position(scale(rest, others).0, Some(first)).unwrap_or(first);
        Some((self.member(first)?, self.member(second)?))
    }

    /// Selects members in turn, regardless of their weights.
    pub(super) fn in_turn(&self, turn: u32) -> Option<usize> {
        self.member((turn as usize).checked_rem(self.members.len())?)
    }

    /// Selects members in turn, in proportion to their weights and as evenly spread as possible.
    pub(super) fn in_weighted_turn(&self, turn: u32) -> Option<usize> {
        if self.sums.is_empty() {
            return self.in_turn(turn);
        }
        // Multiples of the golden ratio are spread evenly over every interval, without clusters (Weyl's
        // theorem).
        self.draw(turn.wrapping_mul(GOLDEN))
    }

    fn total(&self) -> u32 {
        self.sums.last().copied().unwrap_or(self.members.len() as u32)
    }

    fn weight(&self, at: usize) -> u32 {
        let sum = |at: usize| self.sums.get(at).copied();
        sum(at).map_or(1, |upto| upto - at.checked_sub(1).and_then(sum).unwrap_or(0))
    }

    /// Returns the position of the member that a ticket below the total weight belongs to. If `without`
    /// is given, that member is skipped, and the total excludes its weight.
    fn position(&self, ticket: u32, without: Option<usize>) -> Option<usize> {
        let skipped = without.map_or(0, |at| self.weight(at));
        let total = self.total() - skipped;
        if ticket >= total {
            return None;
        }
        let before =
            without.map_or(total, |at| if self.sums.is_empty() { at as u32 } else { self.before(at) });
        let ticket = if ticket >= before { ticket + skipped } else { ticket };
        Some(if self.sums.is_empty() {
            ticket as usize
        } else {
            self.sums.partition_point(|sum| *sum <= ticket)
        })
    }

    fn before(&self, at: usize) -> u32 {
        at.checked_sub(1).and_then(|at| self.sums.get(at).copied()).unwrap_or(0)
    }

    fn member(&self, at: usize) -> Option<usize> {
        self.members.get(at).map(|member| usize::from(*member))
    }
}

/// Returns a random number below `count`, and the remaining randomness, which is uniform again, for the
/// next draw.
pub(crate) fn scale(random: u32, count: u32) -> (u32, u32) {
    let product = u64::from(random) * u64::from(count);
    ((product >> 32) as u32, product as u32)
}

/// Derives another random number, for a decision that must not depend on the first one.
pub(super) fn derive_random(random: u32) -> u32 {
    let mixed = (random ^ random >> 16).wrapping_mul(0x7feb_352d);
    let mixed = (mixed ^ mixed >> 15).wrapping_mul(0x846c_a68b);
    mixed ^ mixed >> 16
}

/// 2^32 divided by the golden ratio.
const GOLDEN: u32 = 0x9e37_79b9;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lots(weights: &[u32]) -> WeightedMembers {
        WeightedMembers::new(weights.iter().enumerate().map(|(at, weight)| (at as u16, *weight)))
    }

    fn chances(draws: u32) -> impl Iterator<Item = u32> {
        (0..draws).map(move |at| (u64::from(at) * (1 << 32) / u64::from(draws)) as u32)
    }

    #[test]
    fn selection_from_none_and_from_a_single_member() {
        assert_eq!((lots(&[]).draw(7), lots(&[]).draw_two(7), lots(&[]).in_turn(7)), (None, None, None));
        assert_eq!(lots(&[]).in_weighted_turn(7), None);
        for random in [0, 1, u32::MAX] {
            assert_eq!((lots(&[3]).draw(random), lots(&[3]).draw_two(random)), (Some(0), Some((0, 0))));
        }
    }

    #[test]
    fn equal_members_are_selected_in_turn() {
        let turns: Vec<_> = (0..6).filter_map(|turn| lots(&[2, 2, 2]).in_turn(turn)).collect();
        assert_eq!(turns, [0, 1, 2, 0, 1, 2]);
    }

    proptest! {
        #[test]
        fn draws_are_proportional_to_weights(weights in prop::collection::vec(1u32..50, 1..12)) {
            let lots = lots(&weights);
            let draws = 20_000u32;
            let total: u32 = weights.iter().sum();
            let mut drawn = vec![0u32; weights.len()];
            chances(draws).for_each(|random| drawn[lots.draw(random).unwrap()] += 1);
            for (drawn, weight) in drawn.iter().zip(&weights) {
                let expected = f64::from(draws) * f64::from(*weight) / f64::from(total);
                prop_assert!((f64::from(*drawn) - expected).abs() <= 1.0);
            }
        }

        #[test]
        fn two_draws_differ_and_first_is_that_of_single_draw(
            weights in prop::collection::vec(1u32..50, 2..12), random: u32,
        ) {
            let lots = lots(&weights);
            let (first, second) = lots.draw_two(random).unwrap();
            prop_assert_ne!(first, second);
            prop_assert!(second < weights.len());
            prop_assert_eq!(Some(first), lots.draw(random));
        }

        #[test]
        fn weighted_turns_are_proportional_in_any_range(
            weights in prop::collection::vec(1u32..20, 2..8), from: u32,
        ) {
            let lots = lots(&weights);
            let turns = 1_000u32;
            let total: u32 = weights.iter().sum();
            let mut got = vec![0i64; weights.len()];
            (0..turns).for_each(|turn| got[lots.in_weighted_turn(from.wrapping_add(turn)).unwrap()] += 1);
            for (got, weight) in got.iter().zip(&weights) {
                let expected = i64::from(turns * weight / total);
                prop_assert!((got - expected).abs() <= 12, "{got} instead of {expected}");
            }
        }
    }
}
