//! Nodes that come and go, and budgets that change.

use graticule_node_policy::document::testing::policy_with_budgets;
use graticule_node_routing::budget::Enforcement;

use super::cluster::{A, B, Cluster, NODES, STRICT, many_budgets};
use crate::lease::Violation;
use crate::lease::testing::QUOTA;

fn enforcement(cluster: &Cluster, node: usize) -> Enforcement {
    cluster.nodes[node].readings()[0].enforcement
}

#[test]
fn leaving_node_returns_its_lease_and_is_removed_from_the_log() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes[A].leave();
    cluster.run(500);
    assert!(!cluster.nodes[A].holder.needs_leader());
    assert!(cluster.run(2_000) >= 194 && cluster.is_within_bound());
    assert_eq!(cluster.nodes[1].holders.len(), NODES);
    cluster.run(4_500);
    assert_eq!(cluster.nodes[1].holders.len(), NODES - 1);
}

#[test]
fn changed_rate_applies_without_a_new_lease() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes.iter_mut().for_each(|node| node.is_cut_off = true);
    cluster.set_budgets("all = { rate = '50/s', burst = 20, strict = true }");
    cluster.run(100);
    assert!((48..=52).contains(&cluster.run(3_000)));
}

#[test]
fn lower_burst_interrupts_no_node() {
    let mut cluster = Cluster::automatic("all = { rate = '200/s', burst = 2000, strict = true }");
    cluster.set_budgets(STRICT);
    assert!((0..10).all(|_| cluster.run(100) >= 190));
    cluster.set_loads([0; NODES]);
    cluster.run(3_000);
    cluster.set_loads([100; NODES]);
    assert!((15..=20).contains(&(cluster.run(10) / 100)));
}

#[test]
fn removed_budget_limits_nothing_and_begins_empty_when_it_returns() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.set_budgets("");
    assert_eq!(cluster.run(500), 2_000);
    cluster.set_budgets(STRICT);
    assert_eq!(cluster.run(10), 0);
    assert!((180..=200).contains(&cluster.run(2_000)));
}

#[test]
fn nodes_without_strict_budgets_stay_holders_only_if_they_have_quotas() {
    for (budgets, holders) in [("all = { rate = '200/s' }", 0), (QUOTA, NODES)] {
        let mut cluster = Cluster::automatic(STRICT);
        cluster.set_loads([0; NODES]);
        cluster.set_budgets(budgets);
        cluster.run(20_000);
        assert_eq!(cluster.nodes[1].holders.len(), holders, "{budgets}");
    }
}

#[test]
fn share_follows_demand_among_many_budgets_and_all_leases_outlast_the_leader() {
    let mut cluster = Cluster::manual(many_budgets());
    cluster.is_automatic = true;
    cluster.set_loads([0, 0, 0, 4, 0]);
    cluster.run(2_500);
    cluster.set_loads([0, 0, 0, 0, 4]);
    cluster.run(800);
    assert!(cluster.run(500) >= 190);
    cluster.nodes[0].is_cut_off = true;
    for _ in 0..60 {
        cluster.run(100);
        assert!(cluster.nodes[A].readings().iter().all(|reading| reading.enforcement == Enforcement::Exact));
    }
    assert!(cluster.is_within_bound());
}

#[test]
fn drifting_clock_is_reported_as_approximate() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes[A].clock_speed = 1.02;
    cluster.nodes[B].clock_speed = 1.001;
    cluster.run(10_000);
    assert_eq!(
        [A, B].map(|node| cluster.nodes[node].holder.violation()),
        [Some(Violation::ClockDrift), None]
    );
    assert_eq!(enforcement(&cluster, A), Enforcement::Approximate);
}

#[test]
fn earlier_of_two_processes_with_one_name_drops_its_leases() {
    let mut cluster = Cluster::manual(policy_with_budgets(STRICT));
    cluster.exchange(&[A, A], 0);
    cluster.restart(B, true);
    cluster.exchange(&[B], 0);
    let under_the_same_name = cluster.ask(B);
    cluster.deliver(A, under_the_same_name, 0);
    cluster.exchange(&[A], 0);
    assert_eq!(cluster.nodes[A].holder.violation(), Some(Violation::DuplicateName));
    assert_eq!((cluster.run(1_000), enforcement(&cluster, A)), (0, Enforcement::NoLease));
}

#[test]
fn node_that_joins_during_the_rollout_of_a_higher_burst_gets_a_lease() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes[B].is_cut_off = true;
    cluster.nodes[A].follow(&policy_with_budgets("all = { rate = '200/s', burst = 2000, strict = true }"));
    cluster.run(7_000);
    cluster.restart(B, true);
    cluster.run(1_500);
    assert_eq!(enforcement(&cluster, B), Enforcement::Exact);
}
