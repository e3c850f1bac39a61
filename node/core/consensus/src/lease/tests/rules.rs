//! For each rule, a run that stays within the budget, and exceeds it if this one rule is disabled.

use graticule_node_policy::document::testing::policy_with_budgets;
use graticule_node_policy::policy::Policy;

use super::cluster::{A, B, Cluster, DEEP, NODES, STRICT, many_budgets};
use crate::lease::rules::{DISABLED, Rule};

fn needs(rule: Rule, scene: impl Fn(&mut Cluster)) {
    needs_with(rule, &policy_with_budgets(STRICT), scene);
}

/// Plays a scene in which `A` and `B` know the first reign and have no leases yet.
fn needs_with(rule: Rule, policy: &Policy, scene: impl Fn(&mut Cluster)) {
    for disabled in [None, Some(rule)] {
        DISABLED.set(None);
        let mut cluster = Cluster::manual(policy.clone());
        cluster.exchange(&[A, B], 0);
        DISABLED.set(disabled);
        scene(&mut cluster);
        assert!(cluster.run(1_000) > 0, "the scene ends without any lease");
        assert_eq!(cluster.is_within_bound(), disabled.is_none(), "disabled: {disabled:?}");
    }
    DISABLED.set(None);
}

/// `A` gets the whole budget just before the leader is lost, and never reports it to the next one.
fn silent_holder(cluster: &mut Cluster) {
    cluster.exchange(&[A], 0);
    let next = cluster.replace_leader();
    cluster.exchange(&[B, B], next);
}

#[test]
fn rule_1_new_leader_does_not_know_yet_that_a_holder_is_committed() {
    needs(Rule::ReignBeginsWithCommit, silent_holder);
}

#[test]
fn rule_2_ask_is_delayed_past_an_election() {
    needs(Rule::AskNamesReign, |cluster| {
        let delayed = cluster.ask(A);
        cluster.exchange(&[A], 0);
        let next = cluster.replace_leader();
        cluster.exchange(&[B, B], next);
        cluster.deliver(A, delayed, next);
        cluster.exchange(&[B], next);
    });
}

#[test]
fn rule_3_two_asks_are_swapped() {
    needs(Rule::LateAskIsDropped, |cluster| {
        let delayed = cluster.ask(A);
        cluster.exchange(&[A, B], 0);
        cluster.deliver(A, delayed, 0);
        cluster.exchange(&[B], 0);
    });
}

#[test]
fn rule_3_node_restarts_with_its_old_ask_in_transit() {
    needs(Rule::LateAskIsDropped, |cluster| {
        let [.., delayed] = [A; 5].map(|node| cluster.ask(node));
        cluster.restart(A, false);
        cluster.exchange(&[A, A, B], 0);
        cluster.deliver(A, delayed, 0);
        cluster.exchange(&[B], 0);
    });
}

#[test]
fn rule_4_answer_that_shrinks_a_lease_is_lost() {
    needs(Rule::LargerPortionCounts, |cluster| {
        cluster.exchange(&[A, B], 0);
        cluster.answer(A, 0);
        cluster.exchange(&[B], 0);
    });
}

#[test]
fn rule_5_second_node_asks_while_the_first_has_everything() {
    needs(Rule::PortionsFit, |cluster| cluster.exchange(&[A, B], 0));
}

#[test]
fn rule_5_holder_stays_silent_after_an_election() {
    needs(Rule::Freeze, silent_holder);
}

#[test]
fn rule_6_leader_is_cut_off_for_ten_seconds_and_reconnected() {
    needs(Rule::AnswerIsConfirmed, |cluster| {
        cluster.exchange(&[A], 0);
        let next = cluster.replace_leader();
        for _ in 0..18 {
            cluster.exchange(&[A], 0);
            cluster.exchange(&[B], next);
        }
        cluster.nodes[0].is_cut_off = false;
    });
}

#[test]
fn rule_7_next_leader_has_never_heard_of_a_holder() {
    needs(Rule::HoldersAreLogged, silent_holder);
}

#[test]
fn rule_8_answer_to_an_earlier_ask_arrives() {
    needs(Rule::OnlyLastAnswer, |cluster| {
        let delayed = cluster.answer(A, 0);
        cluster.exchange(&[B, A, B], 0);
        cluster.ask(A);
        cluster.accept(A, delayed);
    });
}

#[test]
fn rule_9_answer_arrives_later_than_a_lease_lasts() {
    needs(Rule::LeaseRunsFromAsk, |cluster| {
        let delayed = cluster.answer(A, 0);
        cluster.run(5_100);
        cluster.exchange(&[B], 0);
        cluster.accept(A, delayed);
    });
}

#[test]
fn rule_10_part_of_a_report_is_lost() {
    needs_with(Rule::WholeMeansAll, &many_budgets(), |cluster| {
        // Without demand, the last budget is leased last, so it does not fit into the first report.
        cluster.nodes[A].load = 0;
        cluster.restart(A, true);
        cluster.exchange(&[A, A, A], 0);
        let next = cluster.replace_leader();
        cluster.exchange(&[A], next);
        cluster.ask(A);
        cluster.exchange(&[A, B, B], next);
        cluster.nodes[A].load = 4;
    });
}

#[test]
fn rule_11_burst_moves_after_it_was_spent() {
    needs_with(Rule::OnlyGrantedTokens, &policy_with_budgets(DEEP), |cluster| {
        cluster.exchange(&[A, B, A, A, B], 0);
    });
}

/// `A` fills the whole burst, and then removes half of its tokens, because `B` has asked.
fn unspent_half(cluster: &mut Cluster) {
    cluster.set_loads([0; NODES]);
    cluster.exchange(&[A; 45], 0);
    cluster.exchange(&[B, A], 0);
}

#[test]
fn rule_12_unspent_tokens_arrive_after_their_room_was_filled_again() {
    needs_with(Rule::UnspentNamesGrant, &policy_with_budgets(DEEP), |cluster| {
        unspent_half(cluster);
        let delayed = cluster.ask(A);
        cluster.exchange(&[B; 65], 0);
        cluster.exchange(&[1, 1], 0);
        cluster.set_loads([0, 0, 0, 0, 20]);
        cluster.run(100);
        cluster.nodes[B].leave();
        cluster.exchange(&[B], 0);
        cluster.deliver(A, delayed, 0);
        cluster.exchange(&[1], 0);
        cluster.nodes[1].load = 20;
    });
}

#[test]
fn rule_13_burst_is_lowered_while_tokens_are_in_the_reserve() {
    needs_with(Rule::ReserveFits, &policy_with_budgets(DEEP), |cluster| {
        unspent_half(cluster);
        cluster.exchange(&[A], 0);
        cluster.set_budgets("all = { rate = '10/s', burst = 20, strict = true }");
        cluster.bound.burst = 20;
        cluster.exchange(&[A, B, A, A, B], 0);
        cluster.set_loads([20; NODES]);
        cluster.run(100);
        cluster.nodes[B].leave();
        cluster.exchange(&[B, A], 0);
    });
}
