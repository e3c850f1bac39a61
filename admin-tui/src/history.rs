//! Request rates and latencies of the whole fleet over the last minutes.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_api::Status;

/// One sample for each second, the newest last.
#[derive(Debug, Clone, Default)]
pub struct History {
    samples: VecDeque<Sample>,
    observed: Duration,
}

/// Aggregated metrics of all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Sample {
    /// Requests per second.
    pub received: f64,
    /// Failed requests per second.
    pub errors: f64,
    /// The mean of the nodes' medians, weighted by their request rates.
    pub p50_ms: f64,
    /// The highest of all nodes.
    pub p99_ms: f64,
}

impl Sample {
    /// Aggregates the reports of nodes. Returns `None` if no node reports its rates yet.
    fn of<'s>(status: impl Iterator<Item = &'s Status>) -> Option<Self> {
        let mut all: Option<Self> = None;
        for (status, received) in status.filter_map(|status| Some((status, status.received_per_s?))) {
            let sample = all.get_or_insert_default();
            sample.received += received;
            sample.errors += status.errors_per_s.unwrap_or_default();
            sample.p50_ms += status.p50_ms.unwrap_or_default() * received;
            sample.p99_ms = sample.p99_ms.max(status.p99_ms.unwrap_or_default());
        }
        all.map(|sample| Self { p50_ms: sample.p50_ms / sample.received.max(f64::MIN_POSITIVE), ..sample })
    }
}

impl History {
    /// Adds a sample of all nodes at `now`. Of several samples within one second, the last one is kept.
    pub fn observe<'s>(&mut self, status: impl Iterator<Item = &'s Status>, now: Duration) {
        let Some(sample) = Sample::of(status) else { return };
        if now.saturating_sub(self.observed) < INTERVAL && !self.samples.is_empty() {
            self.samples.pop_back();
        } else {
            self.observed = now;
        }
        self.samples.push_back(sample);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    /// Returns the newest sample.
    pub fn last(&self) -> Option<Sample> {
        self.samples.back().copied()
    }

    /// Returns the last `count` values, the newest last.
    pub fn values(&self, count: usize, value: impl Fn(&Sample) -> f64) -> Vec<f64> {
        let skipped = self.samples.len().saturating_sub(count);
        self.samples.iter().skip(skipped).map(value).collect()
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
/// More than a terminal has columns.
const SAMPLES_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;

    fn status(received: f64, p50: f64, p99: f64) -> Status {
        Status {
            received_per_s: Some(received),
            errors_per_s: Some(1.0),
            p50_ms: Some(p50),
            p99_ms: Some(p99),
            ..Status::default()
        }
    }

    #[test]
    fn nodes_are_added_up_once_a_second() {
        let mut history = History::default();
        let at = Duration::from_millis;
        history.observe([Status::default()].iter(), at(0));
        assert_eq!(history.last(), None, "no node knows its rates");
        history.observe([status(10.0, 5.0, 7.0)].iter(), at(1_000));
        history
            .observe([status(10.0, 5.0, 7.0), status(30.0, 1.0, 9.0), Status::default()].iter(), at(1_900));
        assert_eq!(history.last(), Some(Sample { received: 40.0, errors: 2.0, p50_ms: 2.0, p99_ms: 9.0 }));
        history.observe([status(1.0, 1.0, 1.0)].iter(), at(2_000));
        assert_eq!(history.values(9, |sample| sample.received), [40.0, 1.0]);
        assert_eq!(history.values(1, |sample| sample.received), [1.0]);
        (3..1_000).for_each(|second| history.observe([status(1.0, 1.0, 1.0)].iter(), at(second * 1_000)));
        assert_eq!(history.samples.len(), SAMPLES_MAX);
    }
}
