//! Tests that the same scenario and seed result in the same run, byte for byte, in one process and in
//! two.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::process::Command;

use graticule_node_core::document::Source;
use graticule_sim::outcome::Outcome;
use graticule_sim::report;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

/// A scenario with packet loss, a crash and restart, limited bandwidth and random errors of backends, so
/// that it depends on all sources of randomness and time.
const EVENTFUL: &str = include_str!("eventful.toml");

fn outcome(seed: u64) -> Outcome {
    let (scenario, found) = Scenario::parse("eventful", &Source::new("eventful.toml", EVENTFUL));
    run(&scenario.unwrap_or_else(|| panic!("{found:?}")), seed).unwrap()
}

/// Returns the output of the program, run as a separate process.
fn printed(arguments: &[&str]) -> String {
    let program = env!("CARGO_BIN_EXE_graticule-sim");
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/eventful.toml");
    let output = Command::new(program).arg("run").arg(file).args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn two_runs_in_one_process_have_equal_events() {
    let first = outcome(4);
    let second = outcome(4);
    let differs = first.trace.iter().zip(&second.trace).find(|(one, other)| one != other);
    assert_eq!(differs, None, "the first event that differs");
    assert_eq!(serde_json::to_string(&first).unwrap(), serde_json::to_string(&second).unwrap());
    let count = |kind: &str| first.trace.iter().filter(|line| line.kind == kind).count();
    for (kind, least) in
        [("ask", 500), ("serve", 400), ("answer", 500), ("tunnel", 20), ("fault", 4), ("log", 1)]
    {
        assert!(count(kind) >= least, "only {} lines of {kind}", count(kind));
    }
}

#[test]
fn two_processes_have_equal_output() {
    let trace = printed(&["--seed", "4", "--trace"]);
    assert!(trace.lines().count() > 2_000, "{} lines", trace.lines().count());
    assert!(trace == printed(&["--seed", "4", "--trace"]), "the traces differ");
    let printed = printed(&["--seed", "4", "--json"]);
    // The library does not know the path of the file.
    let again = serde_json::from_str::<Outcome>(&printed).unwrap().again;
    assert_eq!(
        printed,
        report::json(&Outcome { again, ..outcome(4) }).unwrap(),
        "the contents of report.json"
    );
}

#[test]
fn another_seed_results_in_another_run() {
    assert_ne!(outcome(4).trace, outcome(5).trace);
}

#[test]
fn lengths_of_signatures_do_not_change_a_run() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/encrypted.toml");
    for seed in ["1", "2", "3", "4"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_graticule-sim"));
        command.args(["run", file, "--seed", seed, "--trace"]);
        let [first, second] = [(); 2].map(|()| command.output().unwrap().stdout);
        assert!(!first.is_empty() && first == second, "the traces of seed {seed} differ");
    }
}
