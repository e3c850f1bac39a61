//! Clients that send their requests at once and then pause.

use super::cluster::{Cluster, NODES, STEP_MS};

/// Returns how many of these simultaneous requests are admitted.
fn pulse(cluster: &mut Cluster, requests: [u32; NODES]) -> u64 {
    cluster.set_loads(requests);
    let admitted = cluster.run(STEP_MS) * STEP_MS / 1_000;
    cluster.set_loads([0; NODES]);
    admitted
}

#[test]
fn burst_moves_to_the_node_that_gets_the_pulses() {
    let mut cluster = Cluster::idle(NODES, "all = { rate = '120/m', burst = 30, strict = true }", 40_000);
    let admitted = [(); 8].map(|()| {
        cluster.run(12_000);
        pulse(&mut cluster, [0, 0, 0, 20, 0])
    });
    // A fifth of the burst at first, and then most of it.
    assert!(admitted[0] == 30 / 5 && admitted[7] > 30 / 2, "{admitted:?}");
}

#[test]
fn single_request_does_not_empty_the_buckets_of_other_nodes() {
    let mut cluster = Cluster::idle(NODES, "all = { rate = '60/m', burst = 30, strict = true }", 40_000);
    pulse(&mut cluster, [1, 0, 0, 0, 0]);
    cluster.run(3_000);
    assert!(pulse(&mut cluster, [10; NODES]) >= 25);
}
