//! Tests that the invariants of request policies detect bugs. As in `planted.rs`, each is injected by
//! replacing a node's snapshot: here, with the request policies of another tenant or an earlier version.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::{DocumentVersion, Policy, Tenant};
use graticule_node_reader::source::Source;
use graticule_node_runtime::task;
use graticule_sim::fleet::Fleet;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::{Tamper, run_tampered};
use graticule_sim::scenario::Scenario;

const STAGE: &str = r#"
title = "Stage for mistakes"
duration = "9s"
convergence = "1s"
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68 }
regions.us = { country = "US", latitude = 39.04, longitude = -77.49 }
issuers.login = { region = "us" }
load.key = { tenant = "shop", edges = ["us-1"], per_second = 5, consumer = "app", path = "/orders/7" }
load.token = { tenant = "shop", edges = ["us-1"], per_second = 5, consumer = "staff" }
load.forged = { tenant = "shop", edges = ["us-1"], per_second = 5, consumer = "staff", shows = "forged" }
"#;

/// The tenant under test, and others whose policies a faulty node applies in place of its own.
const TENANTS: [(&str, &str, &str); 4] = [
    ("shop", r#""consumers""#, "/orders/v2"),
    ("lax", r#""anyone""#, "/orders/v2"),
    ("strict", r#"{ scopes = ["admin"] }"#, "/orders/v2"),
    ("twice", r#""consumers""#, "/orders/v2/v2"),
];

const STRICTER_AT_SERVER: &str =
    r#"kind = "document", nodes = ["eu-1"], tenant = "shop", access = { scopes = ["admin"] }"#;
const ROTATION: &str = r#"kind = "issuer", issuer = "login", how = "rotated""#;
const OUTAGE: &str = r#"kind = "issuer", issuer = "login", how = "down""#;

fn outcome(faults: &[&str], tamper: Tamper) -> Outcome {
    let faults: Vec<_> = faults.iter().map(|keys| format!("{{ at = \"1s\", {keys} }}")).collect();
    let tenants = TENANTS.map(|(id, access, rewrite)| {
        format!(
            r#"[tenants.{id}]
pools = ["region:eu"]
residency = {{ allow = ["any"] }}
access = {access}
consumers.app = {{ keys = ["one"] }}
consumers.staff = {{ issuer = "login", audience = ["shop"] }}
route = [{{ path_prefix = "/orders", rewrite = "{rewrite}" }}]
"#
        )
    });
    let text = format!("{STAGE}fault = [{}]\n{}", faults.join(", "), tenants.concat());
    let (scenario, found) = Scenario::parse("planted", &Source::new("planted.toml", text));
    run_tampered(&scenario.unwrap_or_else(|| panic!("{found:?}")), 1, tamper).unwrap()
}

/// Returns the names of the violated invariants, without duplicates.
fn violated(outcome: &Outcome) -> Vec<&str> {
    let mut names: Vec<_> = outcome.violations.iter().map(|violation| &*violation.invariant).collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn reports(outcome: &Outcome, text: &str) -> bool {
    outcome.violations.iter().any(|violation| violation.what.contains(text))
}

/// Applies `mistake` to the tenant `shop` in every snapshot that these nodes publish.
fn plant(fleet: &Fleet, nodes: &[&str], mistake: fn(&mut Tenant, &Policy)) {
    for node in nodes {
        let shared = fleet.machine(node).unwrap().shared().unwrap();
        task::spawn_detached("mistake", async move {
            let mut published = shared.published();
            loop {
                shared.update(|snapshot| {
                    let mut policy = Policy::clone(&snapshot.policy);
                    let shop = policy.tenants.iter_mut().find(|tenant| tenant.id.as_str() == "shop");
                    mistake(Arc::make_mut(shop.unwrap()), &snapshot.policy);
                    snapshot.policy = Arc::new(policy);
                });
                published.mark_unchanged();
                if published.changed().await.is_err() {
                    return;
                }
            }
        });
    }
}

fn copy_gate(shop: &mut Tenant, policy: &Policy, of: &str) {
    shop.gate.clone_from(&policy.tenants.iter().find(|tenant| tenant.id.as_str() == of).unwrap().gate);
}

#[test]
fn correct_nodes_cause_no_violation() {
    for faults in [&[STRICTER_AT_SERVER][..], &[ROTATION], &[OUTAGE], &[ROTATION, OUTAGE]] {
        let outcome = outcome(faults, |_, fleet| plant(fleet, &["eu-1", "us-1"], |_, _| {}));
        assert_eq!(outcome.violations, [], "{faults:?}");
    }
}

#[test]
fn an_admitted_forgery_is_detected() {
    let outcome = outcome(&[], |_, fleet| plant(fleet, &["us-1"], |shop, all| copy_gate(shop, all, "lax")));
    assert!(violated(&outcome).contains(&"admitted-by-the-rules"), "{:?}", violated(&outcome));
    assert!(reports(&outcome, "rejects it with consumer-unknown"));
}

#[test]
fn a_serving_node_that_does_not_check_again_is_detected() {
    let outcome = outcome(&[STRICTER_AT_SERVER], |_, fleet| {
        plant(fleet, &["eu-1"], |shop, _| shop.version = DocumentVersion(1));
    });
    assert_eq!(violated(&outcome), ["admitted-by-the-rules"]);
    // The document arrives after 1 s, and the node has 5 s to read it.
    assert!((6_000..7_000).contains(&outcome.violations[0].at_ms), "{:?}", outcome.violations[0]);
}

#[test]
fn a_rejected_consumer_is_detected() {
    let outcome =
        outcome(&[], |_, fleet| plant(fleet, &["us-1"], |shop, all| copy_gate(shop, all, "strict")));
    assert_eq!(violated(&outcome), ["rejected-by-the-rules"]);
}

#[test]
fn a_node_that_misses_a_rotation_is_detected() {
    // The nodes cannot find the issuer, although the scenario has no such fault.
    let outcome = outcome(&[ROTATION], |simulation, _| simulation.name("login.issuers.example", &[]));
    assert_eq!(violated(&outcome), ["rejected-by-the-rules"]);
    assert!(reports(&outcome, "refused with issuer-unavailable; expected: admission"));
}

#[test]
fn forwarded_keys_are_detected() {
    let outcome = outcome(&[], |_, fleet| plant(fleet, &["eu-1", "us-1"], |shop, _| shop.gate = None));
    assert!(violated(&outcome).contains(&"backends-see-verified-identities"), "{:?}", violated(&outcome));
    for leak in ["API key to the backend in `x-api-key`", "API key to the backend in `authorization`"] {
        assert!(reports(&outcome, leak), "{leak}");
    }
    assert!(!reports(&outcome, "client's own"), "nodes remove a client's own identity even without policies");
}

#[test]
fn a_second_rewrite_is_detected() {
    let outcome = outcome(&[], |_, fleet| plant(fleet, &["eu-1"], |shop, all| copy_gate(shop, all, "twice")));
    assert_eq!(violated(&outcome), ["forwarded-as-configured"]);
}

#[test]
fn a_logged_key_is_detected() {
    let outcome = outcome(&[], |_, _| {
        task::spawn_detached("mistake", async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            tracing::info!(key = "simulated-key-0f", "unknown key");
        });
    });
    assert_eq!(violated(&outcome), ["credentials-are-not-logged"]);
}

#[test]
fn a_seed_determines_a_run_with_an_issuer() {
    let trace = || outcome(&[ROTATION], |_, _| {}).trace;
    assert_eq!(trace(), trace());
}
