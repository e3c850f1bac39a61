//! Tests of the invariants about the documents of a fleet with a history.

use graticule_node_policy::document;
use graticule_node_reader::source::Source;

use super::*;
use crate::fleet::TenantPlan;
use crate::run::testing::{NONE, TestRun, ms, refused, sample, served};

const HISTORY: &str = "fleet.history = { voters = 1 }";

/// Returns a run in which version 2 of the tenant's document is signed for a staged rollout.
fn rolling_out(changes: &[&str], works: bool) -> TestRun {
    let run = TestRun::new(&[&[HISTORY], changes].concat());
    run.context.documents.sign(
        "shop",
        2,
        SignedVersion::new(run.context.scenario.rules["shop"].clone(), works, true),
    );
    run
}

fn policy(run: &TestRun, tenant: &TenantPlan, version: u64) -> Arc<Policy> {
    let fleet = &run.context.scenario.fleet;
    let tenant = Source::new("tenants/shop.toml", fleet.tenant_document(tenant, version));
    document::load(&Source::new("fleet.toml", fleet.document()), &[tenant]).unwrap().policy.into()
}

/// Lets a node use a version of the tenant's document, and returns the violations.
fn activate(run: &TestRun, node: &'static str, version: u64) -> Vec<String> {
    let policy = policy(run, &run.context.scenario.fleet.tenants[0], version);
    run.fleet().documents.insert(node, policy);
    run.check(observe)
}

/// Counts requests at `eu-1`, and returns the violations if it keeps its document for `waited_ms`.
fn after_requests(run: &TestRun, fates: &[Fate], waited_ms: u64) -> Vec<String> {
    activate(run, "eu-1", 2);
    for fate in fates {
        run.check(|context| {
            count_failure(context, &sample("eu-1", 0, fate.clone()), &context.scenario.loads[0]);
        });
    }
    run.advance_to(ms(waited_ms)).check(check_withdrawal)
}

fn fates(successes: usize, failures: usize) -> Vec<Fate> {
    [vec![served("eu"); successes], vec![refused(502, "backend-unreachable"); failures]].concat()
}

fn at_the_end(run: &TestRun) -> Vec<String> {
    run.block_on(check(Rc::clone(&run.context)));
    run.violations()
}

#[test]
fn version_may_rise_but_not_fall() {
    let run = rolling_out(&[], true);
    assert_eq!(activate(&run, "eu-1", 1), NONE);
    assert_eq!(activate(&run, "eu-1", 2), NONE);
    assert_eq!(activate(&run, "eu-1", 1), ["versions-never-fall"]);
}

#[test]
fn version_may_fall_after_the_loss_of_the_disk() {
    let run = rolling_out(
        &["fault = [{ kind = 'crash', at = '1s', for = '1s', nodes = ['eu-2'], disk = 'lost' }]"],
        true,
    );
    activate(&run, "eu-2", 2);
    assert_eq!(activate(run.advance_to(ms(3_000)), "eu-2", 1), NONE);
}

#[test]
fn unsigned_version_is_a_violation() {
    assert_eq!(activate(&rolling_out(&[], true), "eu-1", 3), ["one-text-per-version"]);
}

#[test]
fn nodes_must_have_the_same_text_under_the_same_version() {
    let run = rolling_out(&[], true);
    activate(&run, "eu-1", 2);
    assert_eq!(activate(&run, "eu-2", 2), NONE);
    let other = TenantPlan { pools: vec!["eu".to_owned()], ..run.context.scenario.fleet.tenants[0].clone() };
    run.fleet().documents.insert("us-1", policy(&run, &other, 2));
    assert_eq!(run.check(observe), ["one-text-per-version"]);
}

#[test]
fn broken_document_must_be_withdrawn_within_two_seconds_and_is_reported_once() {
    let run = rolling_out(&[], false);
    assert_eq!(after_requests(&run, &fates(0, 5), 1_900), NONE);
    assert_eq!(run.advance_to(ms(2_100)).check(check_withdrawal), ["broken-documents-are-withdrawn"]);
    assert_eq!(run.advance_to(ms(9_000)).check(check_withdrawal), NONE);
}

#[test]
fn document_has_visibly_failed_after_five_requests_that_are_a_tenth() {
    let is_reported = |fates: Vec<Fate>| !after_requests(&rolling_out(&[], false), &fates, 3_000).is_empty();
    assert!(!is_reported(fates(0, 4)));
    assert!(is_reported(fates(45, 5)));
    assert!(!is_reported(fates(46, 5)));
    assert!(!is_reported(vec![refused(503, "overloaded"); 9]), "no document causes this");
}

#[test]
fn withdrawal_is_not_checked_under_other_faults() {
    let run = rolling_out(&["fault = [{ kind = 'stall', at = '1s', nodes = ['us-1'] }]"], false);
    assert_eq!(after_requests(&run, &fates(0, 5), 3_000), NONE);
}

#[test]
fn healthy_nodes_must_use_the_same_versions_in_the_end() {
    let ended = |changes: &[&str], halted: &[&str]| {
        let run = rolling_out(changes, true);
        activate(&run, "eu-1", 2);
        activate(&run, "us-1", 1);
        run.context.documents.halted.replace(halted.iter().map(ToString::to_string).collect());
        at_the_end(&run)
    };
    assert_eq!(ended(&[], &[]), ["documents-converge"]);
    assert_eq!(ended(&[], &["shop"]), NONE);
    assert_eq!(ended(&["fault = [{ kind = 'stall', at = '1s', nodes = ['us-1'] }]"], &[]), NONE);
    assert_eq!(ended(&["fault = [{ kind = 'cut', at = '1s', from = ['eu-1'], to = ['us-1'] }]"], &[]), NONE);
}

#[test]
fn rollout_must_end_unless_most_voters_lose_their_disks() {
    let unfinished = |wiped: &str| {
        let crash = format!(
            "fault = [{{ kind = 'crash', at = '1s', for = '1s', nodes = ['{wiped}'], disk = 'lost' }}]"
        );
        let run = rolling_out(&[&crash], true);
        run.context.documents.rolling.set(1);
        at_the_end(&run)
    };
    assert_eq!(unfinished("eu-2"), ["rollouts-end"]);
    assert_eq!(unfinished("eu-1"), NONE);
}
