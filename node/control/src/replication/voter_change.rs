//! Adds and removes voters. A node becomes a voter when it has received the whole log, and a voter is removed only
//! if a majority of the others responds.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::Moment;
use graticule_node_consensus::history::replica::{Round, VoterId};
use graticule_node_consensus::history::{Entry, Response, SubmitError, VoterChange};
use tokio::sync::oneshot;

use super::consensus::Consensus;
use super::{Driver, ask_again, rejected, unavailable};

type Answer = oneshot::Sender<Response>;

/// The request for a change of voters that is in progress, if there is one.
#[derive(Debug, Default)]
pub(super) struct PendingVoterChange(Option<Waiting>);

#[derive(Debug)]
struct Waiting {
    change: VoterChange,
    step: Step,
    since: Moment,
    answer: Answer,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// The remaining voters are to confirm this round.
    RollCall(Round),
    /// The entry about the voter has this index.
    Recorded(u64),
}

impl PendingVoterChange {
    pub(super) fn is_pending(&self) -> bool {
        self.0.is_some()
    }
}

impl Driver {
    /// Begins to make a node a voter that has reported its random number.
    pub(super) fn add_voter(&mut self, node: &NodeName, identity: Result<u64, SubmitError>, answer: Answer) {
        let id = match identity {
            Ok(id) => id,
            Err(error) => return drop(answer.send(Response::Refused(error))),
        };
        if let Err(problem) = self.check_candidate(node, id) {
            return drop(answer.send(rejected(&problem)));
        }
        let change = VoterChange { id, node: node.clone(), is_voter: true };
        self.begin_voter_change(change, answer);
    }

    fn check_candidate(&self, node: &NodeName, id: u64) -> Result<(), String> {
        if self.catalogue.voters().any(|voter| voter.is_voter && voter.node == *node && voter.id != id) {
            let advice = format!("run `graticule voter remove {node}` first");
            return Err(format!("`{node}` was a voter and has lost its disk; {advice}"));
        }
        if let Some(original) = self.catalogue.voters().find(|voter| voter.id == id && voter.node != *node) {
            return Err(format!(
                "`{node}` has the data directory of `{}`; upgrade or restart it",
                original.node
            ));
        }
        let has_other_history = self.fetching.peers.conflicts().any(|conflict| conflict.node == *node);
        if has_other_history || self.has_failing_disk(node) {
            return Err(format!("`{node}` cannot follow the history; see `graticule status`"));
        }
        Ok(())
    }

    /// Begins to make a voter an ordinary node.
    pub(super) fn remove_voter(&mut self, node: &NodeName, answer: Answer) {
        let Some(voter) = self.catalogue.voters().find(|voter| voter.is_voter && voter.node == *node) else {
            return drop(answer.send(rejected(&format!("`{node}` is not a voter"))));
        };
        if self.voter_change.0.as_ref().is_some_and(|waiting| waiting.change.id != voter.id) {
            return drop(answer.send(rejected("another change of the voters is in progress")));
        }
        let change = VoterChange { id: voter.id, node: node.clone(), is_voter: false };
        let since = self.now();
        let step = Step::RollCall(self.consensus.change(|consensus| consensus.replica.begin_round(since)));
        self.voter_change.0 = Some(Waiting { change, step, since, answer });
    }

    /// Changes the voters, and writes down whom a voter's number belongs to, so that nodes accept its messages.
    fn begin_voter_change(&mut self, change: VoterChange, answer: Answer) {
        let since = self.now();
        let recorded = self.consensus.change(|Consensus { replica, .. }| {
            let id = VoterId(change.id);
            if change.is_voter { replica.add_voter(id) } else { replica.remove_voter(id) }?;
            replica.propose(Entry::Voter(change.clone()).encode().into(), since)
        });
        match recorded {
            Ok(position) => {
                self.voter_change.0 =
                    Some(Waiting { change, step: Step::Recorded(position.index), since, answer });
            }
            Err(error) => drop(answer.send(rejected(&error))),
        }
    }

    /// Takes the next step of the change in progress, and responds if it is complete or takes too long.
    pub(super) fn continue_voter_change(&mut self, now: Moment) {
        let Some(waiting) = self.voter_change.0.take() else { return };
        let id = VoterId(waiting.change.id);
        let waited = now.since(waiting.since);
        let response = match waiting.step {
            Step::RollCall(_) if !self.is_leader() => Some(ask_again()),
            Step::RollCall(round) => match self.lacking_majority(round, id) {
                None => return self.begin_voter_change(waiting.change, waiting.answer),
                Some(absent) => (waited >= ROLL_CALL_TIMEOUT).then(|| {
                    rejected(&format!(
                        "without `{}`, the voters would have no majority, because {absent} cannot vote; remove \
                         those first, or add another voter",
                        waiting.change.node
                    ))
                }),
            },
            Step::Recorded(index) => {
                let is_complete = self.consensus.read(|Consensus { replica, .. }| {
                    !replica.is_changing() && replica.voters().voters().any(|voter| voter == id) == waiting.change.is_voter
                });
                let timeout = "the change of the voters has begun, but is not complete; is the node reachable?";
                (is_complete && self.catalogue.index() >= index)
                    .then_some(Response::Submitted(index))
                    .or_else(|| (waited >= CHANGE_TIMEOUT).then(|| unavailable(timeout)))
            }
        };
        match response {
            // The client may have stopped waiting.
            Some(response) => drop(waiting.answer.send(response)),
            None => self.voter_change.0 = Some(waiting),
        }
    }

    /// Returns the names of the voters that have not confirmed `round` or cannot save, if the others would be no
    /// majority without `removed`.
    fn lacking_majority(&self, round: Round, removed: VoterId) -> Option<String> {
        self.consensus.read(|consensus| {
            let confirming = consensus.replica.confirming(round);
            let remaining: Vec<_> =
                consensus.replica.voters().voters().filter(|voter| *voter != removed).collect();
            let named = remaining.iter().filter_map(|voter| Some((voter, consensus.node_of(*voter)?)));
            let absent =
                named.filter(|(voter, node)| !confirming.contains(voter) || self.has_failing_disk(node));
            let absent: Vec<_> = absent.map(|(_, node)| format!("`{node}`")).collect();
            (!absent.is_empty() && 2 * absent.len() >= remaining.len()).then(|| absent.join(", "))
        })
    }

    fn has_failing_disk(&self, node: &NodeName) -> bool {
        self.state.borrow().status.failing_disks.iter().any(|failing| failing == node.as_str())
    }
}

/// How long voters may take to show that they are alive.
const ROLL_CALL_TIMEOUT: Duration = Duration::from_secs(2);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(12);
