//! Decides the requests for leases during one *reign*, the time in which one node leads in one Raft term. It drops late
//! requests, and freezes leases while those of earlier leaders may exist that their holders have not reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::lease_table::{GrantContext, HolderId, LeaseTable};
use crate::lease::TTL_WITH_DRIFT;
use crate::lease::messages::{Ask, AskNumber, AskOutcome, Leases};
use crate::lease::rules::{Rule, enforced};

#[derive(Debug)]
pub(super) struct Reign {
    /// The nodes that may hold leases.
    holders: BTreeMap<NodeName, KnownHolder>,
    last_id: u64,
    /// The nodes that may hold leases of earlier reigns that are not in the table.
    unreported: BTreeSet<NodeName>,
    /// When all leases of earlier reigns have ended.
    freeze_end: Moment,
    table: LeaseTable,
    next_expiry: Moment,
}

#[derive(Debug)]
struct KnownHolder {
    id: HolderId,
    last_ask: AskNumber,
    /// When all of its leases have ended.
    until: Moment,
}

impl Reign {
    pub(super) fn begin(holders: &[NodeName], now: Moment) -> Self {
        let mut reign = Self {
            holders: BTreeMap::new(),
            last_id: 0,
            unreported: holders.iter().cloned().collect(),
            freeze_end: now + TTL_WITH_DRIFT,
            table: LeaseTable::default(),
            next_expiry: now,
        };
        for node in holders {
            reign.holder(node, now);
        }
        reign
    }

    /// Returns the nodes that may hold leases, in order.
    pub(super) fn holders(&self) -> impl Iterator<Item = &NodeName> + Clone {
        self.holders.keys()
    }

    /// Decides about an ask that names this reign. Returns `None` if it is dropped.
    pub(super) fn decide(&mut self, node: &NodeName, ask: &Ask, now: Moment) -> Option<AskOutcome> {
        if !self.table.has_capacity_for(&ask.budgets) {
            return None;
        }
        let holder = self.holder(node, now);
        if enforced(Rule::LateAskIsDropped) && ask.number <= holder.last_ask {
            return (ask.number.generation < holder.last_ask.generation).then_some(AskOutcome::Superseded);
        }
        holder.last_ask = ask.number;
        holder.until = now + TTL_WITH_DRIFT;
        let id = holder.id;
        if ask.is_leaving {
            self.table.release(id);
        }
        if ask.is_whole {
            self.unreported.remove(node);
        }
        let context = GrantContext { holder: id, is_frozen: self.is_frozen(now), now };
        Some(AskOutcome::Leases(self.grant(ask, context)))
    }

    /// Returns whether leases of earlier reigns may exist that the table does not contain.
    fn is_frozen(&self, now: Moment) -> bool {
        enforced(Rule::Freeze) && now < self.freeze_end && !self.unreported.is_empty()
    }

    fn grant(&mut self, ask: &Ask, context: GrantContext) -> Leases {
        let grants = ask.budgets.iter().map(|listing| self.table.grant(listing, context)).collect();
        Leases { grants, outdated: self.table.take_outdated(context.holder), clock: context.now.as_micros() }
    }

    /// Forgets the holders and budgets whose leases have all ended.
    pub(super) fn expire(&mut self, now: Moment) {
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + EXPIRY_INTERVAL;
        self.table.expire(now);
        for (_, holder) in self.holders.extract_if(.., |_, holder| holder.until <= now) {
            self.table.take_outdated(holder.id);
        }
    }

