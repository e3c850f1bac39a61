//! Tests when a node asks, whom, for what, and what it does with each kind of answer.

use std::sync::Arc;

use graticule_node_policy::document::testing::policy_with_budgets;
use graticule_node_routing::budget::Enforcement;

use super::*;
use crate::lease::portion::Portion;
use crate::lease::testing::{HALF, QUOTA, REIGN, at, budgets, grant, node};

const STRICT: &str = "all = { rate = '100/s', strict = true }";

/// A holder in a fleet with the voters `a`, `b` and `c`. Times are in milliseconds.
struct Node {
    holder: Holder,
    budgets: Budgets,
}

impl Node {
    fn new(written: &str) -> Self {
        let mut node = Self { holder: Holder::new(Generation(7), true), budgets: budgets(written) };
        node.holder.follow(&node.budgets, at(0));
        node.holder.sample(4, at(0));
        node
    }

    /// Returns a node that knows the reign, and has asked for and received its leases at 1,000 ms.
    fn leased(written: &str) -> Self {
        let mut node = Self::new(written);
        let first = node.ask(500).unwrap();
        node.holder.handle_answer(first.answer(AskOutcome::OtherReign(REIGN)), at(500));
        let second = node.ask(1_000).unwrap();
        node.holder.handle_answer(halves(&second, 1_000), at(1_000));
        node
    }

    fn poll(&mut self, millis: u64) -> Option<(NodeName, Ask)> {
        self.holder.poll_ask(&["a", "b", "c"].map(node), at(millis))
    }

    fn ask(&mut self, millis: u64) -> Option<Ask> {
        self.poll(millis).map(|(_, ask)| ask)
    }

    fn follow(&mut self, written: &str, millis: u64) {
        self.budgets = self.budgets.follow(&policy_with_budgets(written));
        self.holder.follow(&self.budgets, at(millis));
        self.holder.sample(4, at(millis));
    }

    fn enforcement(&self) -> Enforcement {
        self.budgets.strict()[0].reading(at(0)).enforcement
    }
}

/// Returns the leases that grant half of each listed budget, decided at `millis`.
fn leases(ask: &Ask, millis: u64) -> Leases {
    let grants = vec![grant(HALF, false); ask.budgets.len()];
    Leases { grants, outdated: Vec::new(), clock: millis * 1_000 }
}

fn halves(ask: &Ask, millis: u64) -> Answer {
    ask.answer(AskOutcome::Leases(leases(ask, millis)))
}

fn strict_budgets(count: usize) -> String {
    (0..count).map(|at| format!("b{at} = {{ rate = '100/s', strict = true }}")).collect::<Vec<_>>().join(", ")
}

#[test]
fn node_without_a_history_never_asks() {
    let mut node = Node { holder: Holder::new(Generation(7), false), budgets: budgets(STRICT) };
    node.follow(&format!("{STRICT}, {QUOTA}"), 0);
    assert!(!node.holder.needs_leader() && !node.holder.is_idle());
    assert_eq!(node.ask(10_000), None);
}

#[test]
fn node_without_strict_budgets_or_quotas_is_idle() {
    let mut node = Node::leased(STRICT);
    node.follow("all = { rate = '100/s' }, each = { rate = '5/s', per = 'address' }", 1_100);
    assert!(node.holder.is_idle() && !node.holder.needs_leader());
    assert_eq!(node.holder.leader(at(1_100)), None);
    assert_eq!(node.ask(10_000), None);
}

#[test]
fn node_that_knows_no_voter_does_not_ask() {
    assert_eq!(Node::new(STRICT).holder.poll_ask(&[], at(1_000)), None);
}

#[test]
fn unanswered_ask_is_replaced_after_a_second_by_one_to_another_voter() {
    let mut node = Node::new(STRICT);
    let (silent, first) = node.poll(1_000).unwrap();
    assert_eq!(node.poll(1_999), None);
    let (other, second) = node.poll(2_000).unwrap();
    assert_ne!(other, silent);
    assert_eq!([first.number, second.number], [1, 2].map(|sequence| AskNumber { generation: 7, sequence }));
}

#[test]
fn node_waits_longer_after_a_long_round_trip_and_renews_earlier() {
    let mut node = Node::new(&strict_budgets(25));
    let first = node.ask(1_000).unwrap();
    node.holder.handle_answer(first.answer(AskOutcome::OtherReign(REIGN)), at(1_700));
    let second = node.ask(1_700).unwrap();
    assert_eq!(node.ask(3_099), None);
    node.holder.handle_answer(halves(&second, 2_050), at(3_100));
    assert_eq!(node.enforcement(), Enforcement::Exact);
    assert_eq!(node.ask(3_100).unwrap().budgets.len(), 25, "two more exchanges might outlast the leases");
}

#[test]
fn repeated_timeouts_make_a_node_wait_up_to_three_seconds() {
    let mut node = Node::leased(STRICT);
    let asked: Vec<_> = (2_000..=12_000).step_by(100).filter(|millis| node.ask(*millis).is_some()).collect();
    assert_eq!(asked, [2_000, 3_000, 4_000, 6_000, 9_000, 12_000]);
}

#[test]
fn redirected_node_asks_the_leader_but_not_in_a_busy_loop() {
    let mut redirected = Node::new(STRICT);
    let ask = redirected.ask(1_000).unwrap();
    redirected.holder.handle_answer(ask.redirect(Some(&node("leader"))), at(1_001));
    assert_eq!(redirected.poll(1_001), None);
    assert_eq!(redirected.poll(1_100).unwrap().0, node("leader"));
    assert_eq!(redirected.holder.leader(at(1_100)), None, "it has not answered yet");
}

