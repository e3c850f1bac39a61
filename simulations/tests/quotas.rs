//! Checks the bound of quotas from what clients of production nodes have seen, with crashes, partitions and a change of
//! the period.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_reader::source::Source;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::run_tampered;
use graticule_sim::scenario::Scenario;

/// The requests of a quarter of a minute.
const LIMIT: usize = 90;
/// Each has one node and one load. The first one leads when the load begins.
const REGIONS: [&str; 3] = ["ap", "eu", "us"];
const FLEET: &str = r#"
title = "A quota per minute"
fleet.history = { voters = 3 }
regions.ap = { country = "HK", latitude = 22.32, longitude = 114.17, nodes = 1 }
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68, nodes = 1 }
regions.us = { country = "US", latitude = 39.04, longitude = -77.49, nodes = 1 }
tenants.shop = { pools = ["any"], residency = { allow = ["any"] } }
load.ap = { tenant = "shop", edges = ["ap-1"], per_second = 2, timeout = "20s" }
load.eu = { tenant = "shop", edges = ["eu-1"], per_second = 2, timeout = "20s" }
load.us = { tenant = "shop", edges = ["us-1"], per_second = 2, timeout = "20s" }
"#;

/// What a client has seen. Times are milliseconds since the load began.
struct Request {
    region: String,
    sent: i64,
    answered: i64,
    fate: String,
}

impl Request {
    fn is_served(&self) -> bool {
        self.fate == "served"
    }

    /// Returns whether it can have been admitted in this time.
    fn overlaps(&self, time: &Range<i64>) -> bool {
        self.sent < time.end && self.answered >= time.start
    }

    fn is_within(&self, time: &Range<i64>) -> bool {
        self.sent >= time.start && self.answered < time.end
    }
}

/// A run over two minutes of the calendar.
struct Trial {
    seed: u64,
    requests: Vec<Request>,
    minutes: [Range<i64>; 2],
    /// When the faults begin.
    faults: [i64; 2],
}

impl Trial {
    /// Applies a fault twice, if there is one: at `first_ms`, while the quota is being spent, and across the change of
    /// the minute.
    fn run(seed: u64, fault: Option<&str>, first_ms: i64) -> Self {
        let (_, change) = run(&scenario(1_000, ""), seed);
        assert!(
            change >= 40_000,
            "the fleet has taken too long to start: {change} ms of the minute are left"
        );
        let faults = [first_ms, change - 2_000];
        let tables = faults.iter().filter_map(|at| Some(format!("[[fault]]\nat = '{at}ms'\n{}\n", fault?)));
        // The start of the fleet takes a little more or less time than in the short run.
        let (outcome, change) = run(&scenario(change + 45_000, &tables.collect::<String>()), seed);
        // That invariant does not know that requests may wait for an allowance.
        let violation =
            outcome.violations.iter().find(|violation| violation.invariant != "suspects-are-spared");
        assert_eq!(violation, None, "seed {seed}");
        let minutes = [change - 60_000..change, change..change + 60_000];
        Self { seed, requests: requests(&outcome), minutes, faults }
    }

    fn count(&self, is_selected: impl Fn(&Request) -> bool) -> usize {
        self.requests.iter().filter(|request| is_selected(request)).count()
    }

    /// Checks that a minute has served the quota, less at most `fewer` and plus at most `more` requests.
    fn assert_served(&self, minute: &Range<i64>, fewer: usize, more: usize) {
        let certain = self.count(|request| request.is_served() && request.is_within(minute));
        let possible = self.count(|request| request.is_served() && request.overlaps(minute));
        assert!(
            certain <= LIMIT + more && possible + fewer >= LIMIT,
            "seed {}, {minute:?} ms: served {certain} to {possible}; the bound is {LIMIT} -{fewer} +{more}",
            self.seed
        );
    }
}

fn scenario(duration_ms: i64, faults: &str) -> Scenario {
    let text = format!("duration = '{duration_ms}ms'{FLEET}{faults}");
    let (scenario, found) = Scenario::parse("quotas", &Source::new("quotas.toml", text));
    let mut scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
    scenario.fleet.tenants[0].gate = format!("budgets.all.quota = '{LIMIT}/minute'\n");
    scenario
}

