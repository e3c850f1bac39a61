//! Rate limits that are not strict, and limits of concurrency, in fleets of production nodes without a history.
//! The scenarios in `simulations/budgets` have the floods.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::SocketAddr;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_api::Why;
use graticule_node_runtime::world::Stream;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, RegionPlan, TenantPlan};
use graticule_sim::scenario::{BackendFault, Checks};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

#[test]
fn client_at_one_of_four_nodes_gets_the_whole_limit() {
    let budgets = "budgets.fast = { path_prefix = '/fast', rate = '10/s' }
        budgets.slow = { path_prefix = '/slow', rate = '100/d' }";
    simulate([2, 2, 0], budgets, async |fleet| {
        assert_eq!(admitted(fleet, &["eu-1"], "/fast", 10, Duration::ZERO).await, 10);
        assert_eq!(admitted(fleet, &["eu-1"], "/fast", 100, SECOND / 9).await, 100);
        assert_eq!(admitted(fleet, &["eu-1"], "/slow", 110, Duration::ZERO).await, 100);
        assert_eq!(admitted(fleet, &["eu-2", "us-1", "us-2"], "/slow", 3, SECOND).await, 0);
    });
}

#[test]
fn address_at_six_nodes_gets_its_limit_once_unless_that_is_local() {
    let budgets = "budgets.shared = { path_prefix = '/shared', rate = '7/d', per = 'address' }
        budgets.local = { path_prefix = '/local', rate = '7/d', per = 'address', local = true }";
    simulate([2, 2, 2], budgets, async |fleet| {
        assert_eq!(admitted(fleet, &SIX_NODES, "/shared", 60, SECOND).await, 7);
        assert_eq!(admitted(fleet, &SIX_NODES, "/local", 60, Duration::ZERO).await, 42);
        let of_another_address = fleet.get("us-1", HOST, "/shared").await.unwrap();
        assert_eq!(of_another_address.status, 200);
    });
}

#[test]
fn each_side_of_a_partition_gets_the_whole_limit_and_the_emptier_level_holds_afterwards() {
    assert_partition_heals(&["us-1", "us-2"], Duration::from_mins(1));
}

#[test]
fn level_of_a_node_that_was_alone_holds_afterwards() {
    assert_partition_heals(&["us-1"], Duration::from_mins(1));
}

/// Gossip drops a dead node after 15 minutes.
#[test]
fn level_holds_after_a_partition_that_outlasts_the_memory_of_gossip() {
    assert_partition_heals(&["us-1", "us-2"], Duration::from_mins(16));
}

/// Cuts the nodes of `us` off from two others. The requests begin after `before_requests`.
fn assert_partition_heals(us: &'static [&'static str], before_requests: Duration) {
    let budgets = "budgets.whole = { path_prefix = '/whole', rate = '20/w' }
        budgets.part = { path_prefix = '/part', rate = '20/w' }
        budgets.part-of-each = { path_prefix = '/part', rate = '18/w', per = 'address' }";
    simulate([2, us.len() as u8, 0], budgets, async move |fleet| {
        cut_off(fleet, "us", true);
        sleep(before_requests).await;
        for (side, part) in [(&["eu-1", "eu-2"][..], 4), (us, 15)] {
            assert_eq!(admitted(fleet, side, "/whole", 30, SECOND).await, 20, "{side:?}");
            assert_eq!(admitted(fleet, side, "/part", part, SECOND).await, part, "{side:?}");
        }
        cut_off(fleet, "us", false);
        fleet.wait_until_agreed(60 * SECOND).await.unwrap();
        sleep(10 * SECOND).await;
        assert_left_at_all_nodes(fleet, "/part", &[3, 5]).await;
        assert_eq!(admitted(fleet, &["eu-1", "us-1"], "/part", 10, SECOND).await, 3);
    });
}

