//! Rounds of heartbeats, with which a leader proves that it still leads.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_atomics::Moment;
use noraft::{ClusterConfig, NodeId};

use super::voters::is_majority;

/// A round of heartbeats, see [`Replica::begin_round`](super::Replica::begin_round).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Round {
    pub(super) term: u64,
    pub(super) number: u64,
}

/// The rounds of one voter. Their numbers increase until it restarts, and a restarted voter never leads in
/// the same term again.
#[derive(Debug, Clone)]
pub(super) struct Rounds {
    /// The last round whose heartbeats have been sent.
    number: u64,
    /// When this round began.
    started_at: Moment,
    /// The last round of two earlier times that are [`REPLY_TIME`] apart, and the later of these times.
    marks: ([u64; 2], Moment),
    /// Whether the next round has been requested.
    is_requested: bool,
    /// The last round that each voter has confirmed.
    confirmed: BTreeMap<NodeId, u64>,
}

impl Rounds {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            number: 0,
            started_at: now,
            marks: ([0; 2], now),
            is_requested: false,
            confirmed: BTreeMap::new(),
        }
    }

    /// Returns the number that every message to a follower contains.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Requests another round, and returns its number.
    pub(super) fn request(&mut self) -> u64 {
        self.is_requested = true;
        self.number + 1
    }

    /// Returns when the requested round begins. Until then, others can share it.
    pub(super) fn due(&self) -> Option<Moment> {
        self.is_requested.then(|| self.started_at + INTERVAL_MIN)
    }

    /// Begins the next round.
    pub(super) fn begin(&mut self, now: Moment) {
        let ([_, later], marked_at) = self.marks;
        if now.since(marked_at) >= REPLY_TIME {
            self.marks = ([later, self.number], now);
        }
        self.number += 1;
        self.started_at = now;
        self.is_requested = false;
    }

    /// Returns a round that began so long ago that its replies have arrived, also over long round trips.
    pub(super) fn overdue(&self) -> u64 {
        self.marks.0[0]
    }

    /// Records that `voter` has replied to a message of round `number`.
    pub(super) fn confirm(&mut self, voter: NodeId, number: u64) {
        let confirmed = self.confirmed.entry(voter).or_default();
        *confirmed = number.clamp(*confirmed, self.number);
    }

    /// Returns whether a majority has confirmed round `number`, including the leader itself.
    pub(super) fn is_confirmed(&self, number: u64, leader: NodeId, config: &ClusterConfig) -> bool {
        number <= self.number
            && is_majority(config, |voter| voter == leader || self.has_confirmed(voter, number))
    }

    /// Returns whether `voter` has replied to a message of round `number` or a later one.
    pub(super) fn has_confirmed(&self, voter: NodeId, number: u64) -> bool {
        self.confirmed.get(&voter).is_some_and(|confirmed| *confirmed >= number)
    }
}

/// A requested round begins at least this long after the previous one.
const INTERVAL_MIN: Duration = Duration::from_millis(25);
/// The longest round trip between voters that counts as working.
const REPLY_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_is_confirmed_by_replies_that_follow_its_beginning() {
        let [leader, follower] = [1, 2].map(NodeId::new);
        let voters = [1, 2, 3].map(NodeId::new).into();
        let config = ClusterConfig { voters, ..ClusterConfig::default() };
        let now = Moment::default();
        let mut rounds = Rounds::new(now);
        let first = rounds.request();
        assert_eq!(rounds.due(), Some(now + INTERVAL_MIN));
        rounds.confirm(follower, first);
        assert!(!rounds.is_confirmed(first, leader, &config), "it has not begun");
        rounds.begin(now + INTERVAL_MIN);
        assert!(!rounds.is_confirmed(first, leader, &config), "the reply came before");
        rounds.confirm(follower, first + 9);
        assert!(rounds.is_confirmed(first, leader, &config));
        let second = rounds.request();
        rounds.begin(now + 2 * INTERVAL_MIN);
        assert!(!rounds.is_confirmed(second, leader, &config), "no reply confirms later rounds");
    }
}
