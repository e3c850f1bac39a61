//! Tests that in a large fleet, where nodes lack tunnels to some others, admin API requests still reach
//! every node.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, RegionPlan, TenantPlan};
use serde_json::Value;

/// A node that is not a seed, because all nodes dial the seeds.
const REQUESTED: &str = "eu-central-9";

fn plan() -> FleetPlan {
    let region = |name: &str, country: &str, latitude, longitude| {
        let coordinates = Coordinates::new(latitude, longitude).unwrap();
        RegionPlan { nodes: 16, ..RegionPlan::new(name, country.parse().unwrap(), coordinates) }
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
        tenants: vec![TenantPlan {
            id: "globe".to_owned(),
            residency: "allow = [\"any\"]".to_owned(),
            pools: vec!["eu-central".to_owned()],
            gate: String::new(),
            response_timeout: None,
            budget: None,
            shared_weight: None,
        }],
    }
}

#[test]
fn admin_requests_reach_nodes_without_a_tunnel() {
    crate::logging::init();
    Simulation::run(1, async |simulation| {
        let fleet = Fleet::start(&simulation, &plan()).await.unwrap();
        fleet.wait_until_agreed(Duration::from_mins(1)).await.unwrap();
        let tunnels: Value =
            serde_json::from_slice(&fleet.admin(REQUESTED, "/v1/tunnels").await.unwrap().body).unwrap();
        assert!(tunnels.as_array().unwrap().len() < 31, "there is a tunnel to every node");
        for edge in fleet.plan().node_names() {
            let path = format!("/v1/why?tenant=globe&edge={edge}");
            let answer = fleet.admin(REQUESTED, &path).await.unwrap();
            assert_eq!(answer.status, 200, "{edge}: {}", answer.text());
            assert!(answer.text().contains(&format!("\"edge\":\"{edge}\"")), "{}", answer.text());
        }
    })
    .unwrap();
}