/// Runs a scenario. Also returns when the next minute begins after the load has; a simulation begins with a minute.
fn run(scenario: &Scenario, seed: u64) -> (Outcome, i64) {
    static TURN: Mutex<()> = Mutex::new(());
    static LOAD_BEGAN_MS: AtomicU64 = AtomicU64::new(0);
    let _turn = TURN.lock().unwrap();
    let outcome = run_tampered(scenario, seed, |simulation, _| {
        LOAD_BEGAN_MS.store(u64::try_from(simulation.elapsed().as_millis()).unwrap(), Ordering::SeqCst);
    });
    (outcome.unwrap(), 60_000 - LOAD_BEGAN_MS.load(Ordering::SeqCst).cast_signed())
}

fn requests(outcome: &Outcome) -> Vec<Request> {
    let lines = |kind: &'static str| outcome.trace.iter().filter(move |line| line.kind == kind);
    let sent: BTreeMap<_, _> = lines("ask").map(|line| (line.who.as_str(), line.at_us / 1_000)).collect();
    let answers = lines("answer").map(|line| Request {
        region: line.who.split('/').next().unwrap().to_owned(),
        sent: sent[line.who.as_str()],
        answered: line.at_us / 1_000,
        // It follows the status, if there is one.
        fate: line.what.split(' ').find(|word| word.parse::<u16>().is_err()).unwrap().to_owned(),
    });
    answers.collect()
}

#[test]
fn every_minute_admits_exactly_the_quota() {
    let trial = Trial::run(1, None, 0);
    for minute in &trial.minutes {
        trial.assert_served(minute, 0, 0);
    }
    assert_eq!(trial.count(|request| !request.is_served() && request.fate != "budget-exceeded"), 0);
}

#[test]
fn node_whose_clock_is_ahead_begins_no_period_early() {
    for (seed, region) in (20..).zip(&REGIONS[..2]) {
        let fault = format!(
            "[[fault]]\nkind = 'clock'\nat = '0s'\nfor = '20s'\nnodes = ['{region}-1']\ndrift_ppm = 1_000_000"
        );
        let (outcome, change) = run(&scenario(70_000, &fault), seed);
        let requests = requests(&outcome);
        let served = |time: Range<i64>| {
            requests.iter().filter(|request| request.is_served() && request.is_within(&time)).count()
        };
        assert_eq!(served(0..change - 1_000), LIMIT, "the clock of {region}-1 is 20 s ahead");
        assert!(served(change..70_000) > 0);
    }
}

#[test]
fn orderly_restart_forgets_nothing() {
    for (seed, region) in (2..).zip(&REGIONS[..2]) {
        let trial = Trial::run(seed, Some(&format!("kind = 'upgrade'\nnodes = ['{region}-1']")), 500);
        for minute in &trial.minutes {
            trial.assert_served(minute, 0, 0);
        }
    }
}

#[test]
fn crash_forgets_at_most_a_second_of_one_node() {
    for (seed, region) in (4..).zip(REGIONS) {
        let crash = format!("kind = 'crash'\nfor = '5s'\nnodes = ['{region}-1']");
        let trial = Trial::run(seed, Some(&crash), 4_000);
        for minute in &trial.minutes {
            // The crash also ends requests that were admitted.
            let last_second = trial.count(|request| {
                request.region == region
                    && request.fate != "budget-exceeded"
                    && trial
                        .faults
                        .iter()
                        .any(|at| minute.contains(at) && request.overlaps(&(at - 1_000..*at)))
            });
            trial.assert_served(minute, last_second, last_second);
        }
    }
}

#[test]
fn node_that_is_cut_off_adds_at_most_an_equal_share_of_what_was_left() {
    for (seed, region) in (7..).zip(REGIONS) {
        let others = REGIONS.iter().filter(|other| **other != region).map(|other| format!("{other}-1"));
        let others: Vec<_> = others.collect();
        let partition = format!("kind = 'partition'\nfor = '25s'\ngroups = [['{region}-1'], {others:?}]");
        let trial = Trial::run(seed, Some(&partition), 6_000);
        let served_there = |time: Range<i64>| {
            trial.count(|request| request.region == region && request.is_served() && request.overlaps(&time))
        };
        for (minute, at) in trial.minutes.iter().zip(trial.faults) {
            let known =
                trial.count(|request| request.is_served() && request.is_within(&(minute.start..at - 3_000)));
            // A leader that is cut off grants allowances for two more seconds.
            let unreported = served_there(minute.start.max(at - 1_000)..at + 2_000);
            trial.assert_served(minute, 0, LIMIT.saturating_sub(known) / REGIONS.len() + unreported);
            assert!(
                served_there(at + 3_500..at + 25_000) > 0,
                "seed {seed}: the node has not spent its share"
            );
        }
    }
}
