//! A fleet with one node in each of three regions, whose tenant a test gives models.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use graticule_geo::Coordinates;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, RegionPlan, TenantPlan};
use http::Request;
use http_body_util::Full;
use serde_json::Value;

/// Runs a test once the nodes know each other.
pub(super) fn simulate<T: Send + 'static>(
    seed: u64,
    history_voters: u8,
    test: impl AsyncFnOnce(Rc<Fleet>) -> T + Send + 'static,
) -> T {
    let region = |name, country: &str, latitude, longitude| {
        RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    let plan = FleetPlan {
        regions: vec![
            region("ap", "SG", 1.35, 103.82),
            region("eu", "DE", 50.11, 8.68),
            region("us", "US", 39.04, -77.49),
        ],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        history_voters,
        acme: false,
        dns: false,
        collector: None,
        detours: None,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![TenantPlan { pools: vec!["eu".to_owned()], ..tenant("allow = ['any']", "") }],
    };
    crate::logging::init();
    let run = Simulation::run(seed, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        fleet.wait_until_connected(30 * SECOND).await.unwrap();
        tokio::time::sleep(5 * SECOND).await;
        test(Rc::new(fleet)).await
    });
    run.unwrap()
}

/// Returns a tenant without pools.
pub(super) fn tenant(residency: &str, keys: &str) -> TenantPlan {
    TenantPlan {
        id: "shop".to_owned(),
        residency: residency.to_owned(),
        pools: Vec::new(),
        gate: keys.to_owned(),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    }
}

pub(super) fn chat(prefix: &str, body: &Value) -> Request<Full<Bytes>> {
    let head = Request::post(format!("{prefix}/chat/completions")).header("host", "shop.example");
    head.body(body.to_string().into()).unwrap()
}

pub(super) fn seeds(default: u64) -> RangeInclusive<u64> {
    1..=std::env::var("MODEL_SEEDS").map_or(default, |count| count.parse().unwrap())
}

pub(super) const NODES: [&str; 3] = ["ap-1", "eu-1", "us-1"];
pub(super) const SECOND: Duration = Duration::from_secs(1);
