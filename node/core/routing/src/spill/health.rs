//! The state machine that derives the [`Weight`] of one tenant's pool in one region from the samples of one node.
//!
//! ```text
//! healthy --bad results--> suspect --another region does better--> spilling --the share is back at 100 %--> healthy
//! ```

use std::time::Duration;

use graticule_node_base::RegionIndex;
use graticule_node_base::backoff::Backoff;
use graticule_node_shared::Moment;

use super::baseline::Baseline;
use super::sample::{Progress, Sample};
use super::throttle::Throttle;
use super::trial::{GRACE, Standing, Trial};
use super::weight::{Cause, Shift, Weight};
use super::window::{AGE_MAX, Grade, Tally, Window};

/// The health of a pool. Pass it the samples of a tick, and then call [`handle_tick`](Self::handle_tick) with the same time.
#[derive(Debug)]
pub(crate) struct RegionHealth {
    phase: Phase,
    window: Window,
    /// By the hash of the endpoint, each with the tick in which it has last learned.
    baselines: [(Baseline, Moment); BASELINES],
    /// Of all endpoints. A region without traffic of its own must notice a queue before it knows each of them.
    overall: Baseline,
    /// When a response last took no longer than usual, which shows that there was no queue.
    unqueued_at: Moment,
    /// The results since the region became suspect.
    incident: Tally,
    /// The smoothed wait of late requests.
    late_wait_s: f32,
    /// The smoothed share of [rejections](Progress::Rejected) among the responses that are no failures.
    rejected_share: f32,
    trials: Vec<Trial>,
    /// Limits the requests that are spilled to this region, with the time of the last one.
    admission: Option<(Throttle, Moment)>,
    /// The smoothed number of graded requests, including those that were spilled to other regions.
    per_s: f32,
    /// How often the region has lost nearly all of its traffic since it was last healthy for long.
    collapses: u32,
    /// Since when a pool that was busy has had no usable backend.
    down_since: Option<Moment>,
    created_at: Moment,
    sampled_at: Moment,
    /// When results were last bad enough to act on.
    bad_at: Moment,
    /// The number of results since then.
    good_streak: f32,
}

/// What is known about a pool apart from its requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PoolFacts {
    /// The share of its backends that are usable, by weight.
    pub(crate) usable: f32,
    /// Whether other tenants use it, too.
    pub(crate) is_shared: bool,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Healthy,
    Suspect(Suspicion),
    Spilling(Spill),
}

#[derive(Debug, Clone, Copy)]
struct Suspicion {
    since: Moment,
    /// The number of ticks with bad results. A single stall has one or two.
    bad_ticks: u32,
    /// Since when some requests are spilled to compare other regions.
    trial_since: Option<Moment>,
}

#[derive(Debug, Clone, Copy)]
struct Spill {
    throttle: Throttle,
    cause: Cause,
    is_collapsed: bool,
    /// When another region has last served a spilled request.
    relieved_at: Moment,
    /// The smoothed share of the spilled requests that other regions take; `None` until they have served one.
    taken: Option<f32>,
}

