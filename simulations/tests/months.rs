//! Simulates months with incidents, and compares each verdict on their evidence with what has really happened.
//!
//! The recorder, its files, the fleet's clock and the verifier are those of production. Requests, gossip and the
//! collection of reports are modelled, so that quiet hours can be skipped. `FIRST_SEED` and `SEEDS` choose other runs.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;

use graticule_node_evidence_core::{Demand, Period, Verdict, verify};
use graticule_sim::Simulation;
use rand::RngExt;
use rand::seq::IndexedRandom;

mod fleet;
mod incidents;
mod machine;
mod truth;

use fleet::Fleet;
use incidents::Incident;

#[test]
fn verdicts_are_true_for_fleets_that_are_shut_down_between_incidents() {
    let mut counts = BTreeMap::<Verdict, u64>::new();
    for verdict in seeds(60).flat_map(|seed| simulate(seed, Pace::Intermittent)) {
        *counts.entry(verdict).or_default() += 1;
    }
    println!("{counts:?}");
    assert!(counts.len() == 4 || std::env::var("SEEDS").is_ok(), "not every verdict has occurred");
}

#[test]
fn verdicts_are_true_for_fleets_that_never_stop() {
    for seed in seeds(1) {
        println!("{:?}", simulate(seed, Pace::Nonstop));
    }
}

/// What a fleet does between incidents. A month without a stop costs as much as dozens of others.
#[derive(Clone, Copy, PartialEq)]
enum Pace {
    Nonstop,
    Intermittent,
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    let variable = |name, default| std::env::var(name).map_or(default, |value| value.parse::<u64>().unwrap());
    let first = variable("FIRST_SEED", 1);
    first..first + variable("SEEDS", count)
}

/// Returns the verdicts of three months. The auditor verifies them at the end, with all checkpoints.
fn simulate(seed: u64, pace: Pace) -> Vec<Verdict> {
    let running = Simulation::run(seed, move |_| async move {
        let months = ["2027-01", "2027-02", "2027-03"].map(|name| Period::month(name).unwrap());
        let mut fleet = Fleet::start(seed, pace, months[0].from - HOUR_S).await;
        fleet.pass_midnight(months[0].from).await;
        let mut reports = Vec::new();
        for month in months {
            for _ in 0..fleet.random.random_range(1..=5) {
                let idle_s = fleet.random.random_range(60..3 * DAY_S);
                fleet.idle(idle_s).await;
                let incident = *Incident::ALL.choose(&mut fleet.random).unwrap();
                Box::pin(fleet.undergo(incident)).await;
            }
            fleet.pass_midnight(month.to).await;
            reports.push(fleet.report(month));
        }
        let mut verdicts = Vec::new();
        for mut report in reports {
            let demand = Demand { tenant: Some(TENANT.to_owned()), life: None, period: Some(report.period) };
            let audit = verify(&report, &fleet.trusted, &fleet.checkpoints, &demand);
            let mut errors = fleet.truth.errors(report.period, &audit);
            if audit.verdict == Verdict::Consistent {
                let hidden = &fleet.truth.nodes_that_served(report.period);
                let hidden = *hidden.choose(&mut fleet.random).unwrap();
                report.parts.retain(|part| part.last().is_some_and(|last| last.node != hidden));
                if verify(&report, &fleet.trusted, &fleet.checkpoints, &demand).verdict == Verdict::Consistent
                {
                    errors.push(format!("it is also consistent without {hidden}"));
                }
            }
            assert!(
                errors.is_empty(),
                "FIRST_SEED={seed} SEEDS=1: {errors:#?}\n{}\n{audit}",
                fleet.log.join("\n")
            );
            verdicts.push(audit.verdict);
        }
        verdicts
    });
    running.unwrap()
}

const TENANT: &str = "acme";
const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
