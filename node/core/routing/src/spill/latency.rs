//! The usual latencies of a pool's endpoints, and the grade that a sample gets by them.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::baseline::{Baseline, Thresholds};
use super::sample::{Progress, Sample};
use super::window::Grade;

/// What one node has learned about the latency of one pool.
#[derive(Debug, Clone, Default)]
pub(super) struct Latencies {
    /// By the hash of the endpoint.
    pub(super) endpoints: [Baseline; BASELINES],
    /// The tick in which each has last learned.
    learned_at: [Moment; BASELINES],
    /// Of all endpoints. A region without traffic of its own must notice a queue before it knows each of them.
    pub(super) overall: Baseline,
    /// When a response last took no longer than usual, which shows that there was no queue.
    pub(super) unqueued_at: Moment,
}

impl Latencies {
    pub(super) fn baseline(&self, sample: Sample) -> Baseline {
        self.endpoints[position(sample)]
    }

    /// Returns `None` if nothing says how long the request should take.
    pub(super) fn thresholds(&self, sample: Sample, has_guests: bool) -> Option<Thresholds> {
        let fallback = match self.overall.thresholds() {
            None if !sample.progress.is_answered() => Some(Thresholds::UNKNOWN),
            overall => overall.filter(|_| has_guests),
        };
        self.baseline(sample).thresholds().or(fallback)
    }

    /// Returns the time after which a response is late at any endpoint.
    pub(super) fn late_everywhere(&self) -> Duration {
        let known = self.endpoints.iter().filter_map(|baseline| Some(baseline.thresholds()?.late_s));
        // In whole tenths of a second, because weights are published whenever they change.
        let late_s = known.reduce(f32::max).unwrap_or(Thresholds::UNKNOWN.late_s);
        Duration::from_secs_f32((late_s * 10.0).ceil() / 10.0)
    }

    /// Returns whether the endpoint takes another sample. One for each tick makes a baseline last for minutes at any rate.
    pub(super) fn is_due(&mut self, sample: Sample, now: Moment) -> bool {
        std::mem::replace(&mut self.learned_at[position(sample)], now) != now
            || self.baseline(sample).thresholds().is_none()
    }

    pub(super) fn learn(&mut self, sample: Sample, latency_s: f32, has_guests: bool) {
        self.endpoints[position(sample)].learn(latency_s);
        if !has_guests || self.overall.thresholds().is_none() {
            self.overall.learn(latency_s);
        }
    }
}

/// Returns `None` if it is too early to tell, or if an earlier sample of the attempt was late. Its timeout may come
/// long after the region has recovered.
pub(super) fn grade(sample: Sample, late_s: Option<f32>, strain: f32) -> Option<Grade> {
    let is_late = |waited: Duration| late_s.is_some_and(|late_s| waited.as_secs_f32() >= late_s);
    match sample.progress {
        _ if is_late(sample.waited_before) => None,
        _ if sample.waited.is_some_and(is_late) => Some(Grade::Late),
        Progress::Failed | Progress::Broken => Some(Grade::Failed),
        Progress::Unavailable => Some(Grade::Shed),
        // With a short deadline, no request waits for long enough to be late.
        Progress::Abandoned if strain > 0.0 => Some(Grade::Late),
        Progress::Succeeded | Progress::Rejected => Some(Grade::Served(strain)),
        Progress::Unanswered | Progress::Abandoned | Progress::Declined => None,
    }
}

fn position(sample: Sample) -> usize {
    usize::from(sample.source.endpoint) % BASELINES
}

pub(super) const BASELINES: usize = 16;
