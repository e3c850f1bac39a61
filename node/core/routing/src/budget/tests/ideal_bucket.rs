//! Compares fleets with one ideal bucket, under random traffic, delays, loss and restarts.
//!
//! `LIMIT_SEEDS=2000 cargo test --lib ideal_bucket -- --nocapture` runs more fleets, and prints the figures.

use std::time::Duration;

use graticule_node_atomics::Quota;
use graticule_node_policy::document::testing::policy_with_budgets;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::fleet::Fleet;
use crate::budget::testing::Call;

/// One limit in one fleet.
struct Trial {
    fleet: Fleet,
    nodes: usize,
    quota: Quota,
    random: SmallRng,
    description: String,
}

/// A token bucket that sees every request at once.
struct IdealBucket {
    per_second: f64,
    burst: f64,
    tokens: f64,
}

/// What has become of the requests of a trial.
#[derive(Default)]
struct Outcome {
    sent: u32,
    admitted: u32,
    ideally_admitted: u32,
}

impl IdealBucket {
    fn new(quota: Quota, part: f64) -> Self {
        let burst = f64::from(quota.burst) * part;
        Self { per_second: quota.rate.per_second() * part, burst, tokens: burst }
    }

    fn admits(&mut self, after: Duration) -> bool {
        self.tokens = (self.tokens + self.per_second * after.as_secs_f64()).min(self.burst);
        let is_admitted = self.tokens >= 1.0;
        self.tokens -= f64::from(u8::from(is_admitted));
        is_admitted
    }
}

impl Trial {
    /// The nodes lie along a line, and a round trip between its ends takes up to 300 ms.
    fn new(seed: u64, nodes: usize, limit: &str) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let span_ms = *[1, 20, 75, 150].choose(&mut random).unwrap();
        let places: Vec<u64> = (0..nodes).map(|_| random.random_range(0..=span_ms)).collect();
        let delay = |from: usize, to: usize| Duration::from_millis(places[from].abs_diff(places[to]));
        let per = ["tenant", "address"].choose(&mut random).unwrap();
        let policy = policy_with_budgets(&format!("a = {{ {limit}, per = '{per}' }}"));
        let quota = policy.tenants[0].budgets[0].limit.bucket().unwrap();
        let mut fleet = Fleet::new(policy, &vec!["de"; nodes], delay);
        fleet.loss = *[0.0, 0.01, 0.03].choose(&mut random).unwrap();
        let description =
            format!("seed {seed}: {limit}, {nodes} nodes within {span_ms} ms, loss {}", fleet.loss);
        Self { fleet, nodes, quota, random, description }
    }

    fn random(seed: u64) -> Self {
        let at = seed as usize;
        Self::new(seed, NODES[at % NODES.len()], LIMITS[at % LIMITS.len()])
    }

    /// Sends `factor` times the rate for ten periods, in random clusters, and restarts two nodes meanwhile. With `part`,
    /// the client leaves out what would exceed that part of the limit.
    fn run(&mut self, factor: f64, part: Option<f64>) -> Outcome {
        let period = Duration::from_secs(self.quota.rate.seconds().into());
        let mut ideal = IdealBucket::new(self.quota, 1.0);
        let mut own = part.map(|part| IdealBucket::new(self.quota, part));
        let used = *[1, 2, self.nodes, self.nodes].choose(&mut self.random).unwrap();
        let cluster_max = *[1, 1, (self.quota.burst / 2).max(1)].choose(&mut self.random).unwrap();
        let mean_pause = f64::from(cluster_max + 1) / 2.0 / (factor * self.quota.rate.per_second());
        let mut restarts = vec![period.mul_f64(6.3), period.mul_f64(2.7)];
        let (mut outcome, mut elapsed, mut unseen) = (Outcome::default(), Duration::ZERO, Duration::ZERO);
        loop {
            let mut pause = Duration::from_secs_f64(-mean_pause * (1.0 - self.random.random::<f64>()).ln());
            (elapsed, unseen) = (elapsed + pause, unseen + pause);
            if elapsed > period * 10 {
                return outcome;
            }
            self.fleet.wait(pause);
            if restarts.pop_if(|time| *time <= elapsed).is_some() && self.nodes > 1 {
                let node = self.random.random_range(0..self.nodes);
                self.fleet.restart(node, (node + 1) % self.nodes);
            }
            // The client moves on to other nodes in each period.
            let first = (elapsed.as_secs() / period.as_secs()) as usize;
            for _ in 0..self.random.random_range(1..=cluster_max) {
                if own.as_mut().is_none_or(|own| own.admits(std::mem::take(&mut pause))) {
                    let node = (first + self.random.random_range(0..used)) % self.nodes;
                    outcome.sent += 1;
                    outcome.admitted += u32::from(self.fleet.admit(node, Call::default()).is_some());
                    outcome.ideally_admitted += u32::from(ideal.admits(std::mem::take(&mut unseen)));
                }
            }
        }
    }
}

