//! Clients that send their requests at once and then pause.

use graticule_node_policy::document::testing::policy_with_budgets;

use super::cluster::{Cluster, NODES, STEP_MS};

/// Starts a cluster whose buckets are full.
fn idle(budget: &str) -> Cluster {
    let mut cluster = Cluster::manual(policy_with_budgets(""));
    cluster.is_automatic = true;
    cluster.set_loads([0; NODES]);
    cluster.set_budgets(budget);
    cluster.run(40_000);
    cluster
}

/// Returns how many of these simultaneous requests are admitted.
fn pulse(cluster: &mut Cluster, requests: [u32; NODES]) -> u64 {
    cluster.set_loads(requests);
    let admitted = cluster.run(STEP_MS) * STEP_MS / 1_000;
    cluster.set_loads([0; NODES]);
    admitted
}

#[test]
fn burst_moves_to_the_node_that_gets_the_pulses() {
    for strict in [true, false] {
        let mut cluster = idle(&format!("all = {{ rate = '120/m', burst = 30, strict = {strict} }}"));
        let admitted = [(); 8].map(|()| {
            cluster.run(12_000);
            pulse(&mut cluster, [0, 0, 0, 20, 0])
        });
        // A fifth of the burst at first, and then most of it.
        assert!(admitted[0] == 30 / 5 && admitted[7] > 30 / 2, "{admitted:?}");
    }
}

#[test]
fn single_request_does_not_empty_the_buckets_of_other_nodes() {
    let mut cluster = idle("all = { rate = '60/m', burst = 30, strict = true }");
    pulse(&mut cluster, [1, 0, 0, 0, 0]);
    cluster.run(3_000);
    assert!(pulse(&mut cluster, [10; NODES]) >= 25);
}

#[test]
fn pulses_beside_a_flood_do_not_add_to_a_budget_that_is_not_strict() {
    let mut cluster = idle("all = { rate = '10/s', burst = 60 }");
    let second = |number| {
        let others = if number % 6 == 0 { 40 } else { 0 };
        let pulsed = pulse(&mut cluster, [1, others, others, others, others]);
        cluster.nodes[0].load = 1;
        pulsed + cluster.run(1_000)
    };
    let admitted: u64 = (0..60).map(second).sum();
    assert!((550..=606 + 60).contains(&admitted), "{admitted} in 60.6 s");
}
