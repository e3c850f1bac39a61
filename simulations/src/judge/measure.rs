//! Measures the value that an objective limits.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Sample, misses};
use crate::scenario::{Demand, Objective};
use crate::words::milliseconds;

/// A measured value, and whether it meets the objective.
pub(super) struct Measured {
    pub(super) met: bool,
    pub(super) value: Option<f64>,
    pub(super) text: String,
}

impl Measured {
    /// The result if there was nothing to measure; the objective is missed.
    pub(super) fn nothing(text: &str) -> Self {
        Self { met: false, value: None, text: text.to_owned() }
    }

    fn share(value: f64, least: f64) -> Self {
        Self { met: value >= least, value: Some(value), text: format!("{:.3} %", value * 100.0) }
    }

    fn time(value_ms: f64, most: Duration) -> Self {
        Self { met: value_ms <= milliseconds(most), value: Some(value_ms), text: format!("{value_ms:.3} ms") }
    }
}

/// Measures an objective over its requests, of which there is at least one.
pub(super) fn measure(objective: &Objective, samples: &[&Sample]) -> Measured {
    let served = || samples.iter().filter(|sample| sample.fate.is_served()).count() as f64;
    match &objective.demand {
        Demand::Availability { least } => Measured::share(served() / samples.len() as f64, *least),
        Demand::Recovery { within, slower_than } => recovery_time(objective, samples, *slower_than)
            .map_or_else(
                || Measured::nothing("not recovered by the end"),
                |time| Measured::time(milliseconds(time), *within),
            ),
        Demand::Refusals { only, most } => refusals(samples, only, *most),
        Demand::Latency { quantile, most } => nth(&served_times(samples.iter().copied()), *quantile)
            .map_or_else(|| Measured::nothing("none served"), |nth| Measured::time(nth, *most)),
        Demand::Throughput { least, most } => {
            let rate = served() / objective.until.saturating_sub(objective.from).as_secs_f64();
            let met = (*least..=most.unwrap_or(f64::MAX)).contains(&rate);
            Measured { met, value: Some(rate), text: format!("{rate:.1} per second") }
        }
        Demand::Served { by, least } => share_answered_by(samples, by)
            .map_or_else(|| Measured::nothing("none answered"), |share| Measured::share(share, *least)),
    }
}

/// Returns the share of these regions in the answered requests, or `None` if none was answered.
fn share_answered_by(samples: &[&Sample], regions: &[String]) -> Option<f64> {
    let answered: Vec<_> = samples.iter().filter_map(|sample| sample.fate.region()).collect();
    let by_these = answered.iter().filter(|region| regions.iter().any(|name| name == *region)).count();
    (!answered.is_empty()).then(|| by_these as f64 / answered.len() as f64)
}

/// Returns the time to the last failed request, or `None` if the very last request failed.
fn recovery_time(
    objective: &Objective,
    samples: &[&Sample],
    slower_than: Option<Duration>,
) -> Option<Duration> {
    let Some(last) = samples.iter().rposition(|sample| sample.has_failed(slower_than)) else {
        return Some(Duration::ZERO);
    };
    (last + 1 < samples.len()).then(|| misses::after(objective, samples[last]))
}

fn refusals(samples: &[&Sample], only: &[String], most: f64) -> Measured {
    let mut by_reason = BTreeMap::<&str, u64>::new();
    for sample in samples.iter().filter(|sample| sample.is_refused()) {
        *by_reason.entry(sample.fate.word()).or_default() += 1;
    }
    let value = by_reason.values().sum::<u64>() as f64 / samples.len() as f64;
    let allowed = by_reason.keys().all(|reason| only.iter().any(|name| name == reason));
    let counts: Vec<_> = by_reason.iter().map(|(reason, count)| format!("{reason} {count}")).collect();
    let text = if counts.is_empty() { "none".to_owned() } else { counts.join(", ") };
    Measured { met: allowed && value <= most, value: Some(value), text }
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
