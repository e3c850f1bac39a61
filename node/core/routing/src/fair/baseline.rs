//! The response times of a pool without a queue, and how much queueing other response times reveal.
//!
//! Times are compared by their logarithms. A queue delays all requests alike, which shows best in the fast ones,
//! while a few more slow requests change little.

use std::collections::VecDeque;

/// The latest response times, in seconds, that were measured without a queue in the backends.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    samples: VecDeque<f64>,
    mean: f64,
    logs: LogMoments,
}

/// The distribution of the logarithms of some response times.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct LogMoments {
    pub(super) mean: f64,
    variance: f64,
    count: f64,
    /// The median of the times themselves.
    median: f64,
}

impl Baseline {
    pub(super) fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.samples.len()
    }

    /// Returns whether there are too few samples to know how response times vary.
    pub(super) fn is_sparse(&self) -> bool {
        self.samples.len() < SAMPLES_MAX / 2
    }

    /// Returns the mean response time in seconds; 0 before the first sample.
    pub(super) fn mean(&self) -> f64 {
        self.mean
    }

    pub(super) fn replace(&mut self, samples: &[f64]) {
        self.samples.clear();
        self.extend(samples);
    }

    pub(super) fn extend(&mut self, samples: &[f64]) {
        self.samples.extend(samples);
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        let samples = self.samples.make_contiguous();
        self.mean = samples.iter().sum::<f64>() / samples.len().max(1) as f64;
        self.logs = LogMoments::of(samples);
    }

    /// Returns whether `other` is faster than chance explains.
    pub(super) fn is_undercut_by(&self, other: LogMoments) -> bool {
        self.logs.mean - other.mean > self.chance(other)
    }

    /// Returns whether `other` is slower than chance explains.
    pub(super) fn is_exceeded_by(&self, other: LogMoments) -> bool {
        other.mean - self.logs.mean > self.chance(other)
    }

    /// Returns the factor, at least 1, by which queueing has multiplied the mean response time of `other`.
    pub(super) fn inflation(&self, other: LogMoments) -> f64 {
        let observed = other.mean - self.standard_error(other);
        // Finds the delay that gives the baseline the observed mean. The function is concave, so Newton's method
        // approaches it from below.
        let count = self.samples.len().max(1) as f64;
        let mut delay = 0.0;
        for _ in 0..NEWTON_STEPS_MAX {
            let delayed = || self.samples.iter().map(|sample| sample + JITTER_SECONDS + delay);
            let missing = observed - delayed().map(f64::ln).sum::<f64>() / count;
            if missing < 0.005 {
                break;
            }
            delay += missing * count / delayed().map(f64::recip).sum::<f64>();
        }
        // A delay that leaves the median where it was is a change of the slow requests, not a queue.
        let delay = delay.min(2.0 * (other.median - self.logs.median)).max(0.0);
        1.0 + delay / (self.mean + JITTER_SECONDS)
    }

    fn chance(&self, other: LogMoments) -> f64 {
        3.0 * self.standard_error(other) + 0.03
    }

    fn standard_error(&self, other: LogMoments) -> f64 {
        self.logs.standard_error(other)
    }
}

impl LogMoments {
    pub(super) fn of(samples: &[f64]) -> Self {
        let count = samples.len().max(1) as f64;
        let logs = samples.iter().map(|sample| (sample + JITTER_SECONDS).ln());
        let (sum, squares) = logs.fold((0.0, 0.0), |(sum, squares), log| (sum + log, squares + log * log));
        let mean = sum / count;
        let mut sorted = samples.to_vec();
        sorted.sort_unstable_by(f64::total_cmp);
        let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
        Self { mean, variance: (squares / count - mean * mean).max(0.0), count, median }
    }

    /// Returns whether the two differ by no more than chance explains.
    pub(super) fn resembles(self, other: Self) -> bool {
        (self.mean - other.mean).abs() < 1.5 * self.standard_error(other) + 0.05
    }

    /// Returns the standard error of the difference between the two means.
    fn standard_error(self, other: Self) -> f64 {
        (self.variance / self.count.max(1.0) + other.variance / other.count.max(1.0)).sqrt()
    }
}

const SAMPLES_MAX: usize = 128;
const NEWTON_STEPS_MAX: u32 = 12;
/// Added to every response time, so that the scheduling of threads does not look like a queue of very fast backends.
pub(super) const JITTER_SECONDS: f64 = 0.001;

#[cfg(test)]
mod tests {
    use super::*;

    fn baseline(samples: &[f64]) -> Baseline {
        let mut baseline = Baseline::default();
        baseline.replace(samples);
        baseline
    }

    #[test]
    fn inflation_is_the_delay_relative_to_the_mean() {
        let inflation = baseline(&[0.099; 32]).inflation(LogMoments::of(&[0.399; 32]));
        assert!((3.9..=4.0).contains(&inflation), "{inflation}");
    }

    #[test]
    fn more_slow_requests_are_not_a_queue() {
        let mix = |slow: usize| (0..64).map(|at| if at < slow { 0.2 } else { 0.002 }).collect::<Vec<_>>();
        let inflation = baseline(&mix(8)).inflation(LogMoments::of(&mix(16)));
        assert!(inflation < 1.1, "{inflation}");
    }
}
