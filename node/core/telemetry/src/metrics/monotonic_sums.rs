//! Sums up counters by label. The sums never fall, even if counters move from one label to another.

use std::collections::BTreeMap;

/// `N` counters of each source, summed up by label. When the label of a source changes, what it has
/// counted so far remains with the previous label.
#[derive(Debug)]
pub(super) struct MonotonicSums<S, L, const N: usize> {
    /// The counters of each source at the last collection. Sources that have counted nothing are left
    /// out.
    seen: BTreeMap<S, [u64; N]>,
    reported: BTreeMap<L, [u64; N]>,
}

impl<S: Ord, L: Ord, const N: usize> Default for MonotonicSums<S, L, N> {
    fn default() -> Self {
        Self { seen: BTreeMap::new(), reported: BTreeMap::new() }
    }
}

impl<S: Ord, L: Ord, const N: usize> MonotonicSums<S, L, N> {
    /// Collects the current counters of all sources with their labels. A label without a source is
    /// removed unless `stays` returns `true` for it. A counter that has fallen is taken to have
    /// restarted at zero.
    pub(super) fn collect(
        &mut self,
        now: impl Iterator<Item = (S, L, [u64; N])>,
        stays: impl Fn(&L) -> bool,
    ) {
        let before = std::mem::take(&mut self.seen);
        let mut known = std::mem::take(&mut self.reported);
        for (source, label, counts) in now {
            let old = known.remove(&label).unwrap_or([0; N]);
            let reported = self.reported.entry(label).or_insert(old);
            let was = before.get(&source).unwrap_or(&[0; N]);
            for ((reported, now), was) in reported.iter_mut().zip(counts).zip(was) {
                *reported += now.checked_sub(*was).unwrap_or(now);
            }
            if counts != [0; N] {
                self.seen.insert(source, counts);
            }
        }
        self.reported.extend(known.into_iter().filter(|(label, _)| stays(label)));
    }

    /// Returns all labels with their counters.
    pub(super) fn reported(&self) -> impl Iterator<Item = (&L, &[u64; N])> {
        self.reported.iter()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Labels = MonotonicSums<u8, &'static str, 1>;

    fn collect(rising: &mut Labels, now: &[(u8, &'static str, u64)]) -> Vec<(&'static str, u64)> {
        rising.collect(now.iter().map(|(source, label, count)| (*source, *label, [*count])), |label| {
            *label == "rest"
        });
        rising.reported().map(|(label, [count])| (*label, *count)).collect()
    }

    #[test]
    fn counts_stay_with_label_when_source_moves() {
        let mut rising = Labels::default();
        assert_eq!(collect(&mut rising, &[(1, "rest", 5), (2, "rest", 1)]), [("rest", 6)]);
        assert_eq!(collect(&mut rising, &[(1, "a", 7), (2, "rest", 1)]), [("a", 2), ("rest", 6)]);
        assert_eq!(collect(&mut rising, &[(1, "rest", 8), (2, "b", 3)]), [("b", 2), ("rest", 7)]);
    }

    #[test]
    fn restarted_source_lowers_no_counter_and_unused_label_is_removed() {
        let mut rising = Labels::default();
        assert_eq!(collect(&mut rising, &[(1, "a", 5), (2, "rest", 1)]), [("a", 5), ("rest", 1)]);
        assert_eq!(collect(&mut rising, &[(1, "a", 0)]), [("a", 5), ("rest", 1)]);
        assert_eq!(collect(&mut rising, &[(1, "a", 2)]), [("a", 7), ("rest", 1)]);
        assert_eq!(collect(&mut rising, &[]), [("rest", 1)]);
    }

    proptest! {
        #[test]
        fn counters_never_fall_and_sum_is_exact_while_labels_stay(
            rounds in prop::collection::vec(prop::collection::vec((any::<bool>(), 0u64..9), 4), 1..20),
        ) {
            let mut rising = Labels::default();
            let mut counts = [0; 5];
            let mut reported = BTreeMap::new();
            for round in rounds {
                // An additional source keeps the label `own` in use.
                let mut now = vec![(4, "own", 0)];
                for (source, (is_own, more)) in (0_u8..).zip(round) {
                    counts[usize::from(source)] += more;
                    let label = if is_own { "own" } else { "rest" };
                    now.push((source, label, counts[usize::from(source)]));
                }
                let seen = BTreeMap::from_iter(collect(&mut rising, &now));
                prop_assert_eq!(seen.values().sum::<u64>(), counts.iter().sum::<u64>());
                prop_assert!(reported.iter().all(|(label, count)| seen[label] >= *count), "{reported:?}, {seen:?}");
                reported = seen;
            }
        }
    }
}
