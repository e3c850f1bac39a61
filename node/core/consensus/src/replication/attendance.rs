//! Which voters do not respond to the leader. Gossip cannot tell: a voter that has lost its disk is alive.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_atomics::Moment;

use crate::history::Catalogue;

#[derive(Debug, Default)]
pub(super) struct Attendance {
    /// When this node, as the leader, last heard from each voter.
    last_contact: BTreeMap<u64, Moment>,
    /// The names of the silent voters, while this node leads.
    pub(super) silent: Vec<String>,
}

impl Attendance {
    pub(super) fn record_contact(&mut self, voter: u64, now: Moment) {
        self.last_contact.entry(voter).and_modify(|contact| *contact = now);
    }

    /// Returns how long this node has not heard from a voter; zero unless it leads.
    pub(super) fn silence(&self, voter: u64, now: Moment) -> Duration {
        self.last_contact.get(&voter).map_or(Duration::ZERO, |contact| now.since(*contact))
    }

    /// Determines the silent voters. `leader` is the number of this voter if it leads.
    pub(super) fn update(&mut self, catalogue: &Catalogue, leader: Option<u64>, now: Moment) {
        let Some(leader) = leader else { return self.last_contact.clear() };
        let others = catalogue.voters().filter(|voter| voter.is_voter && voter.id != leader);
        let silent = others
            .filter(|voter| now.since(*self.last_contact.entry(voter.id).or_insert(now)) >= SILENCE_MAX);
        self.silent = silent.map(|voter| voter.node.to_string()).collect();
    }
}

pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
