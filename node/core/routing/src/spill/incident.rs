//! Classifies the trouble of a pool as errors, slow responses or hanging requests, and compares it with the pool's usual
//! share of failures.

use graticule_node_atomics::Moment;

use super::sample::{Kind, Progress, Sample};
use super::weight::Cause;
use super::window::{Tallies, Tally, Window};

/// The results of a pool since it became suspect, and its usual shares of failures and rejections.
#[derive(Debug, Clone, Default)]
pub(super) struct Incident {
    /// Since the pool became suspect.
    pub(super) results: Tallies,
    /// Above 1, the pool hangs. See [`LOST`].
    loss: f32,
    /// Whether the last failure was in a body.
    pub(super) breaks_bodies: bool,
    usual_failures: Mean,
    /// The share of [rejections](Progress::Rejected) among the answers, for each kind of request.
    usual_rejections: [Mean; 3],
}

/// A moving average that begins as a plain one.
#[derive(Debug, Clone, Copy, Default)]
struct Mean {
    value: f32,
    samples: f32,
}

impl Incident {
    /// Returns the state of a part of the pool.
    pub(super) fn of_part(&self, usual_failures: f32) -> Self {
        let usual_failures =
            Mean { value: usual_failures.max(self.usual_failures.value), samples: FAILURE_MEMORY_TICKS };
        Self { usual_failures, usual_rejections: self.usual_rejections, ..Self::default() }
    }

    pub(super) fn handle_sample(&mut self, sample: Sample, late_s: Option<f32>, strain: f32) {
        if matches!(sample.progress, Progress::Failed | Progress::Unavailable | Progress::Broken) {
            self.breaks_bodies = sample.progress == Progress::Broken;
        }
        let hang_s = late_s.map_or(f32::INFINITY, |late_s| HANG_S_MIN.max(2.0 * late_s));
        let begins_to_hang = sample.waited_before.as_secs_f32() < hang_s
            && sample.waited.is_some_and(|waited| waited.as_secs_f32() >= hang_s);
        let loss = match sample.progress {
            Progress::Succeeded | Progress::Rejected => {
                let is_rejected = sample.progress == Progress::Rejected;
                self.usual_rejections[sample.source.kind() as usize]
                    .add(is_rejected.into(), REJECTION_MEMORY);
                0.0
            }
            Progress::Abandoned | Progress::Failed | Progress::Unavailable if strain > 0.0 => LOST,
            Progress::Unanswered if begins_to_hang => OVERDUE,
            _ => return,
        };
        self.loss += (loss - self.loss) * LOSS_SMOOTHING;
    }

    /// Learns from the results of a tick in which the pool has had all its traffic. The first few set the standard, and
    /// later errors become usual only slowly.
    pub(super) fn learn(&mut self, fresh: Tally) {
        if fresh.all > 0.0 {
            if self.usual_failures.samples >= FIRST_TICKS {
                self.usual_failures.samples = FAILURE_MEMORY_TICKS;
            }
            self.usual_failures.add(fresh.share(fresh.failed), FAILURE_MEMORY_TICKS);
        }
    }

    pub(super) fn cause(&self) -> Cause {
        let total = self.results.total();
        if total.failed > total.strain { Cause::Errors } else { Cause::Latency }
    }

    /// Returns whether clients go without a useful response, and do not just wait for it.
    pub(super) fn is_failing(&self) -> bool {
        self.cause() == Cause::Errors || self.is_hanging()
    }

    pub(super) fn is_hanging(&self) -> bool {
        self.loss > 1.0
    }

    /// Returns whether the incident consists of errors that the pool has had for minutes, or from the start.
    pub(super) fn is_usual(&self, window: &Window, now: Moment) -> bool {
        let usual = (2.0 * self.usual_failures.value + FAILURE_MARGIN).min(USUAL_FAILURES_MAX);
        let is_unusual = |recent: Tally| recent.failed > usual * recent.all + FAILURES_BY_CHANCE;
        self.cause() == Cause::Errors && window.latest(now, is_unusual).is_none()
    }

    pub(super) fn usual_rejections(&self, kind: Kind) -> f32 {
        self.usual_rejections[kind as usize].value
    }

    /// Returns the kind of request that trials and probes use: the safest to move among those that show the incident. Kinds
    /// that are frequent by their `rates` are preferred.
    pub(super) fn witness(&self, rates: [f32; 3]) -> Kind {
        let bad_share = |kind| {
            Some(self.results.of(kind)).filter(|tally| tally.all > 0.0).map(|tally| tally.bad() / tally.all)
        };
        let worst = Kind::ALL.into_iter().filter_map(bad_share).fold(0.0, f32::max);
        let is_frequent = |kind: Kind| rates[kind as usize] >= WITNESS_SHARE_MIN * rates.iter().sum::<f32>();
        let mut witnesses =
            Kind::ALL.into_iter().filter(|kind| bad_share(*kind).is_none_or(|share| share >= worst / 2.0));
        let rare = witnesses.clone().find(|kind| bad_share(*kind).is_some()).unwrap_or(Kind::Read);
        witnesses.find(|kind| is_frequent(*kind)).unwrap_or(rare)
    }
}

impl Mean {
    fn add(&mut self, value: f32, memory: f32) {
        self.samples = (self.samples + 1.0).min(memory);
        self.value += (value - self.value) / self.samples;
    }
}

/// A pool hangs if a third of its requests are given up or time out after an unusual wait.
const LOST: f32 = 3.0;
/// It also hangs if four fifths wait for very long. Fewer may be long polls.
const OVERDUE: f32 = 1.25;
const HANG_S_MIN: f32 = 10.0;
const LOSS_SMOOTHING: f32 = 1.0 / 16.0;
/// At least two minutes.
const FAILURE_MEMORY_TICKS: f32 = 480.0;
const FIRST_TICKS: f32 = 16.0;
const FAILURE_MARGIN: f32 = 0.1;
const FAILURES_BY_CHANCE: f32 = 5.0;
const USUAL_FAILURES_MAX: f32 = 0.75;
const REJECTION_MEMORY: f32 = 32.0;
const WITNESS_SHARE_MIN: f32 = 0.1;