impl RegionHealth {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            phase: Phase::Healthy,
            window: Window::default(),
            baselines: Default::default(),
            overall: Baseline::default(),
            unqueued_at: now,
            incident: Tally::default(),
            late_wait_s: 0.0,
            rejected_share: 0.0,
            trials: Vec::new(),
            admission: None,
            per_s: 0.0,
            collapses: 0,
            down_since: None,
            created_at: now,
            sampled_at: now,
            bad_at: now,
            good_streak: 0.0,
        }
    }

    /// Handles a sample of a request that was sent to this region. `is_spilled` says that its first choice was another one.
    pub(crate) fn handle_sample(&mut self, sample: Sample, is_spilled: bool, now: Moment) {
        if is_spilled {
            self.admission.get_or_insert((Throttle::new(1.0, now), now)).1 = now;
        }
        let thresholds = self.baselines[baseline_of(sample)].0.thresholds();
        let thresholds = thresholds.or_else(|| self.admission.and(self.overall.thresholds()));
        let waited_s = sample.waited.map(|waited| waited.as_secs_f32());
        let strain = thresholds.zip(waited_s).map_or(0.0, |(thresholds, s)| thresholds.strain(s));
        if let Some(grade) = grade(sample, thresholds.map(|thresholds| thresholds.late_s), strain) {
            self.window.push(sample.source, grade, now);
            self.count(now);
        }
        if sample.progress.is_answered() {
            let is_rejected = sample.progress == Progress::Rejected;
            self.rejected_share += (f32::from(is_rejected) - self.rejected_share) * SMOOTHING / 2.0;
        }
        let Some(waited_s) = waited_s else { return };
        if strain >= 1.0 && !self.window.is_outlier(sample.source) {
            self.late_wait_s += (waited_s - self.late_wait_s) * SMOOTHING;
        }
        if sample.progress == Progress::Succeeded {
            if self.overall.thresholds().is_none_or(|overall| overall.strain(waited_s) == 0.0) {
                self.unqueued_at = now;
            }
            self.learn(baseline_of(sample), waited_s, now);
        }
    }

    /// Handles a sample of a request that was spilled from this region to `region`.
    pub(crate) fn handle_spilled(&mut self, sample: Sample, region: RegionIndex, now: Moment) {
        // A distant region may be late by the standards of this one, and yet twice as fast.
        let thresholds = self.baselines[baseline_of(sample)].0.thresholds();
        let late_s = thresholds.map(|own| (self.late_wait_s / 2.0).clamp(own.late_s, 3.0 * own.late_s));
        let is_about_errors = self.cause() == Cause::Errors;
        let late_s = if is_about_errors { late_s.map(|late_s| 3.0 * late_s) } else { late_s };
        let strain =
            thresholds.zip(sample.waited).map_or(0.0, |(own, waited)| own.strain(waited.as_secs_f32()));
        let grade = match (&mut self.phase, sample.progress) {
            (Phase::Healthy, _) => None,
            (Phase::Suspect(_), Progress::Declined) => Some(Grade::Failed),
            (Phase::Spilling(spill), Progress::Succeeded | Progress::Rejected) => {
                spill.relieved_at = now;
                spill.taken = Some(spill.taken.map_or(1.0, |taken| taken + (1.0 - taken) * SMOOTHING));
                grade(sample, late_s, strain)
            }
            (Phase::Spilling(spill), Progress::Declined) => {
                spill.taken = spill.taken.map(|taken| taken - taken * SMOOTHING);
                None
            }
            _ => grade(sample, late_s, strain),
        };
        let Some(grade) = grade else { return };
        self.count(now);
        if self.window.is_outlier(sample.source) {
            return;
        }
        // Successes are known sooner than late responses, and would win every trial if they counted at once.
        let delay = match late_s.zip(sample.waited) {
            Some((late_s, waited)) if !is_about_errors => {
                Duration::from_secs_f32(late_s).saturating_sub(waited)
            }
            _ => Duration::ZERO,
        };
        let at = self.trials.iter().position(|trial| trial.region == region).unwrap_or_else(|| {
            self.trials.push(Trial::new(region, now));
            self.trials.len() - 1
        });
        let trial = &mut self.trials[at];
        if let Some(grade) = trial.weigh_rejection(sample.progress, grade, self.rejected_share) {
            trial.push(grade, now + delay);
        }
    }

    pub(crate) fn handle_tick(&mut self, pool: PoolFacts, now: Moment) {
        let fresh = self.window.close_tick(now);
        self.per_s *= 1.0 - TICK.as_secs_f32() / RATE_MEMORY_S;
        self.good_streak += fresh.all;
        self.incident.absorb(fresh);
        for trial in &mut self.trials {
            trial.judge(self.incident, now);
        }
        self.update_admission(fresh, now);
        if now.since(self.created_at) < WARM_UP {
            return;
        }
        self.phase = match (self.spill_for_backends(pool, fresh, now), self.phase) {
            (Some(spill), _) => Phase::Spilling(spill),
            (None, Phase::Healthy) => self.after_healthy(fresh, now),
            (None, Phase::Suspect(suspicion)) => self.after_suspect(suspicion, pool, fresh, now),
            (None, Phase::Spilling(spill)) => self.after_spilling(spill, pool, fresh, now),
        };
    }

    pub(crate) fn weight(&self, now: Moment) -> Weight {
        let admitted = self.admission.map(|(throttle, _)| percent(throttle.share()));
        let healthy = Weight { accepted: admitted.unwrap_or(100), ..Weight::FULL };
        let no_better = self.trials.iter().filter(|trial| trial.is_lost()).map(|trial| trial.region);
        match self.phase {
            Phase::Healthy | Phase::Suspect(Suspicion { trial_since: None, .. }) => healthy,
            Phase::Suspect(Suspicion { trial_since: Some(since), .. }) => {
                let kept = percent(1.0 - self.trial_share());
                let lacks_requests = now.since(since) >= STICKY_TRIAL_DELAY;
                let kept_sticky = if lacks_requests { kept } else { 100 };
                let accepted = admitted.unwrap_or(0);
                Weight { kept, kept_sticky, accepted, no_better: no_better.collect(), shift: None }
            }
            Phase::Spilling(Spill { throttle, cause, taken, .. }) => {
                let share = throttle.share().max(self.floor());
                let is_recovering = cause == Cause::Recovering;
                Weight {
                    kept: percent(share),
                    kept_sticky: if is_recovering { 100 } else { percent(STICKY_FACTOR * share) },
                    accepted: if is_recovering { percent(share).min(healthy.accepted) } else { 0 },
                    no_better: no_better.collect(),
                    shift: taken.map(|taken| Shift { percent: percent(taken * (1.0 - share)), cause }),
                }
            }
        }
    }

    /// Returns whether nothing worth keeping is known. If room is short, that includes pools with too few requests to judge.
    pub(crate) fn is_dispensable(&self, is_room_short: bool, now: Moment) -> bool {
        let is_quiet = self.per_s < 0.2 && matches!(self.phase, Phase::Healthy) && self.down_since.is_none();
        now.since(self.sampled_at) >= MEMORY || is_room_short && is_quiet
    }

    /// Updates a baseline, unless a throttle keeps a queue short: then latency is what the throttle makes it.
    fn learn(&mut self, position: usize, latency_s: f32, now: Moment) {
        let (baseline, learned_at) = &mut self.baselines[position];
        // One sample for each tick makes a baseline last for minutes at any rate.
        if std::mem::replace(learned_at, now) == now && baseline.thresholds().is_some() {
            return;
        }
        let is_unqueued = now.since(self.unqueued_at) <= TICK;
        match self.phase {
            Phase::Healthy if self.admission.is_none() || baseline.is_young() && is_unqueued => {}
            Phase::Suspect(_) if baseline.thresholds().is_none() && is_unqueued => {}
            Phase::Suspect(suspicion) if now.since(suspicion.since) > AGE_MAX => {}
            _ => return,
        }
        baseline.learn(latency_s);
        if self.admission.is_none() || self.overall.thresholds().is_none() {
            self.overall.learn(latency_s);
        }
    }

    fn after_healthy(&mut self, fresh: Tally, now: Moment) -> Phase {
        if now.since(self.bad_at) >= MEMORY {
            self.collapses = 0;
            self.trials = Vec::new();
        }
        if fresh.bad() == 0.0 || self.window.latest(now, is_alarming).is_none() {
            return Phase::Healthy;
        }
        // The results that have raised the suspicion are selected for being bad, so most are left out of the comparison.
        self.incident = fresh;
        self.note_bad(now);
        self.trials.iter_mut().for_each(|trial| trial.reopen(now));
        Phase::Suspect(Suspicion { since: now, bad_ticks: 1, trial_since: None })
    }

    fn after_suspect(
        &mut self,
        mut suspicion: Suspicion,
        pool: PoolFacts,
        fresh: Tally,
        now: Moment,
    ) -> Phase {
        let Tally { failed, late, all, .. } = self.incident;
        let has_faded = failed < FAILED_SHARE_MIN * all && late < LATE_SHARE_MIN * all * 0.75;
        let is_over = fresh.bad() == 0.0 && self.has_convincing_streak();
        if has_faded && all >= 16.0 || is_over || now.since(self.bad_at) >= AGE_MAX {
            return Phase::Healthy;
        }
        for trial in self.trials.iter_mut().filter(|trial| trial.is_lost()) {
            trial.reopen(now);
            suspicion.trial_since = suspicion.trial_since.and(Some(now));
        }
        if fresh.bad() == 0.0 {
            return Phase::Suspect(suspicion);
        }
        self.note_bad(now);
        if self.trials.iter().any(|trial| trial.standing == Standing::Better) {
            let level = (1.0 - self.trial_share()).min(PROVEN_LEVEL);
            return self.after_spilling(Spill::new(level, self.cause(), now), pool, fresh, now);
        }
        // A queue that others have caused is first left to fair sharing, or to the admission of spilled requests.
        let may_be_others = self.cause() == Cause::Latency && (pool.is_shared || self.admission.is_some());
        suspicion.bad_ticks = suspicion.bad_ticks.saturating_add(1);
        let has_traffic = || self.window.latest(now, |tally| tally.all >= RECENT_RESULTS_MIN).is_some();
        if suspicion.bad_ticks >= BAD_TICKS_MIN
            && has_traffic()
            && (!may_be_others || now.since(suspicion.since) >= GRACE)
        {
            suspicion.trial_since.get_or_insert(now);
        }
        Phase::Suspect(suspicion)
    }

    fn after_spilling(&mut self, mut spill: Spill, pool: PoolFacts, fresh: Tally, now: Moment) -> Phase {
        let others = self.trials.iter().filter(|trial| !trial.is_lost());
        let failed_elsewhere = others.map(|trial| trial.results.share(trial.results.failed)).reduce(f32::max);
        let is_futile = failed_elsewhere.is_none() && !self.trials.is_empty();
        let fresh = self.without_usual_failures(fresh, 0.04 + 2.0 * failed_elsewhere.unwrap_or(0.0));
        let hold = HOLD.delay(self.collapses.saturating_sub(1));
        let may_rise = !spill.is_collapsed || now.since(self.bad_at) >= hold && self.good_streak >= 3.0;
        spill.throttle.update(fresh, self.floor(), may_rise, now);

        if fresh.failed > 0.0 || fresh.strain > 0.0 && spill.throttle.is_strained() {
            self.note_bad(now);
            spill.cause = if pool.has_lost_backends() { Cause::LostBackends } else { self.cause() };
            if spill.throttle.share() < COLLAPSED_LEVEL && !spill.is_collapsed {
                spill.is_collapsed = true;
                self.collapses += 1;
            }
        } else if now.since(self.bad_at) >= RECOVERY_TIME && self.good_streak >= RECOVERY_RESULTS {
            spill.cause = Cause::Recovering;
        }
        spill.is_collapsed &= spill.throttle.share() < 2.0 * COLLAPSED_LEVEL;
        if spill.throttle.is_open() || is_futile || now.since(spill.relieved_at) >= UNRELIEVED_MAX {
            return Phase::Healthy;
        }
        Phase::Spilling(spill)
    }

    /// Returns a spill that needs no trial: a busy pool is back after an outage, or what is left of it has a queue.
    fn spill_for_backends(&mut self, pool: PoolFacts, fresh: Tally, now: Moment) -> Option<Spill> {
        if pool.usable == 0.0 {
            if self.per_s >= BUSY_PER_S && self.down_since.is_none() {
                self.down_since = Some(now);
            }
            if self.down_since.is_some() {
                self.sampled_at = now;
            }
            return None;
        }
        if let Some(since) = self.down_since.take() {
            self.collapses += 1;
            self.note_bad(now);
            self.trials.clear();
            // One short outage is a restart.
            let is_collapsed = self.collapses > 1;
            let spill = Spill { is_collapsed, ..Spill::new(COLLAPSED_LEVEL, Cause::Recovering, now) };
            return (is_collapsed || now.since(since) >= OUTAGE_MIN).then_some(spill);
        }
        let has_queue =
            |tally: Tally| tally.strain >= 2.0 + 0.25 * tally.all && tally.all > fresh.all.max(5.0);
        let is_needed = pool.has_lost_backends()
            && fresh.strain > 0.0
            && !matches!(self.phase, Phase::Spilling(_))
            && self.admission.is_none()
            && !self.trials.iter().any(Trial::is_lost)
            && self.window.latest(now, has_queue).is_some();
        is_needed.then(|| {
            self.note_bad(now);
            Spill::new(OVERPROVISIONING * pool.usable, Cause::LostBackends, now)
        })
    }

    fn update_admission(&mut self, fresh: Tally, now: Moment) {
        let Some((mut throttle, last_at)) = self.admission else { return };
        throttle.update(self.without_usual_failures(fresh, FAILED_SHARE_MIN), FLOOR_MIN, true, now);
        self.admission = (now.since(last_at) < AGE_MAX).then_some((throttle, last_at));
    }

    fn without_usual_failures(&self, fresh: Tally, usual_share: f32) -> Tally {
        let is_usual = |total: Tally| total.failed <= 1.0 + usual_share * total.all;
        if fresh.failed > 0.0 && is_usual(self.window.total()) {
            Tally { failed: 0.0, ..fresh }
        } else {
            fresh
        }
    }

    /// Returns whether so many good results in a row would be unlikely if the incident lasted.
    fn has_convincing_streak(&self) -> bool {
        let before = (self.incident.all - self.good_streak).max(self.incident.bad()) + 2.0;
        self.good_streak * self.incident.bad() / before >= 6.0
    }

    fn cause(&self) -> Cause {
        if self.incident.failed > self.incident.strain { Cause::Errors } else { Cause::Latency }
    }

    fn trial_share(&self) -> f32 {
        (TRIAL_PER_S / self.per_s).clamp(FLOOR_MIN, TRIAL_SHARE_MAX)
    }

    /// Returns the share that stays in any case, so that a recovery is noticed.
    fn floor(&self) -> f32 {
        (FLOOR_PER_S / self.per_s).clamp(FLOOR_MIN, FLOOR_MAX)
    }

    fn count(&mut self, now: Moment) {
        self.per_s += 1.0 / RATE_MEMORY_S;
        self.sampled_at = now;
    }

    fn note_bad(&mut self, now: Moment) {
        self.bad_at = now;
        self.good_streak = 0.0;
    }
}

