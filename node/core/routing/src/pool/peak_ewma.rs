//! Peak EWMA: estimates the latency of a backend with a moving average that follows peaks immediately.

use std::time::Duration;

use graticule_node_atomics::Moment;

/// One worker's estimate of the latency of one backend.
///
/// A response that takes longer than the estimate raises it immediately. With faster responses, the
/// estimate falls to their mean, which it reaches after [`MEMORY`](Self::MEMORY), regardless of the
/// height of the peak. A backend that is avoided gives no responses, so its latency is unknown again
/// after the same time. It then gets one request as a trial, and another one only after
/// [`TRIAL`](Self::TRIAL) or a response.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct PeakEwma {
    /// The last latency above the estimate, in microseconds.
    peak: f32,
    /// When the peak was recorded.
    peak_at: Moment,
    /// The mean latency since the peak.
    mean: Option<f32>,
    /// When the last latency was recorded; `None` before the first.
    at: Option<Moment>,
    /// When the last trial began, if there has been no response since.
    tried: Option<Moment>,
    /// The number of trials since the last response that was no failure.
    trials: u8,
}

impl PeakEwma {
    /// How long a latency affects the estimate.
    pub const MEMORY: Duration = Duration::from_secs(10);

    /// Minimum time between two trials of a backend that does not respond.
    pub const TRIAL: Duration = Duration::from_secs(1);

    /// Minimum latency that a failed request counts as. A broken backend is often the fastest of all.
    pub const FAILURE: Duration = Duration::from_secs(1);

    /// Records that a request is sent.
    pub fn request_sent(&mut self, now: Moment) {
        if self.expected(now).is_none() {
            self.tried = Some(now);
            self.trials = self.trials.saturating_add(1);
        }
    }

    /// Records a response that began `latency` after its request.
    pub fn answered(&mut self, latency: Duration, now: Moment) {
        // The latency must not be 0, because it is multiplied by the number of requests in flight.
        let latency = micros(latency).max(1.0);
        if self.remembered(now).is_some_and(|expected| latency < expected) {
            let decay = decay(self.at.map_or(Duration::ZERO, |at| now.since(at)));
            self.mean = Some(self.mean.map_or(latency, |mean| mean * decay + latency * (1.0 - decay)));
        } else {
            self.peak = latency;
            self.peak_at = now;
            self.mean = None;
        }
        self.at = Some(now);
        self.tried = None;
        self.trials = 0;
    }

    /// Records a request that failed after `latency`.
    pub fn failed(&mut self, latency: Duration, now: Moment) {
        let trials = self.trials;
        self.answered(latency.max(Self::FAILURE), now);
        self.trials = trials;
    }

    /// Records a response that rejects its request. That takes no work, so it never lowers the estimate.
    pub fn rejected(&mut self, latency: Duration, now: Moment) {
        if self.remembered(now).is_none_or(|expected| micros(latency) >= expected) {
            self.answered(latency, now);
        }
    }

    /// Records a request that was given up after `latency`. If the backend was silent for most of that time, it is put on
    /// trial: to avoid it would only postpone the failures that eject it.
    pub fn timed_out(&mut self, latency: Duration, now: Moment) {
        if self.at.is_some_and(|at| now.since(at) < latency / 2) {
            self.failed(latency, now);
        } else {
            self.at = None;
        }
    }

    /// Returns the estimate in microseconds; `None` if the latency is unknown and a request should be
    /// sent as a trial.
    #[inline]
    pub fn expected(&self, now: Moment) -> Option<f32> {
        let pause = if self.trials < QUICK_TRIALS_MAX { Self::TRIAL } else { Self::MEMORY };
        let on_trial = || self.tried.filter(|tried| now.since(*tried) < pause);
        // During a trial, it is unknown whether the backend responds at all.
        self.remembered(now).or_else(|| on_trial().map(|_| micros(Self::FAILURE)))
    }

    fn remembered(&self, now: Moment) -> Option<f32> {
        self.at.filter(|at| now.since(*at) < Self::MEMORY)?;
        let Some(mean) = self.mean else { return Some(self.peak) };
        let passed = micros(now.since(self.peak_at)) / micros(Self::MEMORY);
        Some(mean + (self.peak - mean).max(0.0) * (1.0 - passed).max(0.0))
    }
}

/// Returns whether the first of two backends is at least as good as the second, given their estimates
/// and requests in flight. The lower product of estimate and requests, including the new one, is better.
/// A backend without an estimate is better than one with an estimate, so that it is tried; of two
/// without, the one with fewer requests.
pub(super) fn first_is_better(first: (Option<f32>, u32), second: (Option<f32>, u32)) -> bool {
    let busy = |requests: u32| requests as f32 + 1.0;
    match (first.0, second.0) {
        (Some(one), Some(other)) => one * busy(first.1) <= other * busy(second.1),
        (None, None) => first.1 <= second.1,
        (known, _) => known.is_none(),
    }
}

/// Decides between two random backends if one serves far fewer of its requests, which makes it look fast and idle. It
/// competes only if it was drawn first, and if `is_its_turn`. So it gets less than its share, but can show its recovery.
pub(super) fn first_serves_more(
    first_unserved: f32,
    second_unserved: f32,
    is_its_turn: bool,
) -> Option<bool> {
    if second_unserved > first_unserved + UNSERVED_MARGIN {
        Some(true)
    } else {
        (first_unserved > second_unserved + UNSERVED_MARGIN && !is_its_turn).then_some(false)
    }
}

/// Returns the weight of older latencies after `passed`: close to `exp(-passed / MEMORY)`, but cheaper
/// to compute.
fn decay(passed: Duration) -> f32 {
    let parts = micros(passed) / micros(PeakEwma::MEMORY);
    1.0 / (1.0 + parts + parts * parts / 2.0)
}

/// Returns a duration in microseconds. Numbers of 128 bits take much longer to convert.
fn micros(duration: Duration) -> f32 {
    duration.as_micros() as u64 as f32
}

/// As many as eject a backend by default. Further trials of one that hangs would only cost more requests.
const QUICK_TRIALS_MAX: u8 = 5;
/// Smaller differences between the shares of unserved requests are chance.
const UNSERVED_MARGIN: f32 = 0.3;

#[cfg(test)]
mod tests;
