//! The steward's state machine: when it reigns, and when its answers may be sent.

use std::collections::BTreeMap;

use graticule_gossip_core::NodeName;

use super::messages::{Answer, Ask, AskOutcome, ReignId};
use super::rules::{Rule, enforced};
use crate::Moment;
use crate::history::replica::{Replica, Round};

mod fair_shares;
mod holder_list;
mod lease_table;
mod reign;

use holder_list::HolderList;
use reign::Reign;

/// Grants leases while its replica leads the history. `R` is the caller's means to reply to an ask.
///
/// Every `now` must have been read after the other arguments were received.
#[derive(Debug)]
pub struct Steward<R> {
    office: Option<Office<R>>,
    ready: Vec<(R, Answer)>,
}

/// Everything that ends with a reign.
#[derive(Debug)]
struct Office<R> {
    id: ReignId,
    reign: Reign,
    holders: HolderList,
    /// The answer to the last ask of each node, until it may be sent.
    unconfirmed: BTreeMap<NodeName, PendingAnswer<R>>,
}

/// An answer that waits until a majority has confirmed the steward in `round`.
#[derive(Debug)]
struct PendingAnswer<R> {
    round: Round,
    reply: R,
    answer: Answer,
}

impl<R> Default for Steward<R> {
    fn default() -> Self {
        Self { office: None, ready: Vec::new() }
    }
}

impl<R> Steward<R> {
    /// Returns whether this node was the steward at the last [`poll`](Self::poll).
    pub fn is_reigning(&self) -> bool {
        self.office.is_some()
    }

    /// Decides about an ask. [`poll`](Self::poll) returns the answer, unless it is dropped.
    pub fn handle_ask(&mut self, from: NodeName, ask: &Ask, reply: R, replica: &mut Replica, now: Moment) {
        let Some(office) = &mut self.office else { return self.ready.push((reply, ask.redirect(None))) };
        if enforced(Rule::AskNamesReign) && ask.reign != Some(office.id) {
            return self.ready.push((reply, ask.answer(AskOutcome::OtherReign(office.id))));
        }
        if let Some(outcome) = office.reign.decide(&from, ask, now) {
            let round = replica.begin_round(now);
            office.unconfirmed.insert(from, PendingAnswer { round, reply, answer: ask.answer(outcome) });
        }
    }

    /// Follows the replica, and returns the answers to send. Call this after each output of the replica has
    /// been executed, with the `holders` according to all committed entries. It may propose an entry.
    pub fn poll(&mut self, replica: &mut Replica, holders: &[NodeName], now: Moment) -> Vec<(R, Answer)> {
        let mut answers = std::mem::take(&mut self.ready);
        let id = reign_of(replica);
        if self.office.as_ref().map(|office| office.id) != id {
            self.office = id.map(|id| Office::begin(id, holders, now));
        }
        if let Some(office) = &mut self.office {
            office.update_holders(replica, now);
            answers.extend(office.take_confirmed(replica));
        }
        answers
    }
}

impl<R> Office<R> {
    fn begin(id: ReignId, holders: &[NodeName], now: Moment) -> Self {
        Self {
            id,
            reign: Reign::begin(holders, now),
            holders: HolderList::new(holders),
            unconfirmed: BTreeMap::new(),
        }
    }

    /// Forgets the holders whose leases have ended, and proposes the remaining ones if the log has others.
    fn update_holders(&mut self, replica: &mut Replica, now: Moment) {
        self.reign.expire(now);
        if enforced(Rule::HoldersAreLogged) {
            self.holders.update(self.reign.holders(), replica, now);
        }
    }

    /// Removes and returns the answers that may be sent.
    fn take_confirmed(&mut self, replica: &Replica) -> impl Iterator<Item = (R, Answer)> {
        let holders = &self.holders;
        let confirmed = self.unconfirmed.extract_if(.., move |node, pending| {
            (!enforced(Rule::AnswerIsConfirmed) || replica.is_confirmed(pending.round))
                && (!enforced(Rule::HoldersAreLogged) || holders.contains(node))
        });
        confirmed.map(|(_, pending)| (pending.reply, pending.answer))
    }
}

fn reign_of(replica: &Replica) -> Option<ReignId> {
    let has_begun = !enforced(Rule::ReignBeginsWithCommit) || replica.committed().term == replica.term();
    (replica.role().is_leader() && has_begun).then(|| ReignId { term: replica.term(), voter: replica.id().0 })
}
