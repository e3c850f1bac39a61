//! Evaluates objectives from the clients' observations, both in memory and with real processes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::outcome::{Answer, Bucket, Latency, Misses, ObjectiveResult};
use crate::scenario::{Demand, Objective, Scenario};
use crate::words::milliseconds;

mod misses;
mod words;

/// A request as observed by its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// The load's position in [`Scenario::loads`].
    pub load: usize,
    /// The request's number within the load.
    pub number: u64,
    /// The node that the request was first sent to.
    pub edge: String,
    /// The last node that the request was sent to; the one that responded, if any.
    pub last_edge: String,
    /// When the request was sent, since the start of load.
    pub sent: Duration,
    /// Time to the last byte of the response, or until the client gave up.
    pub took: Duration,
    /// The part of `took` that was spent on the last edge.
    pub at_edge: Duration,
    /// The result of the request.
    pub fate: Fate,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// A backend responded.
    Answered {
        /// The status.
        status: u16,
        /// The backend's region.
        region: String,
    },
    /// A node refused the request, for a reason listed in docs/refusals.md.
    Refused {
        /// The status.
        status: u16,
        /// The reason.
        reason: String,
    },
    /// There was no complete response.
    NoAnswer,
}

impl Fate {
    /// Returns whether a backend responded with a status below 500.
    pub fn is_served(&self) -> bool {
        matches!(self, Self::Answered { status, .. } if *status < 500)
    }

    /// Returns the result as an identifier: `served`, `backend-error`, the reason of a refusal, or
    /// `no-answer`.
    pub fn word(&self) -> &str {
        match self {
            Self::Answered { .. } if self.is_served() => "served",
            Self::Answered { .. } => "backend-error",
            Self::Refused { reason, .. } => reason,
            Self::NoAnswer => "no-answer",
        }
    }

    /// Returns the region of the backend that responded.
    pub fn region(&self) -> Option<&str> {
        match self {
            Self::Answered { region, .. } => Some(region),
            _ => None,
        }
    }
}

/// Evaluates every objective of the scenario.
pub fn verdicts(scenario: &Scenario, samples: &[Sample]) -> Vec<ObjectiveResult> {
    scenario.objectives.iter().map(|objective| verdict(scenario, objective, samples)).collect()
}

fn verdict(scenario: &Scenario, objective: &Objective, samples: &[Sample]) -> ObjectiveResult {
    let meant = |sample: &&Sample| {
        let load = &scenario.loads[sample.load];
        objective.tenant.as_ref().is_none_or(|tenant| *tenant == load.tenant)
            && objective.load.as_ref().is_none_or(|name| *name == load.name)
            && objective.from <= sample.sent
            // Because of timer resolution, the last request can be sent exactly at the end.
            && (sample.sent < objective.until || objective.until == scenario.duration)
    };
    let samples: Vec<_> = samples.iter().filter(meant).collect();
    let measured =
        if samples.is_empty() { Measured::nothing("no requests") } else { measure(objective, &samples) };
    let misses = if measured.met { Misses::default() } else { misses::misses(scenario, objective, &samples) };
    ObjectiveResult {
        objective: words::words(objective, scenario.duration),
        kind: objective.demand.kind().to_owned(),
        tenant: objective.tenant.clone(),
        met: measured.met,
        measured: measured.text,
        value: measured.value,
        requests: samples.len() as u64,
        misses,
    }
}

struct Measured {
    met: bool,
    value: Option<f64>,
    text: String,
}

impl Measured {
    /// The result if there was nothing to measure; the objective is missed.
    fn nothing(text: &str) -> Self {
        Self { met: false, value: None, text: text.to_owned() }
    }

    fn share(value: f64, least: f64) -> Self {
        Self { met: value >= least, value: Some(value), text: format!("{:.3} %", value * 100.0) }
    }

    fn time(value_ms: f64, most: Duration) -> Self {
        Self { met: value_ms <= milliseconds(most), value: Some(value_ms), text: format!("{value_ms:.3} ms") }
    }
}

fn measure(objective: &Objective, samples: &[&Sample]) -> Measured {
    match &objective.demand {
        Demand::Availability { least } => {
            let served = samples.iter().filter(|sample| sample.fate.is_served()).count();
            Measured::share(served as f64 / samples.len() as f64, *least)
        }
        Demand::Recovery { within, slower_than } => recovery(objective, samples, (*within, *slower_than)),
        Demand::Refusals { only, most } => refusals(samples, only, *most),
        Demand::Latency { quantile, most } => {
            let times = served_times(samples.iter().copied());
            nth(&times, *quantile)
                .map_or_else(|| Measured::nothing("none served"), |nth| Measured::time(nth, *most))
        }
        Demand::Throughput { least, most } => {
            let served = samples.iter().filter(|sample| sample.fate.is_served()).count();
            let rate = served as f64 / objective.until.saturating_sub(objective.from).as_secs_f64();
            let met = (*least..=most.unwrap_or(f64::MAX)).contains(&rate);
            Measured { met, value: Some(rate), text: format!("{rate:.1} per second") }
        }
        Demand::Served { by, least } => {
            let (mut answered, mut by_these) = (0u64, 0u64);
            for region in samples.iter().filter_map(|sample| sample.fate.region()) {
                answered += 1;
                by_these += u64::from(by.iter().any(|name| name == region));
            }
            if answered == 0 {
                return Measured::nothing("none answered");
            }
            Measured::share(by_these as f64 / answered as f64, *least)
        }
    }
}

