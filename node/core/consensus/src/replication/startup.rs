//! Decides when a node that has just started knows that no reachable node has newer documents. Until then, it
//! neither serves clients nor accepts changes: its disk may be from last week.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use crate::history::Catalogue;

#[derive(Debug)]
pub(super) struct Startup {
    started_at: Moment,
    /// Whether other nodes are expected to announce a history.
    expects_peers: bool,
    /// When the first of them has.
    first_announcement: Option<Moment>,
    is_over: bool,
}

/// What a starting node knows about the histories of other nodes, from which it decides whether its own is current.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent observations")]
pub(super) struct Knowledge {
    /// Whether any node has announced a history.
    pub(super) has_peers: bool,
    /// Whether one of them is a voter with a leader, and therefore has the latest changes.
    pub(super) has_witness: bool,
    /// Whether another node, or the log of this one, has entries that are not in force here.
    pub(super) is_behind: bool,
    /// Whether records are being copied.
    pub(super) is_copying: bool,
}

impl Startup {
    pub(super) fn new(catalogue: &Catalogue, own: &NodeName, has_seeds: bool, now: Moment) -> Self {
        let voters = catalogue.voters().filter(|voter| voter.is_voter).map(|voter| &voter.node);
        let knows_others = voters.chain(catalogue.holders()).any(|node| node != own);
        // A node without a history has asked its seeds already.
        let expects_peers = catalogue.index() > 0 && (has_seeds || knows_others);
        Self { started_at: now, expects_peers, first_announcement: None, is_over: false }
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Returns `true` once, if the startup ends although the node is still behind.
    pub(super) fn update(&mut self, knowledge: Knowledge, now: Moment) -> bool {
        if self.is_over {
            return false;
        }
        if knowledge.has_peers {
            self.first_announcement.get_or_insert(now);
        }
        let waited = now.since(self.started_at);
        let has_listened = !self.expects_peers
            || knowledge.has_witness
            || self
                .first_announcement
                .map_or(waited >= FIRST_PEER_TIME, |first| now.since(first) >= OTHER_PEERS_TIME);
        let is_late = waited >= if knowledge.is_copying { COPY_TIME_MAX } else { CATCH_UP_TIME_MAX };
        self.is_over = has_listened && !knowledge.is_behind || is_late;
        is_late && knowledge.is_behind
    }
}

/// How long a node waits for any other one. A tunnel across the world takes less, even if packets are lost.
const FIRST_PEER_TIME: Duration = Duration::from_secs(2);
/// How long it then waits for distant ones, because the first may have just started too.
const OTHER_PEERS_TIME: Duration = Duration::from_millis(750);
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(10);
const COPY_TIME_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns after how many milliseconds the startup is over, if the node knows this from the beginning.
    fn duration(has_seeds: bool, knowledge: Knowledge) -> Option<u64> {
        let catalogue = Catalogue::found(7, Vec::new(), 1, 0);
        let mut startup =
            Startup::new(&catalogue, &"eu-1".parse().unwrap(), has_seeds, Moment::from_millis(0));
        (0..100_000).step_by(50).find(|ms| {
            startup.update(knowledge, Moment::from_millis(*ms));
            startup.is_over()
        })
    }

    #[test]
    fn node_waits_the_less_the_more_it_knows() {
        let nothing = Knowledge::default();
        let peer = Knowledge { has_peers: true, ..nothing };
        assert_eq!(duration(false, nothing), Some(0), "it is alone");
        assert_eq!(duration(true, nothing), Some(2_000));
        assert_eq!(duration(true, peer), Some(750));
        assert_eq!(duration(true, Knowledge { has_witness: true, ..peer }), Some(0));
    }

    #[test]
    fn node_that_is_behind_waits_while_it_can_catch_up() {
        let behind = Knowledge { has_peers: true, has_witness: true, is_behind: true, is_copying: false };
        assert_eq!(duration(true, behind), Some(10_000));
        assert_eq!(duration(true, Knowledge { is_copying: true, ..behind }), Some(60_000));
    }
}
