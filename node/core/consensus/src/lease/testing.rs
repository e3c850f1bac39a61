//! Values and messages for the tests of single parts of the protocol.

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_policy::document::testing::policy_with_budgets;
use graticule_node_routing::budget::Budgets;

use super::messages::{Ask, AskNumber, Grant, Listing, ReignId};
use super::portion::{Demand, Portion, WHOLE};
use crate::history::Entry;
use crate::raft::{Replica, SavedLog, VoterId};

pub(super) const QUOTA: &str = "daily = { quota = '5/day' }";
pub(super) const REIGN: ReignId = ReignId { term: 1, voter: 1 };
/// All of a budget with a burst of 100, and half of it.
pub(super) const ALL: Portion = Portion { share: WHOLE, burst: 100 };
pub(super) const HALF: Portion = Portion { share: WHOLE / 2, burst: 50 };

pub(super) fn at(millis: u64) -> Moment {
    Moment::from_millis(millis)
}

pub(super) fn node(name: &str) -> NodeName {
    name.parse().unwrap()
}

/// Returns the budgets of the tenant `a`.
pub(super) fn budgets(written: &str) -> Budgets {
    Budgets::new(&policy_with_budgets(written), 1)
}

/// Lists a budget with a burst of 100 for a node that could use all of it.
pub(super) fn listing(held: Portion) -> Listing {
    let demand = Some(Demand { current: WHOLE, average: WHOLE });
    Listing { key: "a/all".parse().unwrap(), burst: 100, held, demand, unspent: None }
}

/// Returns a grant without tokens.
pub(super) fn grant(portion: Portion, is_partial: bool) -> Grant {
    Grant { portion, is_partial, tokens: None }
}

/// Returns a whole ask of the first generation with one [`listing`].
pub(super) fn ask(sequence: u64, held: Portion) -> Ask {
    let number = AskNumber { generation: 1, sequence };
    Ask { number, reign: Some(REIGN), is_whole: true, is_leaving: false, budgets: vec![listing(held)] }
}

/// Returns a voter that is part of no history.
pub(super) fn follower() -> Replica {
    Replica::new(VoterId(1), &SavedLog::default(), 1, at(0)).unwrap()
}

/// Returns the only voter of a history.
pub(super) fn leader() -> Replica {
    let mut replica = follower();
    replica.found(at(0)).unwrap();
    replica.output();
    replica
}

/// Returns the entries that were committed since the last call.
pub(super) fn committed(replica: &mut Replica) -> Vec<Entry> {
    let committed = replica.output().committed.into_iter();
    committed.map(|(_, payload)| Entry::decode(&payload).unwrap()).collect()
}
