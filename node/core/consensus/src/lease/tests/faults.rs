//! Failures of leaders, voters and holders: the budget is never exceeded, and is used again afterwards.

use graticule_node_policy::document::testing::policy_with_budgets;

use super::cluster::{A, B, Cluster, DEEP, NODES, STEP_MS, STRICT};
use crate::raft::testing::Random;

/// Checks that the budget is used after the time of an election and a freeze, and was never exceeded.
fn assert_recovers(mut cluster: Cluster, case: &str) {
    cluster.run(9_000);
    let rate = cluster.run(2_000);
    assert!(rate >= 194, "{case}: {rate} of 200 requests per second");
    assert!(cluster.is_within_bound(), "{case}");
}

#[test]
fn node_that_is_elected_again_drops_the_answers_of_its_first_reign() {
    let mut cluster = Cluster::manual(policy_with_budgets(STRICT));
    cluster.exchange(&[A, A], 0);
    cluster.replace_leader();
    assert_eq!(cluster.answer(A, 0), None);
    let is_elected_again = (0..9).any(|_| {
        cluster.nodes.iter_mut().for_each(|node| node.is_cut_off = false);
        cluster.run(1_000);
        cluster.replace_leader() == 0
    });
    assert!(is_elected_again);
    cluster.exchange(&[B; 20], 0);
    assert_eq!(cluster.nodes[A].answers, []);
}

#[test]
fn voter_restarts_between_its_vote_and_the_reply() {
    let mut cluster = Cluster::automatic(STRICT);
    let term = cluster.nodes[0].replica.term();
    cluster.nodes[0].is_cut_off = true;
    cluster.until(|cluster| (cluster.nodes[2].replica.term() > term).then_some(()));
    cluster.nodes[2].is_cut_off = true;
    cluster.run(STEP_MS);
    assert_eq!(cluster.leader(), None, "the reply is lost");
    cluster.restart(2, true);
    assert_recovers(cluster, "");
}

#[test]
fn leader_restarts_five_times_within_its_freeze() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes[B].is_cut_off = true;
    for _ in 0..6 {
        let leader = cluster.until(Cluster::leader);
        cluster.run(500);
        cluster.restart(leader, true);
    }
    assert_recovers(cluster, "");
}

/// Clocks count suspended time, so a suspension is a long stall.
#[test]
fn leader_voter_or_holder_stalls_at_each_step_of_an_exchange() {
    for (node, stall_ms) in [0, 1, A].into_iter().flat_map(|node| [(node, 10_000), (node, 60_000)]) {
        for step in 0..25 {
            let mut cluster = Cluster::automatic(STRICT);
            cluster.run(step * STEP_MS);
            cluster.nodes[node].is_stalled = true;
            // Requests matter around the end of the stall, and take most of this test's time.
            cluster.set_loads([0; NODES]);
            cluster.run(stall_ms - 1_000);
            cluster.set_loads([4; NODES]);
            cluster.run(1_000);
            cluster.nodes[node].is_stalled = false;
            assert!(
                cluster.run(3_000) >= 180 && cluster.is_within_bound(),
                "node {node}, {stall_ms} ms, step {step}"
            );
        }
    }
}

#[test]
fn budget_is_used_at_round_trips_of_700_ms_also_after_the_loss_of_the_leader() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.latency_steps = 350 / STEP_MS - 1;
    cluster.run(10_000);
    assert!(cluster.run(20_000) >= 194);
    cluster.replace_leader();
    cluster.run(15_000);
    assert!(cluster.run(20_000) >= 194);
    assert!(cluster.is_within_bound());
}

#[test]
fn voters_go_from_one_to_five_and_back_to_three() {
    let mut cluster = Cluster::automatic(STRICT);
    let changes =
        [(2, false), (1, false), (1, true), (2, true), (A, true), (B, true), (1, false), (0, false)];
    for (node, is_voter) in changes {
        cluster.set_voter(node, is_voter);
        assert!(cluster.run(3_000) >= 194, "node {node}");
    }
    assert_recovers(cluster, "");
}

#[test]
fn voter_without_its_disk_does_not_replace_the_lost_majority() {
    let mut cluster = Cluster::automatic(STRICT);
    cluster.nodes[1].is_cut_off = true;
    cluster.restart(2, false);
    cluster.run(5_000);
    assert_eq!(cluster.run(10_000), 0);
    cluster.nodes[1].is_cut_off = false;
    assert_recovers(cluster, "the majority returns");
}

#[test]
fn random_faults_never_exceed_the_budget() {
    for seed in seeds() {
        let mut cluster = Cluster::automatic(STRICT);
        let mut random = Random(seed);
        cluster.random = Random(random.draw());
        cluster.disorder = random.below(150);
        for _ in 0..40 {
            inject(&mut cluster, &mut random);
            cluster.run((1 + random.below(200) as u64) * STEP_MS);
        }
        cluster
            .nodes
            .iter_mut()
            .for_each(|node| (node.is_cut_off, node.is_stalled, node.load) = (false, false, 4));
        cluster.disorder = 0;
        assert_recovers(cluster, &format!("seed {seed}"));
    }
}

#[test]
fn random_faults_never_let_a_token_be_spent_twice() {
    for seed in seeds() {
        let mut cluster = Cluster::idle(NODES, DEEP, 12_000);
        let mut random = Random(seed);
        cluster.random = Random(random.draw());
        cluster.disorder = random.below(50);
        for _ in 0..20 {
            inject(&mut cluster, &mut random);
            // Buckets fill during the pause. A short flood then moves tokens, and a longer one spends them all.
            cluster.set_loads([0; NODES]);
            cluster.run(random.below(800) as u64 * STEP_MS);
            cluster.nodes[random.below(NODES)].load = 1;
            cluster.run(random.below(20) as u64 * STEP_MS);
            if random.with(300) {
                cluster.set_loads([20; NODES]);
                cluster.run(1_000);
            }
        }
        assert!(cluster.is_within_bound(), "seed {seed}");
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("SEEDS").map_or(50, |seeds| seeds.parse().unwrap())
}

fn inject(cluster: &mut Cluster, random: &mut Random) {
    let at = cluster.leader().filter(|_| random.with(200)).unwrap_or_else(|| random.below(NODES));
    let node = &mut cluster.nodes[at];
    match random.below(8) {
        0 => node.is_cut_off = true,
        1 => node.is_stalled = true,
        2 => node.clock_speed = [0.999, 1.001][random.below(2)],
        // Two voters keep their disks, so that there is a majority in the end.
        3 => cluster.restart(at, at < 2 || random.with(500)),
        4 | 5 => node.load = [0, 1, 20][random.below(3)],
        _ => cluster.nodes.iter_mut().for_each(|node| (node.is_cut_off, node.is_stalled) = (false, false)),
    }
}
