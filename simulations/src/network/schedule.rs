//! A queue of events, ordered by due time and then by insertion.

use std::collections::BTreeMap;

use graticule_node_atomics::Moment;

/// Pending events.
#[derive(Debug)]
pub(crate) struct Schedule<E> {
    events: BTreeMap<(Moment, u64), E>,
    made: u64,
}

impl<E> Default for Schedule<E> {
    fn default() -> Self {
        Self { events: BTreeMap::new(), made: 0 }
    }
}

impl<E> Schedule<E> {
    /// Schedules `event` for `due`.
    pub(crate) fn push(&mut self, due: Moment, event: E) {
        self.made += 1;
        self.events.insert((due, self.made), event);
    }

    /// Returns the number of pending events.
    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns when the next event is due.
    pub(crate) fn next_due(&self) -> Option<Moment> {
        self.events.keys().next().map(|(due, _)| *due)
    }

    /// Removes and returns the next event if it is due.
    pub(crate) fn pop_due(&mut self, now: Moment) -> Option<E> {
        let next = self.events.first_entry()?;
        (next.key().0 <= now).then(|| next.remove())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn events_are_ordered_by_time_then_insertion(dues in prop::collection::vec(0u64..8, 0..64), now in 0u64..8) {
            let mut schedule = Schedule::default();
            for (made, due) in dues.iter().enumerate() {
                schedule.push(Moment::from_micros(*due), (*due, made));
            }
            let mut expected: Vec<_> = dues.iter().enumerate().map(|(made, due)| (*due, made)).collect();
            expected.sort_unstable();
            prop_assert_eq!(schedule.next_due(), expected.first().map(|(due, _)| Moment::from_micros(*due)));
            let popped: Vec<_> =
                std::iter::from_fn(|| schedule.pop_due(Moment::from_micros(now))).collect();
            expected.retain(|(due, _)| *due <= now);
            prop_assert_eq!(popped, expected);
        }
    }
}
