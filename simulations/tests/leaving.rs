//! Tests of nodes that drain, restart or crash, in virtual time: peers reconnect before the idle
//! timeout, and no request is lost.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_mesh::mesh::Condition;
use graticule_node_runtime::task;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, Machine, RegionPlan, TenantPlan};
use tokio::time::{Instant, sleep, timeout};

use crate::three_nodes::join_all;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Returns a plan with two regions, each with a tenant that only it may serve.
fn plan(nodes_per_region: u8) -> FleetPlan {
    let region = |name: &str, country: &str, latitude, longitude| RegionPlan {
        nodes: nodes_per_region,
        ..RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    let tenant = |id: &str, country: &str, region: &str| TenantPlan {
        id: id.to_owned(),
        residency: format!("allow = [\"country:{country}\"]"),
        pools: vec![region.to_owned()],
        gate: String::new(),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    };
    FleetPlan {
        regions: vec![region("eu-central", "DE", 50.11, 8.68), region("us-east", "US", 39.04, -77.49)],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        dns: false,
        collector: None,
        detours: None,
        history_voters: 0,
        acme: false,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![tenant("berlin", "DE", "eu-central"), tenant("boston", "US", "us-east")],
    }
}

fn story<T: Send + 'static>(
    seed: u64,
    nodes_per_region: u8,
    tell: impl AsyncFnOnce(Simulation, Rc<Fleet>) -> T + Send + 'static,
) -> T {
    crate::logging::init();
    Simulation::run(seed, move |simulation| async move {
        let fleet = Rc::new(Fleet::start(&simulation, &plan(nodes_per_region)).await.unwrap());
        fleet.wait_until_connected(10 * SECOND).await.unwrap();
        tell(simulation, fleet).await
    })
    .unwrap()
}

/// Waits until `holds` returns true, and returns how long that took.
async fn until(what: &str, limit: Duration, holds: impl Fn() -> bool) -> Duration {
    let began = Instant::now();
    let waiting = async {
        while !holds() {
            sleep(MS).await;
        }
    };
    assert!(timeout(limit, waiting).await.is_ok(), "not within {limit:?}: {what}");
    began.elapsed()
}

#[test]
fn peers_reconnect_to_a_restarted_node_before_the_idle_timeout() {
    for seed in 1..4 {
        let (back, served) = story(seed, 1, async |_, fleet| {
            // Longer than the shortest pause before a connection attempt.
            sleep(15 * SECOND).await;
            let node = fleet.machine("eu-central-1").unwrap();
            node.crash();
            node.start().await.unwrap();
            let began = Instant::now();
            let usable = || fleet.condition("us-east-1", "eu-central-1").unwrap() == Some(Condition::Usable);
            until("its peer has detected the crash", SECOND, || !usable()).await;
            until("its peer is connected again", 4 * SECOND, usable).await;
            let back = began.elapsed();
            loop {
                let answer = fleet.get("us-east-1", "berlin.example", "/").await.unwrap();
                if answer.status == 200 {
                    return (back, began.elapsed());
                }
            }
        });
        assert!(back < 800 * MS, "connected after {back:?}");
        assert!(served < 1_500 * MS, "a worker's tunnel after {served:?}");
    }
}

/// Sends requests continuously, in turn to all ready nodes of a region. Counts successes and records
/// failures.
async fn request_for_ever(
    fleet: Rc<Fleet>,
    region: &'static str,
    tenant: &'static str,
    counts: Rc<RequestCounts>,
) {
    for at in 0..usize::MAX {
        let ready: Vec<_> = fleet
            .machines()
            .filter(|machine| machine.region() == region && machine.is_ready())
            .map(|machine| machine.name().to_owned())
            .collect();
        let edge = &ready[at % ready.len()];
        match fleet.get(edge, &format!("{tenant}.example"), "/").await {
            Ok(answer) if answer.status == 200 => counts.served.set(counts.served.get() + 1),
            other => counts.failed.borrow_mut().push(format!("{edge}: {other:?}")),
        }
        sleep(7 * MS).await;
    }
}

#[derive(Default)]
struct RequestCounts {
    served: Cell<usize>,
    failed: RefCell<Vec<String>>,
}

#[test]
fn nodes_are_upgraded_in_turn_without_failing_requests() {
    let (served, failed) = story(7, 2, async |_, fleet| {
        let all_ready = || fleet.machines().all(Machine::is_ready);
        until("all are ready", 3 * SECOND, all_ready).await;
        let counts = Rc::new(RequestCounts::default());
        let clients = ["eu-central", "us-east"].into_iter().flat_map(|region| {
            ["berlin", "boston"].map(|tenant| {
                task::spawn("client", request_for_ever(Rc::clone(&fleet), region, tenant, Rc::clone(&counts)))
            })
        });
        let clients: Vec<_> = clients.collect();
        for machine in fleet.machines() {
            let began = Instant::now();
            machine.upgrade().await.unwrap();
            assert!((5 * SECOND..7 * SECOND).contains(&began.elapsed()), "{:?}", began.elapsed());
            until("it is ready again", 3 * SECOND, || machine.is_ready()).await;
            fleet.wait_until_connected(2 * SECOND).await.unwrap();
        }
        drop(clients);
        (counts.served.get(), counts.failed.take())
    });
    assert!(failed.is_empty(), "{} of {served}: {failed:#?}", failed.len());
    assert!(served > 1_000, "too little load: {served}");
}

#[test]
fn a_draining_node_is_known_to_drain_and_never_suspected() {
    story(11, 1, async |_, fleet| {
        let node = fleet.machine("eu-central-1").unwrap();
        node.drain().unwrap();
        let seen = || fleet.condition("us-east-1", "eu-central-1").unwrap();
        let delay =
            until("the peer knows about the drain", SECOND, || seen() == Some(Condition::Draining)).await;
        assert!(delay < 300 * MS, "known after {delay:?}");
        node.undrain().unwrap();
        until("the peer knows that the drain is cancelled", SECOND, || seen() == Some(Condition::Usable))
            .await;
        node.drain().unwrap();
        until("the peer knows about the second drain", SECOND, || seen() == Some(Condition::Draining)).await;
        let leaving = async {
            node.left().await;
            assert!(!node.is_running() && !node.host().is_up());
        };
        let watching = async {
            while seen() == Some(Condition::Draining) {
                sleep(MS).await;
            }
            assert_eq!(seen(), Some(Condition::Unreachable), "it never becomes suspect");
        };
        tokio::join!(leaving, watching);
        assert!(node.undrain().is_err());
    });
}

#[test]
fn read_returns_to_a_late_node_when_its_alternative_has_failed() {
    story(3, 2, async |_, fleet| {
        until("all are ready", 3 * SECOND, || fleet.machines().all(Machine::is_ready)).await;
        let [late, lost] = ["eu-central-1", "eu-central-2"].map(|node| fleet.machine(node).unwrap());
        late.stall(true);
        let reads = join_all((0..8).map(|_| fleet.get("us-east-1", "berlin.example", "/")));
        let faults = async {
            // The reads that leave the late node find the other one usable.
            sleep(200 * MS).await;
            lost.crash();
            sleep(SECOND).await;
            late.stall(false);
        };
        let (answers, ()) = tokio::join!(reads, faults);
        let statuses: Vec<_> = answers.into_iter().map(|answer| answer.unwrap().status.as_u16()).collect();
        assert_eq!(statuses, [200; 8]);
    });
}