impl Spill {
    fn new(level: f32, cause: Cause, now: Moment) -> Self {
        Self {
            throttle: Throttle::new(level, now),
            cause,
            is_collapsed: false,
            relieved_at: now,
            taken: None,
        }
    }
}

impl PoolFacts {
    fn has_lost_backends(self) -> bool {
        OVERPROVISIONING * self.usable < 1.0
    }
}

/// Returns `None` if it is too early to tell, or if an earlier sample of the attempt was late. Its timeout may come
/// long after the region has recovered.
fn grade(sample: Sample, late_s: Option<f32>, strain: f32) -> Option<Grade> {
    let is_late = |waited: Duration| late_s.is_some_and(|late_s| waited.as_secs_f32() >= late_s);
    match sample.progress {
        _ if is_late(sample.waited_before) => None,
        Progress::Failed => Some(Grade::Failed),
        _ if sample.waited.is_some_and(is_late) => Some(Grade::Late),
        // With a short deadline, no request waits for long enough to be late.
        Progress::Abandoned if strain > 0.0 => Some(Grade::Late),
        Progress::Succeeded | Progress::Rejected => Some(Grade::Served(strain)),
        Progress::Unanswered | Progress::Abandoned | Progress::Declined => None,
    }
}

fn is_alarming(tally: Tally) -> bool {
    tally.failed >= FAILED_EXCESS_MIN + FAILED_SHARE_MIN * tally.all
        || tally.late >= LATE_EXCESS_MIN + LATE_SHARE_MIN * tally.all
}

