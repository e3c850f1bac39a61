//! Tests that spans and log records reach only a collector that the tenant's rules permit, and that the invariant
//! notices if they do not.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;
use graticule_node_runtime::task;
use graticule_sim::Simulation;
use graticule_sim::fleet::Fleet;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::{Tamper, run_tampered};
use graticule_sim::scenario::Scenario;

/// The collector is too slow for the load, so records wait for longer than a node may take to apply new rules.
const NARROWED: &str = r#"
title = "A tenant leaves the country of the collector"
duration = "30s"
fleet.collector = { region = "us", latency = "4s" }
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68 }
regions.us = { country = "US", latitude = 39.04, longitude = -77.49 }
tenants.shop = { pools = ["any"], residency = { allow = ["any"] } }
load.web = { tenant = "shop", edges = ["eu-1"], per_second = 400, until = "12s" }
fault = [{ kind = "document", at = "12s", nodes = ["any"], tenant = "shop", residency.allow = ["set:EU"] }]
"#;

fn outcome(text: &str, tamper: Tamper) -> Outcome {
    let (scenario, found) = Scenario::parse("collector", &Source::new("collector.toml", text));
    run_tampered(&scenario.unwrap_or_else(|| panic!("{found:?}")), 1, tamper).unwrap()
}

fn violated(outcome: &Outcome) -> Vec<&str> {
    let names: BTreeSet<_> = outcome.violations.iter().map(|violation| &*violation.invariant).collect();
    names.into_iter().collect()
}

/// Returns the numbers of spans and log records that the collector has received.
fn exported(outcome: &Outcome) -> [usize; 2] {
    let lines = || outcome.trace.iter().filter(|line| line.kind == "export");
    ["span", "log record"].map(|kind| lines().filter(|line| line.what.starts_with(kind)).count())
}

/// Makes a node keep the countries of the first rules, like an exporter that does not check what it has queued.
fn queued_records_are_not_checked(_: &Simulation, fleet: &Fleet) {
    let shared = fleet.machine("eu-1").unwrap().shared().unwrap();
    let first = shared.snapshot().policy.tenants[0].residency.permission.countries.clone();
    task::spawn_detached("mistake", async move {
        let mut published = shared.published();
        while published.changed().await.is_ok() {
            shared.update(|snapshot| {
                let mut policy = Policy::clone(&snapshot.policy);
                Arc::make_mut(&mut policy.tenants[0]).residency.permission.countries = first.clone();
                snapshot.policy = Arc::new(policy);
            });
            published.mark_unchanged();
        }
    });
}

#[test]
fn queued_records_are_withheld_after_the_rules_have_changed_and_runs_are_equal() {
    let first = outcome(NARROWED, |_, _| {});
    assert_eq!(violated(&first), [""; 0]);
    assert!(exported(&first).iter().all(|count| *count > 1_000), "{:?}", exported(&first));
    assert!(first.trace == outcome(NARROWED, |_, _| {}).trace, "the traces differ");
}

#[test]
fn export_against_the_rules_is_a_violation() {
    let outcome = outcome(NARROWED, queued_records_are_not_checked);
    assert_eq!(violated(&outcome), ["exported-in-place"]);
}

#[test]
fn only_a_collector_in_a_permitted_country_gets_records() {
    let restricted = NARROWED.replace(r#"allow = ["any"]"#, r#"allow = ["set:EU"]"#).replace("400", "10");
    let abroad = outcome(&restricted, |_, _| {});
    assert_eq!((violated(&abroad), exported(&abroad)), (vec![], [0, 0]));
    let at_home = outcome(&restricted.replace(r#"region = "us""#, r#"region = "eu""#), |_, _| {});
    assert_eq!(violated(&at_home), [""; 0]);
    let asked = at_home.trace.iter().filter(|line| line.kind == "ask").count();
    assert!(asked > 50);
    assert_eq!(exported(&at_home), [asked; 2]);
}
