//! The requests that the leader answers only after their entry is applied, or after a majority has confirmed that it leads.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::consensus::Consensus;
use crate::history::{Rejection, Response, SubmitError};
use crate::raft::{Position, ProposalStatus, Replica, Round};

/// The requests that wait for the voters, up to a limit. `R` is the caller's handle for sending a response.
#[derive(Debug)]
pub struct PendingRequests<R>(Vec<PendingRequest<R>>);

#[derive(Debug)]
struct PendingRequest<R> {
    awaited: Awaited,
    since: Moment,
    reply: R,
}

/// What a request waits for.
#[derive(Debug, Clone, Copy)]
pub enum Awaited {
    /// The entry at this position has been applied.
    Entry(Position),
    /// A majority has confirmed this leader in `round`, and everything up to `last` has been applied.
    Confirmation { round: Round, last: u64 },
}

impl Awaited {
    /// Asks the voters to confirm this leader.
    pub fn begin_confirmation<L>(consensus: &mut Consensus<L>, now: Moment) -> Self {
        Self::Confirmation { round: consensus.replica.begin_round(now), last: consensus.replica.last().index }
    }
}

impl<R> Default for PendingRequests<R> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<R> PendingRequests<R> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, awaited: Awaited, since: Moment, reply: R, respond: impl FnOnce(R, Response)) {
        if self.0.len() < REQUESTS_MAX {
            self.0.push(PendingRequest { awaited, since, reply });
        } else {
            respond(reply, Response::unavailable(TOO_MANY));
        }
    }

    /// Responds to the requests whose entry was applied at `index`.
    pub fn applied(
        &mut self,
        index: u64,
        result: &Result<(), Rejection>,
        replica: &Replica,
        respond: impl FnMut(R, Response),
    ) {
        self.resolve(respond, |pending| {
            let Awaited::Entry(position) = pending.awaited else { return None };
            (position.index == index).then(|| match result {
                _ if replica.status(position) != ProposalStatus::Committed => Response::ask_again(),
                Ok(()) => Response::Submitted(index),
                Err(rejection) => Response::rejected(rejection),
            })
        });
    }

    /// Responds to the requests that are confirmed, that another leader has to decide, or that take too long.
    pub fn settle<L>(&mut self, consensus: &Consensus<L>, now: Moment, respond: impl FnMut(R, Response)) {
        let replica = consensus.replica();
        let committed = consensus.committed();
        let catalogue = consensus.catalogue();
        self.resolve(respond, |pending| match pending.awaited {
            Awaited::Confirmation { round, last }
                if replica.is_confirmed(round) && replica.committed().index >= last =>
            {
                committed.is_empty().then(|| Response::Confirmed(consensus.progress(now)))
            }
            Awaited::Entry(position) if committed.iter().any(|(index, _)| *index == position.index) => None,
            // If the entry takes effect nevertheless, the next leader recognises the change.
            Awaited::Entry(position) if position.index <= catalogue.index() => Some(Response::ask_again()),
            _ if !replica.role().is_leader() => Some(Response::ask_again()),
            _ if replica.active_leader(now).is_some() => {
                (now.since(pending.since) >= SAVE_TIMEOUT).then(|| Response::unavailable(UNSAVED))
            }
            _ => (now.since(pending.since) >= MAJORITY_TIMEOUT)
                .then(|| Response::Refused(SubmitError::NoMajority(SILENT.to_owned()))),
        });
    }

    fn resolve(
        &mut self,
        mut respond: impl FnMut(R, Response),
        response: impl Fn(&PendingRequest<R>) -> Option<Response>,
    ) {
        for pending in std::mem::take(&mut self.0) {
            match response(&pending) {
                Some(response) => respond(pending.reply, response),
                None => self.0.push(pending),
            }
        }
    }
}

/// Continues the words "no majority".
const SILENT: &str =
    "of the voters has responded; a change may still take effect, see `graticule history show`";
const UNSAVED: &str =
    "the voters respond, but are slow to save; a change may still take effect, see `graticule history show`";
const TOO_MANY: &str =
    "too many requests wait for the voters; a change may still take effect, see `graticule history show`";
/// How long a request waits while most voters are silent.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits while they respond, but have not saved. A node that has forwarded it waits a little longer.
const SAVE_TIMEOUT: Duration = Duration::from_secs(14);
const REQUESTS_MAX: usize = 4_096;
