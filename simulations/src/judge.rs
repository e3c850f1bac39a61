//! Evaluates objectives from the clients' observations, both in memory and with real processes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::outcome::{Answer, Bucket, Latency, Misses, ObjectiveResult};
use crate::scenario::{Objective, Scenario};

mod measure;
mod misses;
mod words;

use measure::{Measured, measure};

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

impl Sample {
    /// Returns whether an objective selects this request.
    fn is_subject_to(&self, objective: &Objective, scenario: &Scenario) -> bool {
        let load = &scenario.loads[self.load];
        objective.tenant.as_ref().is_none_or(|tenant| *tenant == load.tenant)
            && objective.load.as_ref().is_none_or(|name| *name == load.name)
            && objective.from <= self.sent
            // Because of timer resolution, the last request can be sent exactly at the end.
            && (self.sent < objective.until || objective.until == scenario.duration)
    }

    /// Returns whether the request was not served, or took longer than `slower_than`.
    fn has_failed(&self, slower_than: Option<Duration>) -> bool {
        !self.fate.is_served() || slower_than.is_some_and(|most| self.took > most)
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
    let samples: Vec<_> = samples.iter().filter(|sample| sample.is_subject_to(objective, scenario)).collect();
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

#[cfg(test)]
mod tests;
