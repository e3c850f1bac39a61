//! Tracks when the last heartbeat of each node arrived, to verify the failures that chitchat detects.
//!
//! Chitchat's detector learns the mean heartbeat interval of a node from hundreds of samples. When a
//! fleet grows, rounds become less frequent than these samples, and normal pauses look like failures. So
//! a node only counts as dead after a silence that is long for the current interval.

use std::collections::BTreeMap;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId, Heartbeat};
use tokio::time::Instant;

/// The last heartbeat of every node that chitchat holds.
#[derive(Debug, Default)]
pub(crate) struct LastHeartbeats(BTreeMap<ChitchatId, (Heartbeat, Instant)>);

impl LastHeartbeats {
    /// Records which heartbeats have changed by `now`, and removes the nodes that chitchat has removed.
    pub(crate) fn note(&mut self, chitchat: &Chitchat, now: Instant) {
        let states = chitchat.node_states();
        self.0.retain(|id, _| states.contains_key(id));
        for (id, state) in states {
            let heartbeat = state.heartbeat();
            match self.0.get_mut(id) {
                Some((known, _)) if *known == heartbeat => {}
                Some(known) => *known = (heartbeat, now),
                None => drop(self.0.insert(id.clone(), (heartbeat, now))),
            }
        }
    }

    /// Returns whether a heartbeat of `id` arrived within `silence_max`.
    pub(crate) fn is_recent(&self, id: &ChitchatId, silence_max: Duration, now: Instant) -> bool {
        self.0.get(id).is_some_and(|(_, at)| now.saturating_duration_since(*at) < silence_max)
    }
}
