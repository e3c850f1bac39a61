//! Slow start: limits the requests of a backend that was added or has recovered.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::weighted_selection::scale;

/// Returns a backend's part of its share in thousandths, which rises evenly from a tenth to all within
/// `window`.
fn share(since: Moment, window: Duration, now: Moment) -> u32 {
    let passed = now.since(since).as_micros();
    let window = window.as_micros();
    if passed >= window {
        return WHOLE;
    }
    FIRST + (u128::from(WHOLE - FIRST) * passed / window) as u32
}

/// Returns [`share`] in percent.
pub(super) fn percent(since: Moment, window: Duration, now: Moment) -> u8 {
    (share(since, window, now) * 100 / WHOLE) as u8
}

/// Returns whether a backend usable since `since` takes a request. `random` is uniform over all values.
pub(super) fn takes(since: Moment, window: Duration, now: Moment, random: u32) -> bool {
    scale(random, WHOLE).0 < share(since, window, now)
}

const WHOLE: u32 = 1_000;
const FIRST: u32 = 100;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: Moment = Moment::from_millis(5_000);
    const WINDOW: Duration = Duration::from_secs(30);

    #[test]
    fn share_rises_from_a_tenth_to_all() {
        assert_eq!(share(START, WINDOW, START), 100);
        assert_eq!(share(START, WINDOW, START + WINDOW / 2), 550);
        assert_eq!(share(START, WINDOW, START + WINDOW), 1_000);
        assert_eq!(share(START, Duration::ZERO, START), 1_000);
    }

    proptest! {
        #[test]
        fn share_never_falls_and_is_what_is_taken(at in 0u64..40_000, later in 0u64..10_000, random: u32) {
            let now = START + Duration::from_millis(at);
            let then = START + Duration::from_millis(at + later);
            prop_assert!(share(START, WINDOW, now) <= share(START, WINDOW, then));
            if takes(START, WINDOW, now, random) {
                prop_assert!(takes(START, WINDOW, then, random));
            }
            let draws = 10_000u32;
            let taken = (0..draws).filter(|at| takes(START, WINDOW, now, at * (u32::MAX / draws))).count() as u32;
            prop_assert!(taken.abs_diff(share(START, WINDOW, now) * 10) <= 10);
        }
    }
}
