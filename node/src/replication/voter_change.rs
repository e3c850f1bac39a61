//! Adds and removes voters. A node becomes a voter when it has received the whole log.

use std::time::Duration;

use super::{Driver, rejected, unavailable};
use graticule_gossip_core::NodeName;
use graticule_node_core::Moment;
use graticule_node_core::history::replica::{Replica, VoterId};
use graticule_node_core::history::{Entry, Response, SubmitError, VoterChange, VoterRecord};
use tokio::sync::oneshot;

type Answer = oneshot::Sender<Response>;

/// The request for a change of voters that is in progress, if there is one.
#[derive(Debug, Default)]
pub(super) struct PendingVoterChange(Option<Waiting>);

#[derive(Debug)]
struct Waiting {
    id: VoterId,
    is_voter: bool,
    /// The index of the entry about the voter.
    recorded: u64,
    since: Moment,
    answer: Answer,
}

impl PendingVoterChange {
    /// Responds to the request if the change is complete, or takes too long.
    pub(super) fn finish(&mut self, replica: &Replica, now: Moment) {
        let Some(waiting) = self.0.take() else { return };
        let is_voter = replica.voters().voters().any(|voter| voter == waiting.id);
        let is_recorded = replica.committed().index >= waiting.recorded;
        let response = if !replica.is_changing() && is_voter == waiting.is_voter && is_recorded {
            Response::Submitted(replica.committed().index)
        } else if now.since(waiting.since) >= CHANGE_TIMEOUT {
            unavailable("the change of the voters has begun, but is not complete; is the node reachable?")
        } else {
            self.0 = Some(waiting);
            return;
        };
        // The client may have stopped waiting.
        let _ = waiting.answer.send(response);
    }
}

impl Driver {
    /// Begins to make a node a voter that has reported its random number.
    pub(super) fn add_voter(&mut self, node: &NodeName, identity: Result<u64, SubmitError>, answer: Answer) {
        let id = match identity {
            Ok(id) => VoterId(id),
            Err(error) => return drop(answer.send(Response::Refused(error))),
        };
        let is_other = |voter: &VoterRecord| voter.is_voter && voter.node == *node && voter.id != id.0;
        let has_other = self.parts.catalogue.voters().any(is_other);
        if has_other {
            let advice = format!("run `graticule voter remove {node}` first");
            return drop(
                answer.send(rejected(&format!("`{node}` was a voter and has lost its disk; {advice}"))),
            );
        }
        let added = self.parts.replica.add_voter(id);
        self.record(added, (id, node, true), answer);
    }

    /// Begins to make a voter an ordinary node.
    pub(super) fn remove_voter(&mut self, node: &NodeName, answer: Answer) {
        let voters = self.parts.catalogue.voters();
        let Some(id) =
            { voters }.find(|voter| voter.is_voter && voter.node == *node).map(|voter| VoterId(voter.id))
        else {
            return drop(answer.send(rejected(&format!("`{node}` is not a voter"))));
        };
        let removed = self.parts.replica.remove_voter(id);
        self.record(removed, (id, node, false), answer);
    }

    /// Writes down whom a voter's number belongs to, so that nodes accept its messages.
    fn record(
        &mut self,
        begun: Result<(), impl ToString>,
        (id, node, is_voter): (VoterId, &NodeName, bool),
        answer: Answer,
    ) {
        if let Err(error) = begun {
            return drop(answer.send(rejected(&error)));
        }
        let now = self.parts.world.clock.now();
        let entry = Entry::Voter(VoterChange { id: id.0, node: node.clone(), is_voter });
        // This node leads, as it has just changed the voters.
        let proposed = self.parts.replica.propose(entry.encode().into(), now);
        let recorded = proposed.map_or(0, |position| position.index);
        self.voter_change = PendingVoterChange(Some(Waiting { id, is_voter, recorded, since: now, answer }));
    }
}

const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
