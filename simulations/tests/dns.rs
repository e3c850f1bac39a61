//! Tests of the fleet's zone: certificates by DNS-01, and answers while nodes come and go.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fmt::Write;
use std::time::Duration;

use graticule_node_api::Domains;
use graticule_node_reader::source::Source;
use graticule_sim::Simulation;
use graticule_sim::fleet::{CaFault, ChallengeKind, DetourPlan, Fleet, Machine};
use graticule_sim::scenario::Scenario;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
const CHALLENGE: &str = "_acme-challenge.union.edge.example";

/// Runs a test in a fleet whose tenant `union` is received only in the EU, and has these further hosts.
fn with_hosts(hosts: &'static [&str], test: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    crate::logging::init();
    let source = Source::new("lost.toml", include_str!("../scenarios/edge-region-lost.toml"));
    let mut plan = Scenario::parse("lost", &source).0.unwrap().fleet;
    plan.acme = true;
    Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        // The CA asks a name server that may not order for the tenant.
        simulation.name("edge.example", &fleet.machine("us-east-1").unwrap().host().addresses()[..1]);
        let mut document = plan.tenant_document(plan.tenant("union").unwrap(), 2);
        for host in hosts {
            writeln!(document, "[[match]]\nhost = '{host}'").unwrap();
        }
        for machine in fleet.machines() {
            machine.host().disk().put("/etc/graticule/tenants/union.toml", document.clone());
        }
        test(&fleet).await;
    })
    .unwrap();
}

#[test]
fn wildcard_and_apex_get_certificates_before_they_resolve() {
    with_hosts(&["shop.example", "*.shop.example"], async |fleet| {
        let ca = fleet.acme().unwrap();
        let challenge_is_set = async || {
            let answer = fleet.admin("us-east-1", "/v1/domains?tenant=union&check=true").await.unwrap();
            let records = serde_json::from_str::<Domains>(&answer.text()).unwrap().zone.unwrap().records;
            records.iter().find(|record| record.name == "_acme-challenge.shop.example").unwrap().set
        };
        // The name of another tenant is no delegation to this one.
        fleet.simulation().alias("_acme-challenge.shop.example", "_acme-challenge.globe.edge.example");
        sleep(20 * SECOND).await;
        assert_eq!((ca.orders("*.shop.example"), challenge_is_set().await), (0, Some(false)));

        fleet.simulation().alias("_acme-challenge.shop.example", "hop.example");
        fleet.simulation().alias("hop.example", CHALLENGE);
        for host in ["www.shop.example", "shop.example"] {
            fleet.wait_for_certificate(host, 30 * SECOND).await.unwrap();
        }
        assert_eq!([ca.orders("*.shop.example"), ca.orders("shop.example")], [1, 1]);
        assert_eq!(challenge_is_set().await, Some(true));
        assert!(fleet.certificate("eu-west-1", "a.b.shop.example").await.is_err());
        sleep(2 * SECOND).await;
        let holders =
            fleet.machines().filter(|machine| machine.stored_keys().contains(&"*.shop.example".to_owned()));
        assert_eq!(
            holders.map(Machine::name).collect::<Vec<_>>(),
            ["eu-central-1", "eu-central-2", "eu-west-1"]
        );
    });
}

#[test]
fn host_that_leads_to_the_fleet_does_not_depend_on_its_challenge_name() {
    with_hosts(&["broken.example", "caught.example", "*.broken.example"], async |fleet| {
        let ca = fleet.acme().unwrap();
        ca.set_fault(Some(CaFault::Blocked(ChallengeKind::Dns)));
        fleet.simulation().alias("_acme-challenge.broken.example", CHALLENGE);
        // This is what a customer's wildcard CNAME does to the challenge names below it.
        fleet.simulation().alias("_acme-challenge.caught.example", "union.edge.example");
        for (host, orders) in [("broken.example", 2), ("caught.example", 1)] {
            fleet.point_at_nodes(host);
            fleet.wait_for_certificate(host, 40 * SECOND).await.unwrap();
            assert_eq!(ca.orders(host), orders, "{host}");
        }
        let answer = fleet.admin("eu-west-1", "/v1/domains").await.unwrap();
        assert!(answer.text().contains("port 53"), "the wildcard has no other way: {}", answer.text());
    });
}

#[test]
fn crashed_node_leaves_the_answers_within_five_seconds_and_returns() {
    with_hosts(&[], async |fleet| {
        let chosen = async || {
            let nodes = fleet.why("us-east-1", "union").await.unwrap().dns.unwrap().nodes;
            nodes
                .into_iter()
                .filter(|node| node.verdict == "chosen")
                .map(|node| node.node)
                .collect::<Vec<_>>()
        };
        sleep(10 * SECOND).await;
        let dublin = fleet.machine("eu-west-1").unwrap();
        dublin.crash();
        sleep(2 * SECOND).await;
        assert_eq!(chosen().await, ["eu-west-1"]);
        sleep(2 * SECOND).await;
        assert_eq!(chosen().await, ["eu-central-1", "eu-central-2"]);
        let answer = fleet.admin("us-east-1", "/v1/domains?check=true").await.unwrap();
        let mut problems = serde_json::from_str::<Domains>(&answer.text()).unwrap().zone.unwrap().problems;
        problems.retain(|problem| problem.contains(".nodes.example"));
        assert!(problems.len() == 1 && problems[0].starts_with("eu-west-1"), "{problems:?}");
        dublin.start().await.unwrap();
        sleep(10 * SECOND).await;
        assert_eq!(chosen().await, ["eu-west-1"]);
    });
}

#[test]
fn name_servers_hear_from_a_node_that_it_reaches_no_region_of_a_tenant() {
    crate::logging::init();
    let source = Source::new("cut.toml", include_str!("../scenarios/link-cut.toml"));
    let mut plan = Scenario::parse("cut", &source).0.unwrap().fleet;
    plan.dns = true;
    plan.detours = Some(DetourPlan { enabled: false, ..DetourPlan::default() });
    Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        let [eu, us] = ["eu-central-1", "us-east-1"].map(|node| fleet.machine(node).unwrap().host());
        // Singapore reaches both, and can know of the cut only from them.
        let cut_off = async |server, tenant| {
            let nodes = fleet.why(server, tenant).await.unwrap().dns.unwrap().nodes;
            nodes
                .into_iter()
                .filter(|node| node.verdict == "cut-off")
                .map(|node| node.node)
                .collect::<Vec<_>>()
                .concat()
        };
        sleep(5 * SECOND).await;
        simulation.change_links(eu, us, |link| link.cut = true);
        sleep(2 * SECOND).await;
        assert_eq!(cut_off("ap-southeast-1", "berlin").await, "");
        sleep(3 * SECOND).await;
        for (tenant, node) in [("berlin", "us-east-1"), ("boston", "eu-central-1"), ("changi", "")] {
            assert_eq!(cut_off("ap-southeast-1", tenant).await, node, "{tenant}");
        }
        assert_eq!(cut_off("us-east-1", "berlin").await, "us-east-1");
        simulation.change_links(eu, us, |link| link.cut = false);
        sleep(15 * SECOND).await;
        assert_eq!(cut_off("ap-southeast-1", "berlin").await, "");
    })
    .unwrap();
}
