//! The requests that wait for the voters.

use std::time::Duration;

use graticule_node_base::Moment;
use graticule_node_consensus::history::replica::{Position, ProposalStatus, Replica, Round};
use graticule_node_consensus::history::{Rejection, Response};
use tokio::sync::oneshot;

use super::consensus::Consensus;
use super::{ask_again, rejected, unavailable};

/// The requests that wait for the voters.
#[derive(Debug, Default)]
pub(super) struct PendingRequests(Vec<PendingRequest>);

#[derive(Debug)]
struct PendingRequest {
    awaited: Awaited,
    since: Moment,
    answer: oneshot::Sender<Response>,
}

/// What a request waits for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Awaited {
    /// The entry at this position has been applied.
    Entry(Position),
    /// A majority has confirmed this leader in `round`, and everything up to `last` has been applied.
    Confirmation { round: Round, last: u64 },
}

impl PendingRequests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, awaited: Awaited, since: Moment, answer: oneshot::Sender<Response>) {
        if self.0.len() < REQUESTS_MAX {
            self.0.push(PendingRequest { awaited, since, answer });
        } else {
            let _ = answer.send(unavailable(UNKNOWN_RESULT));
        }
    }

    /// Responds to the requests whose entry was applied at `index`.
    pub(super) fn applied(&mut self, index: u64, result: &Result<(), Rejection>, replica: &Replica) {
        self.respond(|pending| {
            let Awaited::Entry(position) = pending.awaited else { return None };
            (position.index == index).then(|| match result {
                _ if replica.status(position) != ProposalStatus::Committed => ask_again(),
                Ok(()) => Response::Submitted(index),
                Err(rejection) => rejected(rejection),
            })
        });
    }

    /// Responds to the requests that are confirmed, that another leader has to decide, or that take too long.
    pub(super) fn settle(&mut self, consensus: &Consensus, now: Moment) {
        let Consensus { replica, committed, catalogue, .. } = consensus;
        self.respond(|pending| match pending.awaited {
            Awaited::Confirmation { round, last }
                if replica.is_confirmed(round) && replica.committed().index >= last =>
            {
                committed.is_empty().then(|| Response::Confirmed(consensus.progress(now)))
            }
            Awaited::Entry(position) if committed.iter().any(|(index, _)| *index == position.index) => None,
            // If the entry takes effect nevertheless, the next leader recognises the change.
            Awaited::Entry(position) if position.index <= catalogue.index() => Some(ask_again()),
            _ if !replica.role().is_leader() => Some(ask_again()),
            _ => {
                let has_majority = replica.active_leader(now).is_some();
                let timeout = if has_majority { SAVE_TIMEOUT } else { MAJORITY_TIMEOUT };
                (now.since(pending.since) >= timeout).then(|| unavailable(UNKNOWN_RESULT))
            }
        });
    }

    fn respond(&mut self, response: impl Fn(&PendingRequest) -> Option<Response>) {
        for pending in std::mem::take(&mut self.0) {
            match response(&pending) {
                // The client may have stopped waiting.
                Some(response) => drop(pending.answer.send(response)),
                None => self.0.push(pending),
            }
        }
    }
}

const UNKNOWN_RESULT: &str =
    "no majority of the voters has responded; a change may still take effect, see `graticule history show`";
/// How long a request waits while most voters are silent.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits while they respond, but have not saved. A node that has forwarded it waits a little longer.
const SAVE_TIMEOUT: Duration = Duration::from_secs(14);
const REQUESTS_MAX: usize = 4_096;
