//! Runs the scenarios in simulations/sharing, in which tenants flood a shared pool.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::Path;

use graticule_node_reader::source::Source;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

fn text(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("sharing/{name}.toml"))).unwrap()
}

fn outcome(name: &str, text: String) -> Outcome {
    let (scenario, found) = Scenario::parse(name, &Source::new(format!("{name}.toml"), text));
    let scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
    run(&scenario, scenario.seed).unwrap()
}

#[track_caller]
fn assert_passes(name: &str) {
    let outcome = outcome(name, text(name));
    assert!(outcome.passed, "{:#?} {:#?}", outcome.violations.first(), outcome.objectives);
}

#[test]
fn flood_spares_the_neighbour() {
    assert_passes("flood");
}

#[test]
fn flood_hurts_the_neighbour_if_each_tenant_has_its_own_pool() {
    let text = text("flood").replace("shared_weight = 1\n", "").replace("\"24s\"", "\"12s\"");
    assert!(!outcome("flood", text).passed);
}

#[test]
fn several_nodes_share_the_capacity() {
    assert_passes("several-nodes");
}

#[test]
fn neighbour_may_arrive_through_a_tunnel() {
    assert_passes("through-a-tunnel");
}

#[test]
fn floods_share_the_pool_by_weight() {
    assert_passes("weights");
}

#[test]
fn tenants_are_charged_by_backend_time() {
    assert_passes("slow-and-fast");
}

#[test]
fn long_polls_do_not_count() {
    assert_passes("long-polls");
}

#[test]
fn backend_may_become_slower_for_good() {
    assert_passes("slower-for-good");
}

#[test]
fn limit_grows_with_added_backends() {
    assert_passes("added-backends");
}

#[test]
fn flood_overflows_to_another_allowed_region() {
    assert_passes("overflow");
}
