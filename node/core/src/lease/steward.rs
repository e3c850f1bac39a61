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
    unconfirmed: BTreeMap<NodeName, (Round, R, Answer)>,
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
            office.unconfirmed.insert(from, (replica.begin_round(now), reply, ask.answer(outcome)));
        }
    }

    /// Follows the replica, and returns the answers to send. Call this after each output of the replica has
    /// been executed, with the `holders` according to all committed entries. It may propose an entry.
    pub fn poll(&mut self, replica: &mut Replica, holders: &[NodeName], now: Moment) -> Vec<(R, Answer)> {
        let mut answers = std::mem::take(&mut self.ready);
        let id = reign_of(replica);
        if self.office.as_ref().map(|office| office.id) != id {
            self.office = id.map(|id| Office {
                id,
                reign: Reign::begin(holders, now),
                holders: HolderList::new(holders),
                unconfirmed: BTreeMap::new(),
            });
        }
        let Some(Office { reign, holders, unconfirmed, .. }) = &mut self.office else { return answers };
        reign.expire(now);
        if enforced(Rule::HoldersAreLogged) {
            holders.update(reign.holders(), replica, now);
        }
        let confirmed = unconfirmed.extract_if(.., |node, (round, ..)| {
            (!enforced(Rule::AnswerIsConfirmed) || replica.is_confirmed(*round))
                && (!enforced(Rule::HoldersAreLogged) || holders.contains(node))
        });
        answers.extend(confirmed.map(|(_, (_, reply, answer))| (reply, answer)));
        answers
    }
}

fn reign_of(replica: &Replica) -> Option<ReignId> {
    let has_begun = !enforced(Rule::ReignBeginsWithCommit) || replica.committed().term == replica.term();
    (replica.role().is_leader() && has_begun).then(|| ReignId { term: replica.term(), voter: replica.id().0 })
}