/// The lengths of both lists have no common divisor, so seeds go through all pairs.
const NODES: [usize; 7] = [1, 2, 3, 6, 12, 25, 50];
const LIMITS: [&str; 6] = [
    "rate = '10/s'",
    "rate = '100/s'",
    "rate = '100/s', burst = 10",
    "rate = '20/10s'",
    "rate = '30/m'",
    "rate = '20/h', burst = 5",
];

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("LIMIT_SEEDS").map_or(42, |seeds| seeds.parse().unwrap())
}

#[test]
fn client_within_nine_tenths_of_its_limit_is_not_refused() {
    let (mut sent, mut refused) = (0, Vec::new());
    for seed in seeds() {
        let mut trial = Trial::random(seed);
        let outcome = trial.run(2.0, Some(0.9));
        sent += outcome.sent;
        if outcome.admitted < outcome.sent {
            refused.push(format!(
                "{} of {} with {}",
                outcome.sent - outcome.admitted,
                outcome.sent,
                trial.description
            ));
        }
    }
    println!("{sent} requests within the limit; refused: {refused:#?}");
    assert!(sent > 0 && refused.is_empty());
}

#[test]
fn flood_gets_about_what_an_ideal_bucket_admits() {
    let mut ratios = Vec::new();
    for seed in seeds() {
        let mut trial = Trial::random(seed);
        let factor = *[1.2, 2.0, 10.0].choose(&mut trial.random).unwrap();
        let outcome = trial.run(factor, None);
        let percent = 100.0 * f64::from(outcome.admitted) / f64::from(outcome.ideally_admitted);
        ratios.push((percent, format!("{factor} times the rate, {}", trial.description)));
    }
    ratios.sort_by(|one, other| one.0.total_cmp(&other.0));
    let at = |percentile: usize| &ratios[(ratios.len() - 1) * percentile / 100];
    for percentile in [0, 1, 50, 90, 95, 99, 100] {
        println!(
            "percentile {percentile}: {:.1} % of the ideal bucket, with {}",
            at(percentile).0,
            at(percentile).1
        );
    }
    println!(
        "{} of {} fleets are above 105 %",
        ratios.iter().filter(|it| it.0 > 105.0).count(),
        ratios.len()
    );
    // What arrives at several nodes within the last delay is not paid back yet, and for a limit per second that can be much.
    assert!(at(0).0 >= 95.0 && at(90).0 <= 105.0 && at(100).0 <= 120.0);
}

#[test]
fn seven_guesses_a_second_apart_pass_a_limit_of_seven_on_any_number_of_nodes() {
    for seed in seeds() {
        let mut trial = Trial::new(seed, 1 + seed as usize * 7 % 50, "rate = '7/h'");
        let mut guess = |_: &u32| {
            trial.fleet.wait_ms(1_000);
            trial.fleet.admit(trial.random.random_range(0..trial.nodes), Call::default()).is_some()
        };
        assert_eq!((0..60).filter(&mut guess).count(), 7, "{}", trial.description);
    }
}