#[test]
fn replacement_of_all_nodes_in_turn_keeps_the_level_of_a_slow_limit() {
    let budgets = "budgets = { all = { rate = '20/d' }, each = { rate = '7/d', per = 'address' } }";
    simulate([1, 1, 1], budgets, async |fleet| {
        assert_eq!(admitted(fleet, &["eu-1"], "/", 5, SECOND).await, 5);
        for machine in fleet.machines() {
            machine.drain().unwrap();
            machine.left().await;
            machine.lose_disk();
            machine.start().await.unwrap();
            while !machine.is_ready() {
                sleep(SECOND / 10).await;
            }
        }
        sleep(5 * SECOND).await;
        assert_left_at_all_nodes(fleet, "/", &[2, 15]).await;
        assert_eq!(admitted(fleet, &["ap-1", "eu-1", "us-1"], "/", 6, SECOND).await, 2);
    });
}

#[test]
fn nodes_without_tunnels_to_each_other_count_together() {
    simulate([24, 1, 0], "budgets.each = { rate = '7/d', per = 'address' }", async |fleet| {
        // None of these is a seed, to which all nodes have tunnels.
        let edges = ["eu-17", "eu-18", "eu-19", "eu-20", "eu-21", "eu-22", "eu-23", "eu-24"];
        assert!(edges[1..].iter().any(|peer| fleet.condition(edges[0], peer).unwrap().is_none()));
        assert_eq!(admitted(fleet, &edges, "/", 24, SECOND).await, 7);
        assert_left_at_all_nodes(fleet, "/", &[0]).await;
    });
}

#[test]
fn requests_in_flight_count_at_all_nodes_until_they_end_or_their_node_crashes() {
    simulate([2, 2, 2], "budgets.exports.in_flight_max = 2", async |fleet| {
        let slow = BackendFault {
            path_prefix: Some("/long".to_owned()),
            latency: 50 * SECOND,
            errors: 0.0,
            status: None,
            down: false,
            spared: None,
            checks: Checks::Healthy,
        };
        fleet.start_backend_fault(1, &["eu", "us", "ap"].map(str::to_owned), None, slow);
        let first = send(fleet, "eu-1", "/long").await;
        let _second = send(fleet, "us-1", "/long").await;
        // This takes longer than a silent node's requests count.
        assert_eq!(admitted(fleet, &SIX_NODES, "/", 12, SECOND).await, 0);

        fleet.machine("us-1").unwrap().crash();
        sleep(5 * SECOND).await;
        let survivors = ["eu-1", "eu-2", "us-2", "ap-1", "ap-2"];
        assert_eq!(admitted(fleet, &survivors, "/", 5, SECOND).await, 5);
        let _third = send(fleet, "ap-1", "/long").await;
        assert_eq!(admitted(fleet, &survivors, "/", 5, SECOND).await, 0);

        assert!(is_admitted(first).await);
        assert_eq!(admitted(fleet, &survivors, "/", 5, SECOND).await, 5);
    });
}

#[test]
fn requests_far_below_their_limits_cause_no_reports() {
    const REQUESTS: u64 = 500;
    let budgets = "budgets.all = { path_prefix = '/quiet', rate = '1000/s' }
        budgets.each = { path_prefix = '/quiet', rate = '1000/s', per = 'address' }
        budgets.slow = { path_prefix = '/reported', rate = '1000/d' }";
    simulate([2, 2, 2], budgets, async |fleet| {
        let datagrams_for = async |path: &str| {
            let before = fleet.simulation().departed(MESH_PORT).datagrams;
            for (_, edge) in (0..REQUESTS).zip(SIX_NODES.into_iter().cycle()) {
                assert_eq!(fleet.get(edge, HOST, path).await.unwrap().status, 200);
                sleep(SECOND / 50).await;
            }
            fleet.simulation().departed(MESH_PORT).datagrams - before
        };
        let unlimited = datagrams_for("/").await;
        let quiet = datagrams_for("/quiet").await;
        let reported = datagrams_for("/reported").await;
        // Probes and gossip vary a little.
        assert!(
            reported > unlimited + REQUESTS && quiet < unlimited + (reported - unlimited) / 10,
            "{unlimited} datagrams without limits, {quiet} with quiet ones, {reported} with reports"
        );
    });
}

