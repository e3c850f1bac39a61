//! Unspent tokens move to the node that has the requests, and are spent only once.

use super::cluster::{A, Cluster, DEEP, NODES, STEP_MS};

#[test]
fn client_of_one_node_spends_what_six_nodes_have_saved_in_an_hour() {
    let mut cluster = Cluster::idle(6, "all = { rate = '1000/h', burst = 1000, strict = true }", 3_600_000);
    // Three requests in every ten steps are 30 a second.
    let step = |number: u32| {
        cluster.nodes[A].load = u32::from(number % 10 % 3 == 1);
        cluster.run(STEP_MS) * STEP_MS / 1_000
    };
    let admitted: u64 = (0..2_000).map(step).sum();
    assert_eq!(admitted, 600);
    assert!(cluster.is_within_bound());
}

#[test]
fn burst_is_admitted_once_although_a_flood_visits_every_node() {
    let mut cluster = Cluster::idle(NODES, DEEP, 12_000);
    for node in (0..NODES).cycle().take(100) {
        cluster.set_loads([0; NODES]);
        cluster.nodes[node].load = 20;
        cluster.run(1_000);
        assert!(cluster.nodes[node].readings()[0].share > Some(0.5));
    }
    assert!(cluster.is_within_bound());
}
