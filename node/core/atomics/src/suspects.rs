//! Reports peers that have not responded to a worker in time.

use crate::Moment;
use crate::atomic::{AtomicBool, AtomicU64, Ordering};

/// The number of a peer within this process. The number of a removed peer is reused as late as possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub u32);

/// One slot per peer, which workers mark, and which the control runtime reads and clears.
#[derive(Debug)]
pub struct Suspects {
    /// Indexed by [`PeerId`]: when the unanswered request was sent, in microseconds plus one; 0 if there
    /// is none.
    slots: Box<[AtomicU64]>,
    /// Whether a slot may have been marked since [`Suspects::take`] was last called.
    marked: AtomicBool,
}

impl Suspects {
    /// Creates slots for peers with numbers below `peers`.
    pub fn new(peers: usize) -> Self {
        Self { slots: (0..peers).map(|_| AtomicU64::new(NONE)).collect(), marked: AtomicBool::new(false) }
    }

    /// Reports that a request sent to `peer` at `sent` has not been answered. Of several requests, the
    /// latest is kept. Returns `false` if there is no slot for the peer.
    pub fn mark(&self, peer: PeerId, sent: Moment) -> bool {
        let Some(slot) = self.slots.get(peer.0 as usize) else { return false };
        slot.fetch_max(sent.as_micros().saturating_add(1), Ordering::AcqRel);
        // Set after the slot, so that a thread that sees the flag also sees the slot. This is a swap and
        // not a store, because a store could hide the flag and the slot of another worker from the
        // thread that clears both.
        self.marked.swap(true, Ordering::AcqRel);
        true
    }

    /// Returns and clears the marks set since the last call, ordered by peer. Each mark is returned
    /// once, and none is lost. Takes a single atomic operation if nothing is marked. Only one thread may
    /// call this.
    pub fn take(&self) -> impl Iterator<Item = (PeerId, Moment)> {
        let slots = if self.marked.swap(false, Ordering::AcqRel) { &self.slots[..] } else { &[] };
        slots.iter().enumerate().filter_map(|(peer, slot)| match slot.load(Ordering::Relaxed) {
            NONE => None,
            _ => match slot.swap(NONE, Ordering::AcqRel) {
                NONE => None,
                stamp => Some((PeerId(peer as u32), Moment::from_micros(stamp - 1))),
            },
        })
    }
}

const NONE: u64 = 0;

#[cfg(all(test, not(loom)))]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn at(micros: u64) -> Moment {
        Moment::from_micros(micros)
    }

    #[test]
    fn latest_mark_is_kept_and_taken_once() {
        let suspects = Suspects::new(3);
        assert!(suspects.mark(PeerId(1), at(7)));
        assert!(suspects.mark(PeerId(1), at(5)));
        assert!(suspects.mark(PeerId(2), at(0)));
        assert_eq!(suspects.take().collect::<Vec<_>>(), [(PeerId(1), at(7)), (PeerId(2), at(0))]);
        assert_eq!(suspects.take().count(), 0);
    }

    #[test]
    fn peer_without_slot_is_not_marked() {
        let suspects = Suspects::new(3);
        assert!(!suspects.mark(PeerId(3), at(7)));
        assert!(!suspects.mark(PeerId(u32::MAX), at(7)));
        assert_eq!(suspects.take().count(), 0);
    }

    proptest! {
        #[test]
        fn latest_mark_of_each_peer_is_taken(
            marks in prop::collection::vec((0u32..5, any::<u32>()), 0..50), taken_at in any::<prop::sample::Index>(),
        ) {
            let suspects = Suspects::new(5);
            let split = if marks.is_empty() { 0 } else { taken_at.index(marks.len()) };
            for part in [&marks[..split], &marks[split..]] {
                let mut latest = BTreeMap::new();
                for (peer, micros) in part {
                    suspects.mark(PeerId(*peer), at(u64::from(*micros)));
                    let slot = latest.entry(PeerId(*peer)).or_insert(at(0));
                    *slot = (*slot).max(at(u64::from(*micros)));
                }
                prop_assert_eq!(suspects.take().collect::<BTreeMap<_, _>>(), latest);
            }
        }
    }
}