/// Sends requests from one address to the `edges` in turn, each after a `pause`. Returns how many were admitted.
async fn admitted(fleet: &Fleet, edges: &[&str], path: &str, requests: usize, pause: Duration) -> usize {
    let mut count = 0;
    for edge in edges.iter().cycle().take(requests) {
        sleep(pause).await;
        count += usize::from(is_admitted(send(fleet, edge, path).await).await);
    }
    count
}

/// Sends a request from the client in `eu`, wherever the edge is.
async fn send(fleet: &Fleet, edge: &str, path: &str) -> Stream {
    let world = fleet.client("eu").unwrap().world();
    let address = SocketAddr::new(fleet.machine(edge).unwrap().host().addresses()[0], 80);
    let mut stream = world.net.connect(address).await.unwrap();
    let head = format!("GET {path} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

/// Reads the response, which must be the backend's or the refusal of a limit.
async fn is_admitted(mut stream: Stream) -> bool {
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let is_served = response.starts_with("HTTP/1.1 200");
    assert!(is_served || response.contains("budget-exceeded"), "{response}");
    is_served
}

/// Checks what is left of the limits for a path. Those per client come first.
async fn assert_left_at_all_nodes(fleet: &Fleet, path: &str, expected: &[u64]) {
    for machine in fleet.machines() {
        let answer = fleet.admin(machine.name(), &format!("/v1/why?tenant=shop&path={path}")).await.unwrap();
        let why: Why = serde_json::from_slice(&answer.body).unwrap();
        let left: Vec<_> = why.budgets.iter().filter_map(|budget| budget.remaining).collect();
        assert_eq!(left, expected, "at {}", machine.name());
    }
}

/// Cuts or mends the links between the nodes of a region and all others.
fn cut_off(fleet: &Fleet, region: &str, is_cut: bool) {
    for inside in fleet.machines().filter(|machine| machine.region() == region) {
        for outside in fleet.machines().filter(|machine| machine.region() != region) {
            fleet.simulation().change_links(inside.host(), outside.host(), |link| link.cut = is_cut);
        }
    }
}

/// Runs a test once the nodes know each other. `nodes` has their numbers in `eu`, `us` and `ap`.
fn simulate(nodes: [u8; 3], budgets: &str, test: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    let places = [("eu", "DE", 50.11, 8.68), ("us", "US", 39.04, -77.49), ("ap", "SG", 1.35, 103.82)];
    let regions = places.into_iter().zip(nodes).map(|((name, country, latitude, longitude), nodes)| {
        let coordinates = Coordinates::new(latitude, longitude).unwrap();
        RegionPlan { nodes, ..RegionPlan::new(name, country.parse().unwrap(), coordinates) }
    });
    let regions: Vec<_> = regions.filter(|region| region.nodes > 0).collect();
    let tenant = TenantPlan {
        id: "shop".to_owned(),
        residency: "allow = ['any']".to_owned(),
        pools: regions.iter().map(|region| region.name.clone()).collect(),
        gate: budgets.to_owned(),
        response_timeout: Some(Duration::from_mins(2)),
        budget: None,
        shared_weight: None,
    };
    let plan = FleetPlan {
        regions,
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        history_voters: 0,
        acme: false,
        dns: false,
        collector: None,
        detours: None,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![tenant],
    };
    crate::logging::init();
    let run = Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        fleet.wait_until_agreed(60 * SECOND).await.unwrap();
        sleep(5 * SECOND).await;
        test(&fleet).await;
    });
    run.unwrap();
}

const HOST: &str = "shop.example";
const SIX_NODES: [&str; 6] = ["eu-1", "us-1", "ap-1", "eu-2", "us-2", "ap-2"];
const MESH_PORT: u16 = 7_400;
const SECOND: Duration = Duration::from_secs(1);
