//! Finds the members whose machines were replaced under a new name, so that nobody has to forget them.
//!
//! No confirmation, hold or erasure waits for a forgotten node. So a member counts as replaced only if a new node has joined
//! its region, and if it is known to have stopped: it has ended in order, or the new node has its address. Silence is no
//! proof, however long it lasts, because a node that is cut off goes on serving its clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{Announcement, NodeName, View};
use graticule_node_atomics::Moment;

use super::{Entry, Roster, Standing};

/// The nodes that have joined while this one runs. It is enough that one node sees a replacement, because rosters merge.
#[derive(Debug)]
pub struct Replacements {
    before: Arc<Roster>,
    newcomers: BTreeMap<NodeName, Newcomer>,
}

/// A node that can replace one member.
#[derive(Debug)]
struct Newcomer {
    joined_at: Moment,
    /// The stopped member that it seems to replace, and since when.
    predecessor: Option<(NodeName, Moment)>,
}

impl Replacements {
    /// Begins with the roster that this node has started with.
    pub fn new(roster: Arc<Roster>) -> Self {
        Self { before: roster, newcomers: BTreeMap::new() }
    }

    /// Returns whether a member may count as replaced soon, without a change of the roster or of gossip.
    pub fn is_waiting(&self) -> bool {
        self.newcomers.values().any(|newcomer| newcomer.predecessor.is_some())
    }

    /// Takes the present roster and gossip of the node `own`. Returns the members that are to be forgotten.
    pub fn observe(
        &mut self,
        roster: &Arc<Roster>,
        gossip: &View,
        own: &NodeName,
        now: Moment,
    ) -> Vec<NodeName> {
        self.update_newcomers(roster, gossip, own, now);
        let is_absent = |node: &NodeName| gossip.member(node).is_none_or(|member| !member.alive);
        let absent: Vec<_> = roster
            .entries
            .iter()
            .filter(|(node, entry)| entry.standing != Standing::Forgotten && is_absent(node))
            .collect();
        let predecessors = self.newcomers.values().filter_map(|newcomer| newcomer.predecessor.as_ref());
        let mut taken: BTreeSet<_> = predecessors.map(|(node, _)| node.clone()).collect();
        let mut replaced = Vec::new();
        for (node, newcomer) in &mut self.newcomers {
            let earlier = newcomer.predecessor.take();
            let since =
                |old: &NodeName| earlier.as_ref().filter(|(node, _)| node == old).map(|(_, since)| *since);
            let Some(successor) = gossip.member(node).filter(|member| member.alive) else { continue };
            let free =
                absent.iter().copied().filter(|&(old, _)| since(old).is_some() || !taken.contains(old));
            let candidates = free.filter_map(|(old, entry)| {
                let was_dial_only = gossip.member(old).map(|old| old.announcement.is_dial_only);
                Some((old, wait_for(entry, was_dial_only, &successor.announcement)?))
            });
            let best = candidates.min_by_key(|&(old, wait)| (wait, since(old).is_none()));
            let Some((old, wait)) = best else { continue };
            let since = since(old).unwrap_or(now);
            taken.insert(old.clone());
            newcomer.predecessor = Some((old.clone(), since));
            if now.since(since) >= wait {
                replaced.push(old.clone());
            }
        }
        replaced
    }

    fn update_newcomers(&mut self, roster: &Arc<Roster>, gossip: &View, own: &NodeName, now: Moment) {
        // Nodes that have started before this one may be new only to it.
        let started = gossip.member(own).map(|own| own.announcement.generation);
        for (node, entry) in &roster.entries {
            if !self.before.contains(node) && started.is_some_and(|started| started < entry.generation) {
                self.newcomers.insert(node.clone(), Newcomer { joined_at: now, predecessor: None });
            }
        }
        self.before = Arc::clone(roster);
        self.newcomers.retain(|_, newcomer| match &newcomer.predecessor {
            Some((old, _)) => roster.entries.get(old).is_some_and(|old| old.standing != Standing::Forgotten),
            None => now.since(newcomer.joined_at) < OVERLAP_MAX,
        });
    }
}

/// Returns how long an absent member must stay away to count as replaced by `successor`, or `None` if it never does.
/// `was_dial_only` is unknown once gossip has dropped the member.
fn wait_for(old: &Entry, was_dial_only: Option<bool>, successor: &Announcement) -> Option<Duration> {
    let (Standing::Member(details) | Standing::Left(details)) = &old.standing else { return None };
    if details.region != successor.region || successor.generation <= old.generation {
        return None;
    }
    // Machines at different sites can have the same private address.
    if details.mesh.base == successor.mesh.base && was_dial_only != Some(true) && !successor.is_dial_only {
        return Some(if was_dial_only.is_some() { Duration::ZERO } else { DETECTION_WAIT });
    }
    let is_younger = successor.generation.0 - old.generation.0 >= AGE_DIFFERENCE_MS_MIN;
    (is_younger && matches!(old.standing, Standing::Left(_))).then_some(RESTART_WAIT)
}

/// How long after a new node has joined its predecessor may stop.
const OVERLAP_MAX: Duration = Duration::from_mins(10);
/// A node that is back within this time has only restarted.
const RESTART_WAIT: Duration = Duration::from_mins(1);
/// A new node finds out within this time whether it is dial-only.
const DETECTION_WAIT: Duration = Duration::from_secs(10);
/// Nodes that start together do not replace each other.
const AGE_DIFFERENCE_MS_MIN: u64 = 10_000;

#[cfg(test)]
mod tests;
