//! Selects among equivalent items by the power of two choices: the less busy of two drawn at random.

/// Draws two different items and returns the less busy one, or the first if both are equally busy.
///
/// This is close to always selecting the least busy item, but does not make all nodes select the same
/// one. `random` is uniform over all values. Returns `None` if there is no item.
pub(super) fn pick<T: Copy>(
    items: impl Iterator<Item = T> + Clone,
    busy: impl Fn(T) -> u32,
    random: u32,
) -> Option<T> {
    let count = items.clone().count();
    let (one, other) = draw(count, random)?;
    let mut drawn = items.enumerate().filter(|(at, _)| *at == one || *at == other).map(|(_, item)| item);
    let a = drawn.next()?;
    let b = drawn.next();
    let Some(b) = b else { return Some(a) };
    let (first, second) = if one < other { (a, b) } else { (b, a) };
    Some(if busy(second) < busy(first) { second } else { first })
}

/// Returns two different positions below `count`, in the order drawn; the same position twice if there
/// is only one.
fn draw(count: usize, random: u32) -> Option<(usize, usize)> {
    let (one, rest) = scale(random, count)?;
    let Some((step, _)) = scale(rest, count - 1) else { return Some((one, one)) };
    Some((one, (one + 1 + step) % count))
}

/// Returns a position below `count`, and a random number for the next draw that is uniform again.
fn scale(random: u32, count: usize) -> Option<(usize, u32)> {
    let product = u64::from(random) * u64::from(u32::try_from(count).ok()?);
    (count > 0).then_some(((product >> 32) as usize, product as u32))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn two_draws_are_valid_and_different_positions(count in 2usize..2_000, random: u32) {
            let (one, other) = draw(count, random).unwrap();
            prop_assert!(one < count && other < count);
            prop_assert_ne!(one, other);
        }

        #[test]
        fn busiest_item_is_never_picked(busy in proptest::collection::vec(0u32..100, 2..20), random: u32) {
            let most = busy.iter().copied().max().unwrap();
            prop_assume!(busy.iter().filter(|busy| **busy == most).count() == 1);
            let picked = pick(0..busy.len(), |at| busy[at], random).unwrap();
            prop_assert_ne!(busy[picked], most);
        }
    }

    #[test]
    fn no_item_gives_none_and_a_single_item_is_always_picked() {
        assert_eq!(pick(0..0, |_| 0, 7), None);
        for random in [0, 1, u32::MAX / 2, u32::MAX] {
            assert_eq!(pick(4..5, |_| 9, random), Some(4));
        }
    }

    #[test]
    fn equally_busy_items_are_picked_equally_often() {
        let mut picked = [0u32; 5];
        let draws = 100_000;
        for draw in 0..draws {
            let random = (u64::from(draw) * (1 << 32) / u64::from(draws)) as u32;
            picked[pick(0..5, |_| 1, random).unwrap()] += 1;
        }
        for count in picked {
            assert!(count.abs_diff(draws / 5) < draws / 500, "{picked:?}");
        }
    }

    #[test]
    fn every_pair_is_drawn() {
        let pairs: std::collections::BTreeSet<_> =
            (0..10_000u32).filter_map(|draw_at| draw(4, draw_at * (u32::MAX / 10_000))).collect();
        assert_eq!(pairs.len(), 12);
    }
}
