//! Checks the bound of quotas from what clients of production nodes have seen, with crashes, partitions and changes of
//! the period.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use graticule_node_core::document::Source;
use graticule_sim::outcome::Outcome;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

const LIMIT: u64 = 90;
const MINUTE_MS: i64 = 60_000;
const DURATION_MS: i64 = 185_000;
/// Each of the three nodes gets this many requests per second, so the quota lasts for a quarter of a minute.
const RATE: u64 = 2;
const FLEET: &str = r#"
title = "A quota per minute"
duration = "185s"
fleet.history = { voters = 3 }
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68, nodes = 1 }
regions.us = { country = "US", latitude = 39.04, longitude = -77.49, nodes = 1 }
regions.ap = { country = "HK", latitude = 22.32, longitude = 114.17, nodes = 1 }
tenants.shop = { pools = ["any"], residency = { allow = ["any"] } }
load.eu = { tenant = "shop", edges = ["eu-1"], per_second = 2 }
load.us = { tenant = "shop", edges = ["us-1"], per_second = 2 }
load.ap = { tenant = "shop", edges = ["ap-1"], per_second = 2 }
"#;

fn outcome(faults: &str, seed: u64) -> Outcome {
    let (scenario, found) =
        Scenario::parse("quotas", &Source::new("quotas.toml", format!("{FLEET}{faults}")));
    let mut scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
    scenario.fleet.tenants[0].gate = format!("budgets.all.quota = \"{LIMIT}/minute\"\n");
    run(&scenario, seed).unwrap()
}

/// Checks that every whole minute has served between `least` and `most` requests, and that no part of a minute has
/// served more. A request counts for the time at which it was sent, and clients do not know when minutes begin, so
/// one beginning has to fit all of them.
fn assert_served(outcome: &Outcome, least: u64, most: u64) {
    let served = |from: i64| -> u64 {
        let buckets =
            outcome.requests.iter().filter(|bucket| (from..from + MINUTE_MS).contains(&bucket.at_ms));
        buckets.filter(|bucket| bucket.fate == "served").map(|bucket| bucket.count).sum()
    };
    let minutes = |first: i64| (first - MINUTE_MS..DURATION_MS).step_by(MINUTE_MS as usize);
    let fits = |first: i64| {
        minutes(first).all(|from| {
            let is_whole = from >= 0 && from + MINUTE_MS <= DURATION_MS;
            served(from) <= most && (!is_whole || served(from) >= least)
        })
    };
    let counts = |first| minutes(first).map(served).collect::<Vec<_>>();
    assert!(
        (0..MINUTE_MS).step_by(100).any(fits),
        "seed {}: {:?}",
        outcome.seed,
        [0, 20_000, 40_000].map(counts)
    );
}

#[test]
fn every_minute_admits_exactly_the_quota() {
    let outcome = outcome("", 1);
    assert_served(&outcome, LIMIT, LIMIT);
    assert!(outcome.requests.iter().all(|bucket| ["served", "budget-exceeded"].contains(&&*bucket.fate)));
}

/// Faults that are 60 s apart hit every minute once, and those of the seeds hit different parts of it.
fn every_minute(seed: u64, fault: &str) -> String {
    format!("[[fault]]\nat = \"{}s\"\nevery = \"60s\"\nuntil = \"170s\"\n{fault}\n", 2 + 10 * seed)
}

#[test]
fn crash_forgets_at_most_a_second_of_one_node() {
    for (seed, node) in (0..).zip(["eu-1", "us-1", "ap-1", "eu-1", "us-1", "ap-1"]) {
        let crash = format!("kind = \"crash\"\nfor = \"5s\"\nnodes = [\"{node}\"]");
        // Arrivals are random, so a second may have more than the average. The crash also ends admitted requests.
        let second = 3 * RATE;
        assert_served(&outcome(&every_minute(seed, &crash), seed), LIMIT - second, LIMIT + second);
    }
}

#[test]
fn node_that_is_cut_off_adds_at_most_an_equal_share() {
    for (seed, groups) in
        (0..).zip([r#"[["eu-1"], ["us-1", "ap-1"]]"#, r#"[["ap-1"], ["us-1", "eu-1"]]"#].repeat(3))
    {
        let partition = format!("kind = \"partition\"\nfor = \"25s\"\ngroups = {groups}");
        assert_served(&outcome(&every_minute(seed, &partition), seed), LIMIT, LIMIT + LIMIT / 3 + 6 * RATE);
    }
}
