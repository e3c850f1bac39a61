//! Evaluates objectives from the clients' observations, both in memory and with real processes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::outcome::{Answer, Bucket, Latency, Misses, ObjectiveResult};
use crate::scenario::{Load, Objective, Scenario};

mod measure;
mod misses;
mod traffic;
mod words;

use measure::{Measured, measure};
pub use traffic::Traffic;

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
        status: u16,
        /// The backend's region.
        region: String,
    },
    /// A node refused the request, for a reason listed in docs/reference/refusals.md.
    Refused { status: u16, reason: String },
    /// There was no complete response.
    NoAnswer,
}

impl Sample {
    /// Returns whether an objective selects this request.
    fn is_subject_to(&self, objective: &Objective, scenario: &Scenario) -> bool {
        // A request contributes to the traffic for as long as it is in flight.
        let last = if objective.demand.is_about_traffic() { self.sent + self.took } else { self.sent };
        objective.selects(&scenario.loads[self.load])
            && objective.from <= last
            // Because of timer resolution, the last request can be sent exactly at the end.
            && (self.sent < objective.until || objective.until == scenario.duration)
    }

    /// Returns whether the request was not served, or took longer than `slower_than`.
    fn has_failed(&self, slower_than: Option<Duration>) -> bool {
        !self.fate.is_served() || slower_than.is_some_and(|most| self.took > most)
    }

    /// Returns the bucket of this length that the request belongs to, without any request counted.
    fn empty_bucket(&self, scenario: &Scenario, length: Duration) -> Bucket {
        let start = self.sent.as_millis() / length.as_millis().max(1) * length.as_millis();
        Bucket {
            at_ms: i64::try_from(start).unwrap_or(i64::MAX),
            tenant: scenario.loads[self.load].tenant.clone(),
            edge: scenario.fleet.region_of(&self.edge).map_or("", |region| &region.name).to_owned(),
            served_by: self.fate.region().map(str::to_owned),
            fate: self.fate.label().to_owned(),
            count: 0,
            slowest_ms: 0,
        }
    }

    /// Returns whether no backend has responded.
    fn is_refused(&self) -> bool {
        self.fate.region().is_none()
    }
}

impl Fate {
    /// Returns whether a backend responded with a status below 500.
    pub fn is_served(&self) -> bool {
        matches!(self, Self::Answered { status, .. } if *status < 500)
    }

    /// Returns the result as an identifier: `served`, `backend-error`, the reason of a refusal, or
    /// `no-answer`.
    pub fn label(&self) -> &str {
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

/// Evaluates every objective of the scenario. `traffic` has the traffic in the periods of those objectives
/// that are about it, by their positions.
pub fn verdicts(
    scenario: &Scenario,
    samples: &[Sample],
    traffic: &BTreeMap<usize, Traffic>,
) -> Vec<ObjectiveResult> {
    let none = Traffic::default();
    let objectives = scenario.objectives.iter().enumerate();
    objectives
        .map(|(position, objective)| {
            verdict(scenario, objective, samples, traffic.get(&position).unwrap_or(&none))
        })
        .collect()
}

fn verdict(
    scenario: &Scenario,
    objective: &Objective,
    samples: &[Sample],
    traffic: &Traffic,
) -> ObjectiveResult {
    let samples: Vec<_> = samples.iter().filter(|sample| sample.is_subject_to(objective, scenario)).collect();
    let measured = if samples.is_empty() {
        Measured::nothing("no requests")
    } else {
        measure(scenario, objective, &samples, traffic)
    };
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

/// Counts requests per interval, by tenant, edge, serving region and result.
pub fn buckets(scenario: &Scenario, samples: &[Sample], bucket: Duration) -> Vec<Bucket> {
    let mut counted = BTreeMap::<Bucket, (u64, u64)>::new();
    for sample in samples {
        let (count, slowest_ms) = counted.entry(sample.empty_bucket(scenario, bucket)).or_default();
        *count += 1;
        *slowest_ms = (*slowest_ms).max(sample.took.as_millis() as u64);
    }
    counted.into_iter().map(|(empty, (count, slowest_ms))| Bucket { count, slowest_ms, ..empty }).collect()
}

/// Returns the latency of the answered requests of every load, in total and per interval.
pub fn latencies(scenario: &Scenario, samples: &[Sample], bucket: Duration) -> Vec<Latency> {
    let of_load = |(position, load): (usize, &Load)| {
        let samples: Vec<_> = samples.iter().filter(|sample| sample.load == position).collect();
        let served = samples.iter().filter(|sample| sample.fate.is_served());
        let answers: Vec<_> = served.map(|sample| Answer { sent: sample.sent, took: sample.took }).collect();
        Latency::measure(&load.name, &load.tenant, samples.len() as u64, bucket, &answers)
    };
    scenario.loads.iter().enumerate().map(of_load).collect()
}

#[cfg(test)]
mod tests;