fn baseline_of(sample: Sample) -> usize {
    usize::from(sample.source.endpoint) % BASELINES
}

#[expect(clippy::cast_sign_loss, reason = "the share is clamped")]
fn percent(share: f32) -> u8 {
    (100.0 * share.clamp(0.0, 1.0)).round() as u8
}

/// How often workers hand their samples over, and weights change.
pub const TICK: Duration = Duration::from_millis(250);
const BASELINES: usize = 16;
const SMOOTHING: f32 = 1.0 / 16.0;
const RATE_MEMORY_S: f32 = 2.0;
/// The first requests after a start meet cold caches and open connections.
const WARM_UP: Duration = Duration::from_secs(5);
/// How long baselines outlast the last request, and how long collapses are held against a region.
const MEMORY: Duration = Duration::from_mins(10);

/// A region is suspect if its bad results exceed one of these shares by the corresponding number.
const FAILED_SHARE_MIN: f32 = 0.1;
const LATE_SHARE_MIN: f32 = 0.4;
const FAILED_EXCESS_MIN: f32 = 4.5;
const LATE_EXCESS_MIN: f32 = 3.0;
/// A few requests a minute do not reach this, even if they come in a cluster.
const RECENT_RESULTS_MIN: f32 = 10.0;
const BAD_TICKS_MIN: u32 = 3;
const TRIAL_PER_S: f32 = 20.0;
const TRIAL_SHARE_MAX: f32 = 0.4;
/// After this time, a trial also uses requests with an affinity cookie, because there may be no others.
const STICKY_TRIAL_DELAY: Duration = Duration::from_secs(3);
const STICKY_FACTOR: f32 = 3.0;

/// The most that a region keeps once another has proved better.
const PROVEN_LEVEL: f32 = 0.6;
const FLOOR_PER_S: f32 = 0.5;
const FLOOR_MIN: f32 = 0.02;
const FLOOR_MAX: f32 = 0.08;
const COLLAPSED_LEVEL: f32 = 0.1;
/// How long a collapsed region must serve well before its share rises. It doubles with each collapse.
const HOLD: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(256));
/// A region is reported as recovering after this time and this many results without a bad one.
const RECOVERY_TIME: Duration = Duration::from_secs(15);
const RECOVERY_RESULTS: f32 = 20.0;
/// A spill ends if no other region has served a request for this long.
const UNRELIEVED_MAX: Duration = Duration::from_mins(1);

/// As in Envoy, a pool is assumed to have this much more capacity than it needs.
const OVERPROVISIONING: f32 = 1.4;
const BUSY_PER_S: f32 = 5.0;
const OUTAGE_MIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
