//! Tests that the same scenario and seed result in the same run, byte for byte: whatever the process has
//! run before or runs beside it, and in another process.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::ops::Range;
use std::process::Command;
use std::{fs, thread};

use graticule_node_reader::source::Source;
use graticule_sim::outcome::Outcome;
use graticule_sim::report;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

/// A scenario with packet loss, a crash and restart, limited bandwidth and random errors of backends, so
/// that it depends on all sources of randomness and time.
const EVENTFUL: &str = "eventful";
/// A scenario that depends on the lengths of signatures.
const ENCRYPTED: &str = "encrypted";
const SEEDS: Range<u64> = 0..10;

fn file(name: &str) -> String {
    format!("{}/tests/{name}.toml", env!("CARGO_MANIFEST_DIR"))
}

fn outcome(name: &str, seed: u64) -> Outcome {
    let text = fs::read_to_string(file(name)).unwrap();
    let (scenario, found) = Scenario::parse(name, &Source::new(format!("{name}.toml"), text));
    run(&scenario.unwrap_or_else(|| panic!("{found:?}")), seed).unwrap()
}

/// Returns the output of the program, run as a separate process.
fn printed(name: &str, seed: u64, format: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_graticule-sim"));
    command.args(["run", &file(name), "--seed", &seed.to_string(), format]);
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

fn assert_equal_events(one: &Outcome, other: &Outcome) {
    let differs = one.trace.iter().zip(&other.trace).find(|(one, other)| one != other);
    assert_eq!(differs, None, "the first event that differs in {} with seed {}", one.scenario, one.seed);
}

#[test]
fn two_runs_in_one_process_have_equal_events() {
    for seed in SEEDS {
        // At the same time, as with `--seeds` and in rehearsals.
        let (first, second) = thread::scope(|scope| {
            let second = scope.spawn(|| outcome(EVENTFUL, seed));
            (outcome(EVENTFUL, seed), second.join().unwrap())
        });
        assert_equal_events(&first, &second);
        assert_eq!(serde_json::to_string(&first).unwrap(), serde_json::to_string(&second).unwrap());
        let count = |kind: &str| first.trace.iter().filter(|line| line.kind == kind).count();
        for (kind, least) in
            [("ask", 500), ("serve", 400), ("answer", 500), ("tunnel", 20), ("fault", 4), ("log", 1)]
        {
            assert!(count(kind) >= least, "only {} lines of {kind} with seed {seed}", count(kind));
        }
    }
}

#[test]
fn two_processes_have_equal_output() {
    let trace = printed(EVENTFUL, 3, "--trace");
    assert!(trace.lines().count() > 2_000, "{} lines", trace.lines().count());
    assert!(trace == printed(EVENTFUL, 3, "--trace"), "the traces differ");
}

#[test]
fn run_after_others_equals_that_of_a_new_process() {
    for seed in SEEDS {
        for name in [EVENTFUL, ENCRYPTED] {
            let printed = printed(name, seed, "--json");
            let alone: Outcome = serde_json::from_str(&printed).unwrap();
            // The library does not know the path of the file.
            let after_others = Outcome { again: alone.again.clone(), ..outcome(name, seed) };
            assert_equal_events(&alone, &after_others);
            assert_eq!(printed, report::json(&after_others).unwrap(), "the contents of report.json");
        }
    }
}

#[test]
fn another_seed_results_in_another_run() {
    assert_ne!(outcome(EVENTFUL, 3).trace, outcome(EVENTFUL, 4).trace);
}
