//! Partitions that outlast the memory of gossip, and what nodes order and report while links are cut, in virtual time.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_api::{DrainQuery, ForgetQuery, client};
use graticule_node_runtime::world::Disk;
use graticule_sim::Simulation;
use graticule_sim::fleet::{DetourPlan, Fleet, FleetPlan, RegionPlan, TenantPlan};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
/// Gossip drops a dead node after 15 minutes.
const LONG: Duration = Duration::from_mins(16);

#[test]
fn long_partition_heals_without_seeds_and_is_critical_until_then() {
    story([2, 1, 0], 0, async |fleet| {
        remove_seeds(fleet).await;
        cut(fleet, "eu", "us", true);
        sleep(LONG).await;
        assert_eq!(region_problem(fleet, "us-1").await, "critical");
        restart(fleet, "us-1").await;
        sleep(15 * SECOND).await;
        assert_eq!(region_problem(fleet, "us-1").await, "critical");
        cut(fleet, "eu", "us", false);
        expect_healed(fleet).await;
    });
}

#[test]
fn nodes_that_are_gone_for_good_do_not_hide_the_one_that_is_left() {
    // A node keeps tunnels to four dead nodes of a region, which need not include the survivor.
    for survivor in ["eu-1", "eu-4", "eu-7"] {
        story([7, 1, 0], 0, async move |fleet| {
            remove_seeds(fleet).await;
            for machine in fleet.machines() {
                machine.crash();
            }
            let survivor = fleet.machine(survivor).unwrap();
            survivor.host().disk().remove("/var/lib/graticule/members");
            survivor.start().await.unwrap();
            restart(fleet, "us-1").await;
            expect_healed(fleet).await;
            sleep(5 * SECOND).await;
            assert_eq!(fleet.view(survivor.name()).await.unwrap().len(), 8, "it learns of the lost nodes");
        });
    }
}

#[test]
fn node_that_was_forgotten_behind_a_partition_is_remembered_again() {
    story([1, 1, 0], 0, async |fleet| {
        cut(fleet, "eu", "us", true);
        sleep(10 * SECOND).await;
        let query = ForgetQuery { node: Some("eu-1".parse().unwrap()), region: None };
        assert!(fleet.call("us-1", &client::forget(&query)).await.unwrap().is_complete());
        assert_eq!(region_problem(fleet, "us-1").await, "notice");
        cut(fleet, "eu", "us", false);
        expect_healed(fleet).await;
        sleep(10 * SECOND).await;
        fleet.machine("eu-1").unwrap().crash();
        sleep(10 * SECOND).await;
        assert_eq!(region_problem(fleet, "us-1").await, "critical");
    });
}

#[test]
fn cordons_of_two_sides_leave_one_region_in_service() {
    for (nodes, crashed, expected) in
        [([1, 1, 0], None, "us-1"), ([1, 1, 1], Some("sg-1"), "eu-1"), ([1, 1, 1], None, "sg-1")]
    {
        story(nodes, 0, async move |fleet| {
            if let Some(node) = crashed {
                fleet.machine(node).unwrap().crash();
            }
            for other in ["eu", "sg"] {
                cut(fleet, "us", other, true);
            }
            for (node, region) in [("eu-1", "us"), ("us-1", "eu")] {
                sleep(10 * SECOND).await;
                let query = DrainQuery { node: None, region: Some(region.parse().unwrap()) };
                fleet.call(node, &client::cordon(&query)).await.unwrap();
            }
            for other in ["eu", "sg"] {
                cut(fleet, "us", other, false);
            }
            sleep(30 * SECOND).await;
            let ready =
                fleet.machines().filter(|machine| machine.shared().is_ok_and(|shared| shared.is_ready()));
            assert_eq!(ready.map(graticule_sim::fleet::Machine::name).collect::<Vec<_>>(), [expected]);
        });
    }
}

