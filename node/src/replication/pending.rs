//! The requests that wait until their entries are committed.

use std::collections::BTreeMap;

use super::{rejected, unavailable};
use graticule_node_core::Moment;
use graticule_node_core::history::replica::{Position, ProposalStatus, Replica};
use graticule_node_core::history::{Rejection, Response, SubmitError};
use tokio::sync::oneshot;

/// The requests that wait until their entries are committed.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    by_index: BTreeMap<u64, PendingRequest>,
    /// Responses that are sent once their effect is visible to everyone who asks this node.
    ready: Vec<(oneshot::Sender<Response>, Response)>,
}

#[derive(Debug)]
struct PendingRequest {
    position: Position,
    since: Moment,
    answer: oneshot::Sender<Response>,
}

impl PendingRequests {
    /// Adds a request whose entry has just been proposed.
    pub(super) fn add(&mut self, position: Position, since: Moment, answer: oneshot::Sender<Response>) {
        self.by_index.insert(position.index, PendingRequest { position, since, answer });
    }

    /// Sends the responses to requests whose entries were applied.
    pub(super) fn send(&mut self) {
        for (answer, response) in self.ready.drain(..) {
            // The client may have stopped waiting.
            let _ = answer.send(response);
        }
    }

    /// Prepares the response to the request whose entry was applied at `index`, if there is one.
    pub(super) fn applied(&mut self, index: u64, result: Result<(), Rejection>, replica: &Replica) {
        let Some(pending) = self.by_index.remove(&index) else { return };
        let response = match result {
            _ if replica.status(pending.position) == ProposalStatus::Rejected => replaced(),
            Ok(()) => Response::Submitted(index),
            Err(rejection) => rejected(&rejection),
        };
        self.ready.push((pending.answer, response));
    }

    /// Responds to requests whose entries were replaced, or have not been committed for too long.
    pub(super) fn expire(&mut self, now: Moment, replica: &Replica) {
        let is_over = |pending: &PendingRequest| match replica.status(pending.position) {
            ProposalStatus::Rejected | ProposalStatus::Unknown => Some(replaced()),
            _ if now.since(pending.since) >= COMMIT_TIMEOUT => Some(unavailable(
                "no majority of the voters has responded; the change may still take effect, see `graticule history show`",
            )),
            _ => None,
        };
        let over: Vec<_> =
            self.by_index.iter().filter_map(|(index, pending)| Some((*index, is_over(pending)?))).collect();
        for (index, response) in over {
            self.ready.extend(self.by_index.remove(&index).map(|pending| (pending.answer, response)));
        }
        self.send();
    }
}

/// The response if another leader has replaced the entry.
fn replaced() -> Response {
    Response::Refused(SubmitError::NotLeader { leader: None })
}

const COMMIT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