/// Measures the time to the last failed request. If the very last request failed, there was no recovery.
fn recovery(
    objective: &Objective,
    samples: &[&Sample],
    (within, slow): (Duration, Option<Duration>),
) -> Measured {
    let failed = |sample: &Sample| !sample.fate.is_served() || is_slow(sample, slow);
    match samples.iter().rposition(|sample| failed(sample)) {
        None => Measured::time(0.0, within),
        Some(last) if last + 1 == samples.len() => Measured::nothing("not recovered by the end"),
        Some(last) => Measured::time(milliseconds(misses::after(objective, samples[last])), within),
    }
}

fn is_slow(sample: &Sample, most: Option<Duration>) -> bool {
    most.is_some_and(|most| sample.took > most)
}

fn refusals(samples: &[&Sample], only: &[String], most: f64) -> Measured {
    let mut by_reason = BTreeMap::<&str, u64>::new();
    for sample in samples.iter().filter(|sample| !sample.fate.is_served() && sample.fate.region().is_none()) {
        *by_reason.entry(sample.fate.word()).or_default() += 1;
    }
    let value = by_reason.values().sum::<u64>() as f64 / samples.len() as f64;
    let allowed = by_reason.keys().all(|reason| only.iter().any(|name| name == reason));
    let counts: Vec<_> = by_reason.iter().map(|(reason, count)| format!("{reason} {count}")).collect();
    let text = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    Measured { met: allowed && value <= most, value: Some(value), text }
}

/// Counts requests per interval, by tenant, edge, serving region and result.
pub fn buckets(scenario: &Scenario, samples: &[Sample], bucket: Duration) -> Vec<Bucket> {
    let mut counted = BTreeMap::<(i64, String, String, Option<String>, String), (u64, u64)>::new();
    for sample in samples {
        let piece = sample.sent.as_millis() / bucket.as_millis().max(1) * bucket.as_millis();
        let edge = scenario.fleet.region_of(&sample.edge).map_or("", |region| &region.name);
        let key = (
            i64::try_from(piece).unwrap_or(i64::MAX),
            scenario.loads[sample.load].tenant.clone(),
            edge.to_owned(),
            sample.fate.region().map(str::to_owned),
            sample.fate.word().to_owned(),
        );
        let (count, slowest) = counted.entry(key).or_default();
        *count += 1;
        *slowest = (*slowest).max(sample.took.as_millis() as u64);
    }
    let bucket = |((at_ms, tenant, edge, served_by, fate), (count, slowest_ms))| Bucket {
        at_ms,
        tenant,
        edge,
        served_by,
        fate,
        count,
        slowest_ms,
    };
    counted.into_iter().map(bucket).collect()
}

/// Returns the latency of the answered requests of every load, in total and per interval.
pub fn latencies(scenario: &Scenario, samples: &[Sample], bucket: Duration) -> Vec<Latency> {
    let of_load = |(position, load): (usize, &crate::scenario::Load)| {
        let samples: Vec<_> = samples.iter().filter(|sample| sample.load == position).collect();
        let served = samples.iter().filter(|sample| sample.fate.is_served());
        let answers: Vec<_> = served.map(|sample| Answer { sent: sample.sent, took: sample.took }).collect();
        Latency::measure(&load.name, &load.tenant, samples.len() as u64, bucket, &answers)
    };
    scenario.loads.iter().enumerate().map(of_load).collect()
}

/// Returns the durations of the served requests in milliseconds, in ascending order.
fn served_times<'s>(samples: impl Iterator<Item = &'s Sample>) -> Vec<f64> {
    let mut times: Vec<_> =
        samples.filter(|sample| sample.fate.is_served()).map(|sample| sample.took).collect();
    times.sort_unstable();
    times.into_iter().map(milliseconds).collect()
}

/// Returns the quantile by the nearest-rank method, or `None` if there are no values.
fn nth(sorted: &[f64], quantile: f64) -> Option<f64> {
    let enough = |rank: &usize| *rank as f64 >= quantile * sorted.len() as f64;
    let rank = (1..=sorted.len()).find(enough).unwrap_or(sorted.len());
    sorted.get(rank.saturating_sub(1)).copied()
}

#[cfg(test)]
mod tests;
