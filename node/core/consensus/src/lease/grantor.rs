//! The leader's state machine for leases. It begins a *reign* for each Raft term in which this node leads, and holds back
//! each grant until a majority has confirmed that the node still leads. An *ask* is a node's request for leases.

use std::collections::BTreeMap;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::messages::{Answer, Ask, AskOutcome, ReignId};
use super::rules::{Rule, enforced};
use crate::raft::{Replica, Round};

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
pub struct Grantor<R> {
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

/// An answer that waits until a majority has confirmed the leader in `round`.
#[derive(Debug)]
struct PendingAnswer<R> {
    round: Round,
    reply: R,
    answer: Answer,
}

impl<R> Default for Grantor<R> {
    fn default() -> Self {
        Self { office: None, ready: Vec::new() }
    }
}

/// An ask that has arrived at this node.
#[derive(Debug)]
pub struct IncomingAsk<'a, R> {
    /// The sender, according to its certificate.
    pub from: NodeName,
    /// What it asks for.
    pub ask: &'a Ask,
    /// Identifies the answer in the result of [`Grantor::poll`].
    pub reply: R,
}

impl<R> Grantor<R> {
    /// Returns whether this node was the leader at the last [`poll`](Self::poll).
    pub fn is_reigning(&self) -> bool {
        self.office.is_some()
    }

    /// Returns whether the next [`poll`](Self::poll) begins a reign, which is the only one to read its `holders`.
    pub fn begins_reign(&self, replica: &Replica) -> bool {
        reign_of(replica).is_some_and(|id| self.office.as_ref().is_none_or(|office| office.id != id))
    }

    /// Decides about an ask. [`poll`](Self::poll) returns the answer, unless it is dropped.
    pub fn handle_ask(&mut self, incoming: IncomingAsk<'_, R>, replica: &mut Replica, now: Moment) {
        let IncomingAsk { from, ask, reply } = incoming;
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
    let has_committed_in_term =
        !enforced(Rule::ReignBeginsWithCommit) || replica.committed().term == replica.term();
    (replica.role().is_leader() && has_committed_in_term)
        .then(|| ReignId { term: replica.term(), voter: replica.id().0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;
    use crate::lease::portion::Portion;
    use crate::lease::testing::{ask, at, committed, follower, leader, node};

    /// A grantor whose replies are numbers, with the only voter of a history.
    struct Leader {
        grantor: Grantor<u8>,
        replica: Replica,
    }

    impl Leader {
        fn new(holders: &[NodeName]) -> Self {
            let mut leader = Self { grantor: Grantor::default(), replica: leader() };
            assert_eq!(leader.grantor.poll(&mut leader.replica, holders, at(0)), []);
            assert!(leader.grantor.is_reigning());
            leader
        }

        /// Passes an ask of the node `a` that names this reign. Its reply is its sequence number.
        fn ask(&mut self, sequence: u8) {
            let ask = Ask { reign: reign_of(&self.replica), ..ask(sequence.into(), Portion::NONE) };
            self.grantor.handle_ask(
                IncomingAsk { from: node("a"), ask: &ask, reply: sequence },
                &mut self.replica,
                at(100),
            );
        }

        fn replies(&mut self, millis: u64) -> Vec<u8> {
            self.replica.tick(at(millis));
            self.grantor
                .poll(&mut self.replica, &[], at(millis))
                .into_iter()
                .map(|(reply, _)| reply)
                .collect()
        }
    }

    #[test]
    fn node_that_does_not_lead_redirects_asks() {
        let mut grantor = Grantor::default();
        let mut replica = follower();
        let ask = ask(1, Portion::NONE);
        grantor.handle_ask(IncomingAsk { from: node("a"), ask: &ask, reply: 7 }, &mut replica, at(0));
        assert_eq!(grantor.poll(&mut replica, &[], at(0)), [(7, ask.redirect(None))]);
        assert!(!grantor.is_reigning());
    }

    #[test]
    fn ask_for_another_reign_learns_this_one_and_makes_no_holder() {
        let Leader { mut grantor, mut replica } = Leader::new(&[]);
        let this = ReignId { term: replica.term(), voter: 1 };
        // The same term can occur again after a recovery.
        for reign in [None, Some(ReignId { term: this.term + 1, ..this }), Some(ReignId { voter: 2, ..this })]
        {
            let ask = Ask { reign, ..ask(1, Portion::NONE) };
            grantor.handle_ask(IncomingAsk { from: node("a"), ask: &ask, reply: 7 }, &mut replica, at(0));
            assert_eq!(
                grantor.poll(&mut replica, &[], at(0)),
                [(7, ask.answer(AskOutcome::OtherReign(this)))]
            );
        }
        assert_eq!(committed(&mut replica), []);
    }

    #[test]
    fn new_holder_is_answered_once_after_the_log_lists_it() {
        let mut leader = Leader::new(&[]);
        leader.ask(1);
        assert!(leader.replies(200).is_empty());
        assert_eq!(committed(&mut leader.replica), [Entry::Holders(vec![node("a")])]);
        assert_eq!(leader.replies(300), [1]);
        assert!(leader.replies(400).is_empty());
    }

    #[test]
    fn only_the_newest_ask_of_a_node_is_answered() {
        let mut leader = Leader::new(&[node("a")]);
        for sequence in [1, 3, 2] {
            leader.ask(sequence);
        }
        assert_eq!(leader.replies(200), [3]);
    }

    #[test]
    fn pending_answers_end_with_the_reign() {
        let mut leader = Leader::new(&[node("a")]);
        leader.ask(1);
        assert_eq!(leader.grantor.poll(&mut follower(), &[node("a")], at(150)), []);
        assert!(!leader.grantor.is_reigning());
        assert!(leader.replies(200).is_empty());
    }
}
