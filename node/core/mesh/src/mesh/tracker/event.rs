//! Events that report changes in the mesh.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};

use crate::mesh::Condition;

/// A change of a peer or a region, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MeshEvent {
    /// A tunnel was established.
    PeerConnected {
        /// The peer.
        node: NodeName,
    },
    /// The tunnel was lost.
    PeerDisconnected {
        /// The peer.
        node: NodeName,
    },
    /// The tunnel was closed, and the peer was draining.
    PeerLeft {
        /// The peer.
        node: NodeName,
    },
    /// The peer has not responded in time, and gets no new requests.
    PeerSuspected {
        /// The peer.
        node: NodeName,
        /// How long it has not responded.
        after: Duration,
    },
    /// A suspect peer has responded.
    PeerTrusted {
        /// The peer.
        node: NodeName,
    },
    /// The peer reports that it is draining.
    PeerDraining {
        /// The peer.
        node: NodeName,
    },
    /// The peer reports that it has stopped draining.
    PeerUndrained {
        /// The peer.
        node: NodeName,
    },
    /// The first node of a region has become reachable.
    RegionReached { region: RegionName },
    /// The last reachable node of a region has become unreachable.
    RegionLost { region: RegionName },
    /// Events were dropped because they were not polled in time.
    EventsLost {
        /// The number of dropped events.
        count: u64,
    },
}

impl MeshEvent {
    /// Returns the event for a change of a peer's condition; `None` if the condition is the same.
    /// `waited` is how long the peer has not responded.
    pub(super) fn of_change(
        node: &NodeName,
        from: Condition,
        to: Condition,
        waited: Duration,
    ) -> Option<Self> {
        use Condition::{Draining, Suspect, Unreachable, Usable};
        let node = node.clone();
        Some(match (from, to) {
            (Usable, Usable) | (Suspect, Suspect) | (Draining, Draining) | (Unreachable, Unreachable) => {
                return None;
            }
            (Draining, Unreachable) => Self::PeerLeft { node },
            (_, Unreachable) => Self::PeerDisconnected { node },
            (_, Suspect) => Self::PeerSuspected { node, after: waited },
            (Unreachable, _) => Self::PeerConnected { node },
            (Suspect, _) => Self::PeerTrusted { node },
            (Usable, Draining) => Self::PeerDraining { node },
            (Draining, Usable) => Self::PeerUndrained { node },
        })
    }
}

/// Events that have not been polled yet. If there are too many, the oldest ones are dropped and counted.
#[derive(Debug, Default)]
pub(super) struct Events {
    waiting: VecDeque<MeshEvent>,
    lost: u64,
    /// Whether the rest of a peer has ended. That is too frequent to be logged.
    pub(super) has_woken: bool,
}

impl Events {
    pub(super) fn push(&mut self, event: MeshEvent) {
        if self.waiting.len() >= EVENTS_MAX {
            self.waiting.pop_front();
            self.lost += 1;
        }
        self.waiting.push_back(event);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.lost == 0
    }

    pub(super) fn pop(&mut self) -> Option<MeshEvent> {
        match std::mem::take(&mut self.lost) {
            0 => self.waiting.pop_front(),
            count => Some(MeshEvent::EventsLost { count }),
        }
    }
}

const EVENTS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use Condition::{Draining, Suspect, Unreachable, Usable};

    fn node() -> NodeName {
        "a".parse().unwrap()
    }

    #[test]
    fn every_changed_condition_is_an_event() {
        let conditions = [Usable, Suspect, Draining, Unreachable];
        for (from, to) in conditions.into_iter().flat_map(|from| conditions.map(|to| (from, to))) {
            let event = MeshEvent::of_change(&node(), from, to, Duration::ZERO);
            assert_eq!(event.is_none(), from == to, "{from:?} to {to:?}");
        }
    }

    #[test]
    fn draining_peer_leaves_and_others_disconnect() {
        let gone = |from| MeshEvent::of_change(&node(), from, Unreachable, Duration::ZERO);
        assert_eq!(gone(Draining), Some(MeshEvent::PeerLeft { node: node() }));
        for from in [Usable, Suspect] {
            assert_eq!(gone(from), Some(MeshEvent::PeerDisconnected { node: node() }));
        }
    }

    #[test]
    fn suspicion_includes_time_without_response() {
        let waited = Duration::from_millis(151);
        let event = MeshEvent::of_change(&node(), Usable, Suspect, waited);
        assert_eq!(event, Some(MeshEvent::PeerSuspected { node: node(), after: waited }));
    }

    #[test]
    fn excess_events_are_dropped_oldest_first_and_counted() {
        let mut events = Events::default();
        let numbered = |number: usize| MeshEvent::PeerTrusted { node: format!("n{number}").parse().unwrap() };
        (0..EVENTS_MAX + 3).for_each(|number| events.push(numbered(number)));
        assert_eq!(events.pop(), Some(MeshEvent::EventsLost { count: 3 }));
        assert_eq!(events.pop(), Some(numbered(3)));
        let rest = std::iter::from_fn(|| events.pop()).count();
        assert_eq!(rest, EVENTS_MAX - 1);
    }
}