#[test]
fn voter_that_is_cut_off_from_the_leader_knows_that_there_is_one() {
    story([1, 1, 1], 3, async |fleet| {
        cut(fleet, "eu", "us", true);
        sleep(15 * SECOND).await;
        let history = fleet.call("us-1", &client::history()).await.unwrap();
        assert_eq!(history.leader.or(history.unreachable_leader).as_deref(), Some("eu-1"));
        let problems = fleet.call("us-1", &client::problems()).await.unwrap();
        assert!(problems.iter().all(|problem| !problem.cause.contains("no leader")), "{problems:?}");
        assert!(fleet.recover("us-1").await.unwrap_err().to_string().contains("has a leader"));

        cut(fleet, "sg", "us", true);
        sleep(15 * SECOND).await;
        let history = fleet.call("us-1", &client::history()).await.unwrap();
        assert_eq!((history.leader, history.unreachable_leader), (None, None));
    });
}

/// Runs a story in a fleet with so many nodes in the regions eu, us and sg. Only eu may serve the tenant berlin.
fn story(nodes: [u8; 3], voters: u8, tell: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    let places = [("eu", "DE", 50.1, 8.7), ("us", "US", 39.0, -77.5), ("sg", "SG", 1.3, 103.8)];
    let regions = places.into_iter().zip(nodes).filter(|(_, nodes)| *nodes > 0);
    let regions = regions.map(|((name, country, latitude, longitude), nodes)| RegionPlan {
        nodes,
        ..RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    });
    let berlin = TenantPlan {
        id: "berlin".to_owned(),
        residency: "allow = [\"country:DE\"]".to_owned(),
        pools: vec!["eu".to_owned()],
        gate: String::new(),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    };
    let plan = FleetPlan {
        regions: regions.collect(),
        tenants: vec![berlin],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        dns: false,
        collector: None,
        detours: Some(DetourPlan { enabled: false, ..DetourPlan::default() }),
        history_voters: voters,
        acme: false,
        stand_ins: None,
        issuers: Vec::new(),
    };
    crate::logging::init();
    let running = Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        fleet.wait_until_agreed(10 * SECOND).await.unwrap();
        if voters > 0 {
            fleet.wait_until_connected(10 * SECOND).await.unwrap();
            fleet.add_voters().await.unwrap();
        }
        sleep(3 * SECOND).await;
        tell(&fleet).await;
    });
    running.unwrap();
}

/// Restarts all nodes at once, without seeds.
async fn remove_seeds(fleet: &Fleet) {
    for machine in fleet.machines() {
        machine.crash();
        let path = Path::new("/etc/graticule/node.toml");
        let text = String::from_utf8(machine.host().disk().read(path, usize::MAX).unwrap()).unwrap();
        let seeds = text.lines().find(|line| line.starts_with("seeds = ")).unwrap();
        machine.host().disk().put(path, text.replace(seeds, ""));
    }
    for machine in fleet.machines() {
        machine.start().await.unwrap();
    }
    expect_healed(fleet).await;
}

async fn restart(fleet: &Fleet, node: &str) {
    let machine = fleet.machine(node).unwrap();
    machine.crash();
    machine.start().await.unwrap();
}

/// Cuts or mends the links between two regions.
fn cut(fleet: &Fleet, one: &str, other: &str, is_cut: bool) {
    for from in fleet.machines().filter(|machine| machine.region() == one) {
        for to in fleet.machines().filter(|machine| machine.region() == other) {
            fleet.simulation().change_links(from.host(), to.host(), |link| link.cut = is_cut);
        }
    }
}

async fn expect_healed(fleet: &Fleet) {
    fleet.wait_until_agreed(15 * SECOND).await.unwrap();
    sleep(5 * SECOND).await;
    assert_eq!(fleet.get("us-1", "berlin.example", "/").await.unwrap().status, 200);
}

/// Returns the severity of the problem `region-down`.
async fn region_problem(fleet: &Fleet, node: &str) -> String {
    let problems = fleet.call(node, &client::problems()).await.unwrap();
    problems.into_iter().find(|problem| problem.kind == "region-down").unwrap().severity
}
