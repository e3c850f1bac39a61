//! What the response times of one round say about the backends' queue and capacity.

use std::f64::consts::LN_2;

use graticule_node_atomics::Moment;

use super::baseline::{Delay, JITTER_SECONDS, Profile};

/// The result of a round.
#[derive(Debug)]
pub(super) struct Measurement<K> {
    pub(super) profile: Profile<K>,
    pub(super) concurrency: f64,
    /// The mean response time in seconds.
    pub(super) mean: f64,
    pub(super) delay: Delay,
    pub(super) at: Moment,
}

/// How many of this node's requests the backends served at once when they were last known to be full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedCapacity {
    pub requests: u32,
    pub at: Moment,
}

impl<K: Ord> Measurement<K> {
    #[expect(clippy::cast_sign_loss, reason = "the capacity is positive")]
    pub(super) fn observed(&self) -> ObservedCapacity {
        ObservedCapacity { requests: self.capacity().round() as u32, at: self.at }
    }

    /// Returns the delay in seconds, less an allowance for chance, which would otherwise leave the backends idle.
    fn likely_delay(&self) -> f64 {
        (self.delay.seconds - self.delay.standard_error / 2.0).max(0.0)
    }

    /// Returns the mean response time without the delay, in seconds.
    fn service_time(&self) -> f64 {
        let mean = self.mean + JITTER_SECONDS;
        (mean - self.likely_delay()).max(self.delay.usual).min(mean)
    }

    /// Returns the factor, at least 1, by which the delay has multiplied the mean response time.
    fn inflation(&self) -> f64 {
        (self.mean + JITTER_SECONDS) / self.service_time()
    }

    /// Returns whether there is a large delay that neither chance nor jitter explains.
    pub(super) fn is_delayed(&self) -> bool {
        self.inflation() >= INFLATION_CLEAR
            && self.delay.seconds > DELAY_SECONDS_MIN.max(2.5 * self.delay.standard_error)
    }

    pub(super) fn has_queue(&self) -> bool {
        self.likely_delay() > self.delay.usual * DELAY_SLIGHT
    }

    /// Returns whether responses are faster than `before`, as they are when a queue has become shorter.
    pub(super) fn has_relieved(&self, before: &Self) -> bool {
        let speedup = self.profile.speedup(&before.profile);
        speedup.map_or(self.mean < before.mean / 2.0, |(log, standard_error)| {
            log > RELIEF_LOG_MIN.max(3.0 * standard_error)
        })
    }

    /// Returns whether the response times of the two differ by no more than chance explains.
    pub(super) fn resembles(&self, other: &Self) -> bool {
        let speedup = self.profile.speedup(&other.profile);
        speedup.is_some_and(|(log, standard_error)| log.abs() < 1.5 * standard_error + 0.03)
    }

    /// Returns whether a cut has left the response times as they were `before`, with enough samples to tell.
    pub(super) fn refutes(&self, before: &Self) -> bool {
        let speedup = self.profile.speedup(&before.profile);
        speedup.is_some_and(|(log, standard_error)| {
            log.abs() < 3.0 * standard_error + 0.03 && log + 2.0 * standard_error < LN_2
        })
    }

    /// Returns how many requests the backends have served at once.
    pub(super) fn capacity(&self) -> f64 {
        self.concurrency / self.inflation()
    }

    /// Returns how many requests should queue in the backends, so that these stay busy. They are fewer if they are much
    /// slower than those of a neighbour, which waits behind them.
    pub(super) fn margin(&self) -> f64 {
        let tolerance = (self.delay.usual * SLOWER_FACTOR_MAX / self.service_time()).clamp(0.1, 1.0);
        (self.capacity() * QUEUE_SHARE + QUEUE_REQUESTS) * tolerance
    }

    /// Returns a limit that would shorten a queue beyond doubt.
    pub(super) fn trial_limit(&self) -> f64 {
        let is_harmful = self.delay.seconds > self.delay.usual * 4.0;
        let limit = self.target().min(self.concurrency / if is_harmful { 4.0 } else { 2.0 });
        limit.max(TRIAL_LIMIT_MIN.min(self.concurrency / 2.0)).max(1.0)
    }

    /// Returns the limit that keeps the backends just busy.
    pub(super) fn target(&self) -> f64 {
        self.capacity() + self.margin()
    }
}

/// The queue that one node keeps in the backends, so that they stay busy: a share of its requests, and a constant,
/// which lets the limits of several nodes converge.
const QUEUE_SHARE: f64 = 0.08;
const QUEUE_REQUESTS: f64 = 0.5;
/// That queue shrinks if the mean request takes more than this multiple of a neighbour's.
const SLOWER_FACTOR_MAX: f64 = 3.0;
/// The share of the usual response time from which a delay counts as a queue.
const DELAY_SLIGHT: f64 = 0.04;
/// The inflation and the delay from which a round counts as delayed.
pub(super) const INFLATION_CLEAR: f64 = 1.5;
pub(super) const DELAY_SECONDS_MIN: f64 = 0.005;

/// A trial at least halves the concurrency. It cuts further only down to this limit, to get its samples soon.
const TRIAL_LIMIT_MIN: f64 = 8.0;
/// The logarithm of the factor by which a trial must speed responses up.
const RELIEF_LOG_MIN: f64 = 0.2;