#[test]
fn node_with_leases_asks_every_250_ms_and_reports_them() {
    let mut node = Node::leased(STRICT);
    assert_eq!(node.ask(1_249), None);
    let ask = node.ask(1_250).unwrap();
    assert_eq!((ask.reign, ask.is_whole, ask.budgets[0].held), (Some(REIGN), true, HALF));
}

#[test]
fn node_with_only_quotas_asks_every_2500_ms_but_needs_no_leader() {
    let mut node = Node::leased(QUOTA);
    assert!(!node.holder.needs_leader() && !node.holder.is_idle());
    assert_eq!(node.ask(3_499), None);
    assert_eq!(node.ask(3_500).unwrap().budgets, []);
}

#[test]
fn up_to_24_budgets_are_listed_in_every_ask_and_more_only_when_they_are_due() {
    let listed = |count, millis| Node::leased(&strict_budgets(count)).ask(millis).unwrap().budgets.len();
    assert_eq!([listed(24, 1_250), listed(25, 1_250), listed(25, 3_000)], [24, 0, 25]);
}

#[test]
fn budget_that_the_leader_calls_outdated_is_listed_early() {
    let mut node = Node::leased(&strict_budgets(25));
    let ask = node.ask(1_250).unwrap();
    let key: BudgetKey = "a/b7".parse().unwrap();
    let leases = Leases { outdated: vec![key.clone()], ..leases(&ask, 1_250) };
    node.holder.handle_answer(ask.answer(AskOutcome::Leases(leases)), at(1_250));
    let listed: Vec<_> = node.ask(1_350).unwrap().budgets.into_iter().map(|listing| listing.key).collect();
    assert_eq!(listed, [key]);
}

#[test]
fn answer_to_an_ask_that_was_given_up_is_ignored() {
    let mut node = Node::new(STRICT);
    let ask = node.ask(1_000).unwrap();
    node.holder.handle_failure(at(1_010));
    node.holder.handle_answer(halves(&ask, 1_005), at(1_020));
    assert_eq!(node.enforcement(), Enforcement::NoLease);
}

#[test]
fn second_answer_to_the_same_ask_is_ignored() {
    let mut node = Node::leased(STRICT);
    let ask = node.ask(1_250).unwrap();
    node.holder.handle_answer(halves(&ask, 1_250), at(1_250));
    node.holder.handle_answer(ask.answer(AskOutcome::Superseded), at(1_260));
    assert_eq!((node.holder.violation(), node.enforcement()), (None, Enforcement::Exact));
}

#[test]
fn clock_of_a_new_leader_is_not_compared_with_that_of_the_previous_one() {
    let violation = |is_replaced: bool| {
        let mut node = Node::leased(STRICT);
        if is_replaced {
            let ask = node.ask(1_250).unwrap();
            node.holder
                .handle_answer(ask.answer(AskOutcome::OtherReign(ReignId { term: 2, voter: 2 })), at(1_250));
        }
        let ask = node.ask(1_500).unwrap();
        node.holder.handle_answer(halves(&ask, 900_000), at(1_500));
        node.holder.violation()
    };
    assert_eq!([false, true].map(violation), [Some(Violation::ClockDrift), None]);
}

#[test]
fn grants_reach_their_budgets_if_the_policy_changes_during_an_ask() {
    let [a, b, c] = ["a", "b", "c"].map(|name| STRICT.replace("all", name));
    let mut node = Node::new(&format!("{a}, {b}"));
    let ask = node.ask(1_000).unwrap();
    node.follow(&format!("{b}, {c}"), 1_010);
    node.holder.handle_answer(halves(&ask, 1_015), at(1_020));
    let enforcements: Vec<_> =
        node.budgets.strict().iter().map(|it| it.reading(at(1_020)).enforcement).collect();
    assert_eq!(enforcements, [Enforcement::Exact, Enforcement::NoLease]);
}

#[test]
fn requests_with_an_earlier_policy_cannot_spend_a_lease_that_is_no_longer_reported() {
    for next in [STRICT.replace("all", "other"), STRICT.replace("all", "a"), STRICT.replace("true", "false")]
    {
        let mut node = Node::leased(STRICT);
        let leased = Arc::clone(node.budgets.strict()[0].leased().unwrap());
        assert!(leased.bucket.check(at(2_000)).is_ok());
        node.follow(&next, 2_000);
        assert!(leased.bucket.check(at(3_000)).is_err(), "{next}");
    }
}

#[test]
fn leaving_node_ignores_the_answer_in_flight_and_asks_until_the_leader_knows() {
    let mut node = Node::leased(STRICT);
    let in_flight = node.ask(1_250).unwrap();
    node.holder.leave(at(1_260));
    node.holder.handle_answer(halves(&in_flight, 1_255), at(1_270));
    assert_eq!(node.enforcement(), Enforcement::NoLease);
    let [lost, repeated] = [1_400, 2_400].map(|millis| node.ask(millis).unwrap());
    assert!([&lost, &repeated].iter().all(|ask| ask.is_leaving && ask.is_whole && ask.budgets.is_empty()));
    node.holder.handle_answer(halves(&repeated, 2_400), at(2_400));
    node.holder.leave(at(2_500));
    assert!(!node.holder.needs_leader());
    assert_eq!(node.ask(10_000), None);
}

#[test]
fn leader_is_known_for_the_time_of_a_lease() {
    let mut node = Node::leased(STRICT);
    assert_eq!([5_999, 6_000].map(|millis| node.holder.leader(at(millis)).is_some()), [true, false]);
    assert_eq!(node.ask(6_000).unwrap().budgets[0].held, Portion::NONE);
}