    fn holder(&mut self, node: &NodeName, now: Moment) -> &mut KnownHolder {
        self.holders.entry(node.clone()).or_insert_with(|| {
            self.last_id += 1;
            KnownHolder {
                id: HolderId(self.last_id),
                last_ask: AskNumber::default(),
                until: now + TTL_WITH_DRIFT,
            }
        })
    }
}

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::portion::Portion;
    use crate::lease::testing::{ALL, HALF, ask, at, node};

    fn granted(reign: &mut Reign, name: &str, ask: &Ask, millis: u64) -> Portion {
        match reign.decide(&node(name), ask, at(millis)) {
            Some(AskOutcome::Leases(leases)) => leases.grants[0].portion,
            other => panic!("no leases: {other:?}"),
        }
    }

    fn holders(reign: &Reign) -> Vec<String> {
        reign.holders().map(ToString::to_string).collect()
    }

    #[test]
    fn reign_without_earlier_holders_has_no_freeze() {
        assert_eq!(granted(&mut Reign::begin(&[], at(0)), "a", &ask(1, Portion::NONE), 0), ALL);
    }

    #[test]
    fn freeze_ends_when_the_leases_of_a_silent_holder_have_ended() {
        let mut reign = Reign::begin(&[node("silent")], at(1_000));
        assert_eq!(granted(&mut reign, "a", &ask(1, HALF), 6_010), HALF);
        assert_eq!(granted(&mut reign, "a", &ask(2, HALF), 6_011), ALL);
    }

    #[test]
    fn freeze_ends_early_when_all_holders_have_reported_everything() {
        let mut reign = Reign::begin(&[node("a"), node("b")], at(0));
        let of_b = |sequence, is_whole| Ask { is_whole, budgets: Vec::new(), ..ask(sequence, Portion::NONE) };
        reign.decide(&node("b"), &of_b(1, false), at(1));
        assert_eq!(granted(&mut reign, "a", &ask(1, HALF), 2), HALF);
        reign.decide(&node("b"), &of_b(2, true), at(3));
        assert_eq!(granted(&mut reign, "a", &ask(2, HALF), 4), ALL);
    }

    #[test]
    fn repeated_and_late_asks_get_no_answer() {
        let mut reign = Reign::begin(&[], at(0));
        granted(&mut reign, "a", &ask(5, Portion::NONE), 0);
        for sequence in [5, 4] {
            assert_eq!(reign.decide(&node("a"), &ask(sequence, Portion::NONE), at(1)), None);
        }
        assert!(
            reign.decide(&node("b"), &ask(1, Portion::NONE), at(1)).is_some(),
            "each node has its own numbers"
        );
    }

    #[test]
    fn superseded_process_is_told_so_and_cannot_return_the_leases_of_its_successor() {
        let mut reign = Reign::begin(&[], at(0));
        let restarted = Ask { number: AskNumber { generation: 2, sequence: 1 }, ..ask(1, Portion::NONE) };
        assert_eq!(granted(&mut reign, "a", &restarted, 0), ALL);
        let leaving = Ask { is_leaving: true, ..ask(900, Portion::NONE) };
        assert_eq!(reign.decide(&node("a"), &leaving, at(1)), Some(AskOutcome::Superseded));
        assert_eq!(granted(&mut reign, "b", &ask(1, Portion::NONE), 2), Portion::NONE);
    }

    #[test]
    fn answer_has_the_clock_of_the_leader_and_the_outdated_budgets_of_its_holder() {
        let mut reign = Reign::begin(&[], at(0));
        granted(&mut reign, "a", &ask(1, Portion::NONE), 0);
        granted(&mut reign, "b", &ask(1, Portion::NONE), 1);
        let empty = Ask { budgets: Vec::new(), ..ask(2, ALL) };
        let expected = Leases { grants: Vec::new(), outdated: vec!["a/all".parse().unwrap()], clock: 7_000 };
        assert_eq!(reign.decide(&node("a"), &empty, at(7)), Some(AskOutcome::Leases(expected)));
    }

    #[test]
    fn holders_are_forgotten_only_after_their_leases_have_ended() {
        let mut reign = Reign::begin(&[node("silent"), node("active")], at(0));
        granted(&mut reign, "active", &ask(1, HALF), 2_000);
        reign.expire(at(5_010));
        assert_eq!(holders(&reign), ["active", "silent"]);
        reign.expire(at(7_010));
        assert_eq!(holders(&reign), ["active"]);
        reign.expire(at(9_000));
        assert!(holders(&reign).is_empty());
    }
}
