//! Finds the leader among the voters.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use crate::lease::TTL;

#[derive(Debug, Default)]
pub(super) struct Discovery {
    /// The node to ask; `None` for the next voter.
    recipient: Option<NodeName>,
    turn: usize,
    /// The last node that has not answered, and when. Voters name it as their leader until they elect another.
    silent: Option<(NodeName, Moment)>,
    /// The last node that has granted leases, and when.
    leader: Option<(NodeName, Moment)>,
}

impl Discovery {
    /// Returns the node to ask.
    pub(super) fn recipient(&mut self, voters: &[NodeName], now: Moment) -> Option<NodeName> {
        let silent =
            self.silent.as_ref().filter(|(_, since)| voters.len() > 1 && now.since(*since) < AVOIDANCE);
        let is_eligible = |node: &NodeName| silent.is_none_or(|(silent, _)| silent != node);
        self.recipient = self.recipient.take().filter(is_eligible).or_else(|| {
            self.turn = (self.turn + 1).checked_rem(voters.len())?;
            voters[self.turn..].iter().chain(voters).find(|node| is_eligible(node)).cloned()
        });
        self.recipient.clone()
    }

    pub(super) fn record_answer(&mut self, now: Moment) {
        self.leader = self.recipient.clone().map(|node| (node, now));
    }

    pub(super) fn redirected(&mut self, leader: Option<NodeName>) {
        self.recipient = leader;
    }

    pub(super) fn failed(&mut self, now: Moment) {
        self.silent = self.recipient.take().map(|node| (node, now));
    }

    pub(super) fn leader(&self, now: Moment) -> Option<&NodeName> {
        self.leader.as_ref().filter(|(_, since)| now.since(*since) < TTL).map(|(node, _)| node)
    }
}

/// How long a silent node is not asked. With the time that it took to notice, an election is over by then.
const AVOIDANCE: Duration = Duration::from_millis(800);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_leader_is_asked_again_only_after_the_time_of_an_election() {
        let voters: [NodeName; 3] = ["a", "b", "c"].map(|name| name.parse().unwrap());
        let mut discovery = Discovery::default();
        let now = Moment::default();
        let leader = discovery.recipient(&voters, now);
        discovery.failed(now);
        for _ in 0..4 {
            assert_ne!(discovery.recipient(&voters, now), leader);
            discovery.redirected(leader.clone());
        }
        assert_eq!(discovery.recipient(&voters, now + AVOIDANCE), leader);
    }

    #[test]
    fn only_voter_is_always_asked() {
        let voters = ["a".parse().unwrap()];
        let mut discovery = Discovery::default();
        let now = Moment::default();
        assert_eq!(discovery.recipient(&[], now), None);
        discovery.recipient(&voters, now);
        discovery.failed(now);
        assert_eq!(discovery.recipient(&voters, now).as_ref(), voters.first());
    }
}
