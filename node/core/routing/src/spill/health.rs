//! The state machine that derives the [`Weight`] of some requests in one region from the samples of one node.
//!
//! ```text
//! healthy --bad results--> suspect --another region does better--> spilling --the share is back at 100 %--> healthy
//! ```

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;

use super::admission::Admission;
use super::incident::Incident;
use super::latency::{Latencies, grade};
use super::sample::{Kind, Progress, Sample};
use super::trial::{GRACE, Standing, Trial};
use super::weight::{Cause, Weight, percent};
use super::window::{AGE_MAX, Grade, Tallies, Tally, Window};

mod spill;
mod verdict;

use spill::Spill;
pub(crate) use verdict::Verdict;

/// The health of one pool, or of a part of its traffic, as this node measures it.
///
/// Pass it the samples of a tick, and then call [`handle_tick`](Self::handle_tick) with the same time.
#[derive(Debug)]
pub(super) struct RegionHealth {
    phase: Phase,
    window: Window,
    latencies: Latencies,
    incident: Incident,
    /// The smoothed wait of late requests.
    late_wait_s: f32,
    trials: Vec<Trial>,
    admission: Option<Admission>,
    /// The kind of request that trials and probes use.
    witness: Kind,
    /// The smoothed number of graded requests of each kind, including those that were spilled to other regions.
    rates: [f32; 3],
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
    /// Whether writes and sessions may move for mere slowness.
    pub(crate) is_interchangeable: bool,
    /// Whether bad results may raise a suspicion. Across tenants, several must agree.
    pub(crate) is_credible: bool,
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
    /// How much larger the trial's share is than usual, because the clients in it have sent nothing.
    widening: f32,
}

impl RegionHealth {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            phase: Phase::Healthy,
            window: Window::default(),
            latencies: Latencies::default(),
            incident: Incident::default(),
            late_wait_s: 0.0,
            trials: Vec::new(),
            admission: None,
            witness: Kind::Read,
            rates: [0.0; 3],
            collapses: 0,
            down_since: None,
            created_at: now,
            sampled_at: now,
            bad_at: now,
            good_streak: 0.0,
        }
    }

    /// Returns the health of some of these requests, which begins with what is known of all.
    pub(super) fn of_part(&self, usual_failures: f32, now: Moment) -> Self {
        Self {
            window: self.window.of_part(),
            latencies: self.latencies.clone(),
            incident: self.incident.of_part(usual_failures),
            created_at: self.created_at,
            ..Self::new(now)
        }
    }

    /// Handles a sample of a request that was sent to this region, and returns its grade, if it gets one.
    pub(super) fn handle_sample(&mut self, sample: Sample, is_guest: bool, now: Moment) -> Option<Grade> {
        if is_guest && sample.progress != Progress::Declined {
            self.admission.get_or_insert_with(|| Admission::new(now)).note_guest(now);
        }
        let thresholds = self.latencies.thresholds(sample, self.admission.is_some());
        let late_s = thresholds.map(|thresholds| thresholds.late_s);
        let waited_s = sample.waited.map(|waited| waited.as_secs_f32());
        let strain = thresholds.zip(waited_s).map_or(0.0, |(thresholds, s)| thresholds.strain(s));
        let grade = grade(sample, late_s, strain);
        if let Some(grade) = grade {
            self.window.push(sample.source, grade, now);
            self.count(sample, now);
        }
        if !self.window.is_outlier(sample.source) {
            self.incident.handle_sample(sample, late_s, strain);
            self.note_wait(sample, late_s);
        }
        // Rejections are quick, and set the standard only where they are the usual response.
        let is_typical = sample.progress == Progress::Succeeded
            || sample.progress == Progress::Rejected
                && self.incident.usual_rejections(sample.source.kind()) > 0.5;
        if is_typical && let Some(waited_s) = waited_s {
            self.learn(sample, waited_s, now);
        }
        grade
    }

    /// Handles a sample of a request that was spilled from this region to `region`.
    pub(super) fn handle_spilled(&mut self, sample: Sample, region: RegionIndex, now: Moment) {
        // A distant region may be late by the standards of this one, and yet twice as fast.
        let thresholds = self.latencies.thresholds(sample, false);
        let late_s = thresholds.map(|own| (self.late_wait_s / 2.0).clamp(own.late_s, 3.0 * own.late_s));
        let is_about_errors = self.incident.cause() == Cause::Errors;
        let late_s = if is_about_errors { late_s.map(|late_s| 3.0 * late_s) } else { late_s };
        let strain =
            thresholds.zip(sample.waited).map_or(0.0, |(own, waited)| own.strain(waited.as_secs_f32()));
        let grade = match (&mut self.phase, sample.progress) {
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
        self.count(sample, now);
        if self.is_healthy() || self.window.is_outlier(sample.source) || sample.source.kind() != self.witness
        {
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
        let usual_rejections = self.incident.usual_rejections(self.witness);
        let is_failing = self.is_failing();
        let trial = &mut self.trials[at];
        if let Some(grade) = trial.weigh_rejection(sample, grade, usual_rejections, is_failing) {
            trial.push(grade, now + delay);
        }
    }

    pub(super) fn handle_tick(&mut self, pool: PoolFacts, now: Moment) {
        let by_kind = self.window.close_tick(now);
        let fresh = by_kind.total();
        self.rates = self.rates.map(|rate| rate * (1.0 - TICK.as_secs_f32() / RATE_MEMORY_S));
        self.good_streak += fresh.all;
        self.incident.results.absorb(by_kind);
        for trial in &mut self.trials {
            trial.judge(self.incident.results.of(self.witness), now);
        }
        self.update_admission(fresh, now);
        if !self.is_spilling() {
            self.incident.learn(fresh);
            if !self.is_warm(now) {
                return;
            }
        }
        self.phase = match (self.spill_for_backends(pool, fresh, now), self.phase) {
            (Some(spill), _) => Phase::Spilling(spill),
            (None, Phase::Healthy) => self.after_healthy(pool, by_kind, now),
            (None, Phase::Suspect(suspicion)) => self.after_suspect(suspicion, pool, fresh, now),
            (None, Phase::Spilling(spill)) => self.after_spilling(spill, pool, fresh, now),
        };
        if !self.is_healthy() {
            self.witness =
                if self.may_move_all(pool) { self.incident.witness(self.rates) } else { Kind::Read };
        }
    }

    pub(super) fn weight(&self, pool: PoolFacts, now: Moment) -> Weight {
        let [accepted, failovers_accepted] =
            self.admission.as_ref().map_or([1.0; 2], Admission::shares).map(percent);
        let healthy = Weight { accepted, failovers_accepted, ..Weight::FULL };
        let unhealthy = || Weight {
            has_errors: self.incident.cause() == Cause::Errors,
            no_better: self.trials.iter().filter(|trial| trial.is_lost()).map(|trial| trial.region).collect(),
            ..healthy
        };
        match self.phase {
            Phase::Healthy => healthy,
            Phase::Suspect(Suspicion { trial_since: None, .. }) => unhealthy(),
            Phase::Suspect(suspicion) => {
                let kept = percent(1.0 - self.trial_share(suspicion));
                // A session can only be tried together with its login.
                let moving = if self.witness == Kind::Read { Kind::Read } else { Kind::Write };
                let accepted = if self.admission.is_some() { accepted } else { 0 };
                Weight { kept, kept_sticky: kept, moving, accepted, ..unhealthy() }
            }
            Phase::Spilling(spill) => self.spilling_weight(spill, pool, unhealthy(), now),
        }
    }

    pub(super) fn is_warm(&self, now: Moment) -> bool {
        now.since(self.created_at) >= WARM_UP
    }

    pub(super) fn is_healthy(&self) -> bool {
        matches!(self.phase, Phase::Healthy)
    }

    pub(super) fn is_spilling(&self) -> bool {
        matches!(self.phase, Phase::Spilling(_))
    }

    pub(super) fn leaves_out(&self, endpoint: u16) -> bool {
        self.window.leaves_out(endpoint)
    }

    pub(super) fn is_clean(&self, now: Moment) -> bool {
        self.window.is_clean(now)
    }

    pub(super) fn has_bad_results(&self, now: Moment) -> bool {
        self.window.has_bad_results(now)
    }

    pub(super) fn bad_share(&self) -> f32 {
        let total = self.window.total();
        total.bad() / (total.all + 2.0)
    }

    pub(super) fn per_s(&self) -> f32 {
        self.rates.iter().sum()
    }

    /// Returns whether nothing worth keeping is known. If room is short, that includes pools with too few requests to judge.
    pub(super) fn is_dispensable(&self, is_room_short: bool, now: Moment) -> bool {
        let is_quiet = self.per_s() < 0.2 && self.is_healthy() && self.down_since.is_none();
        now.since(self.sampled_at) >= MEMORY || is_room_short && is_quiet
    }

    fn note_wait(&mut self, sample: Sample, late_s: Option<f32>) {
        let Some((waited_s, late_s)) = sample.waited.map(|waited| waited.as_secs_f32()).zip(late_s) else {
            return;
        };
        // A request without an answer only shows that the wait is at least so long.
        if waited_s >= late_s && (sample.progress.is_answered() || waited_s > self.late_wait_s) {
            self.late_wait_s += (waited_s - self.late_wait_s) * SMOOTHING;
        }
        let is_shed = sample.progress == Progress::Unavailable;
        if let Some(admission) = &mut self.admission
            && (is_shed || sample.progress.is_answered())
        {
            admission.note_response(waited_s / late_s, is_shed);
        }
    }

    /// Updates a baseline, unless a throttle keeps a queue short: then latency is what the throttle makes it.
    fn learn(&mut self, sample: Sample, latency_s: f32, now: Moment) {
        let latencies = &mut self.latencies;
        if latencies.overall.thresholds().is_none_or(|overall| overall.strain(latency_s) == 0.0) {
            latencies.unqueued_at = now;
        }
        if !latencies.is_due(sample, now) {
            return;
        }
        let baseline = latencies.baseline(sample);
        let is_unqueued = now.since(latencies.unqueued_at) <= TICK;
        let may_learn = match (self.phase, &self.admission) {
            (Phase::Healthy, None) => true,
            (Phase::Healthy, Some(admission)) => {
                is_unqueued && (baseline.is_young() || !admission.is_limiting())
            }
            (Phase::Suspect(suspicion), admission) => {
                baseline.thresholds().is_none() && is_unqueued
                    || admission.is_none() && now.since(suspicion.since) > AGE_MAX
            }
            (Phase::Spilling(_), _) => latencies.overall.thresholds().is_none(),
        };
        if may_learn {
            latencies.learn(sample, latency_s, self.admission.is_some());
        }
    }

    fn after_healthy(&mut self, pool: PoolFacts, fresh: Tallies, now: Moment) -> Phase {
        if now.since(self.bad_at) >= MEMORY {
            self.collapses = 0;
            self.trials = Vec::new();
        }
        if fresh.total().bad() == 0.0 || !pool.is_credible || self.window.latest(now, is_alarming).is_none() {
            return Phase::Healthy;
        }
        // The results that have raised the suspicion are selected for being bad, so most are left out of the comparison.
        self.incident.results = fresh;
        self.note_bad(now);
        let is_usual = self.incident.is_usual(&self.window, now);
        self.trials.iter_mut().for_each(|trial| trial.reopen(is_usual, now));
        Phase::Suspect(Suspicion { since: now, bad_ticks: 1, trial_since: None, widening: 0.0 })
    }

    fn after_suspect(
        &mut self,
        mut suspicion: Suspicion,
        pool: PoolFacts,
        fresh: Tally,
        now: Moment,
    ) -> Phase {
        let Tally { failed, late, all, .. } = self.incident.results.total();
        let has_faded = failed < FAILED_SHARE_MIN * all && late < LATE_SHARE_MIN * all * 0.75;
        let is_over = fresh.bad() == 0.0 && self.has_convincing_streak();
        if has_faded && all >= 16.0 || is_over || now.since(self.bad_at) >= AGE_MAX {
            return Phase::Healthy;
        }
        let is_usual = self.incident.is_usual(&self.window, now);
        for trial in self.trials.iter_mut().filter(|trial| trial.is_lost()) {
            trial.reopen(is_usual, now);
            suspicion.trial_since = if is_usual { None } else { suspicion.trial_since.and(Some(now)) };
        }
        let is_proven = self.trials.iter().any(|trial| trial.standing == Standing::Better);
        // A wide trial may have left no client here to confirm that the incident lasts.
        if is_proven && (fresh.bad() > 0.0 || suspicion.widening > 0.0) {
            self.note_bad(now);
            let level = (1.0 - self.trial_share(suspicion)).clamp(FLOOR, PROVEN_LEVEL);
            return self.after_spilling(Spill::new(level, self.incident.cause(), now), pool, fresh, now);
        }
        if fresh.bad() == 0.0 {
            return Phase::Suspect(suspicion);
        }
        self.note_bad(now);
        // A queue that others have caused is first left to fair sharing, or to the admission of guests.
        let patience = match self.incident.cause() {
            Cause::Latency if pool.is_shared && !self.incident.is_hanging() => SHARING_TIME,
            Cause::Latency if self.admission.is_some() => GRACE,
            _ => Duration::ZERO,
        };
        suspicion.bad_ticks = suspicion.bad_ticks.saturating_add(1);
        let has_traffic = || self.window.latest(now, |tally| tally.all >= RECENT_RESULTS_MIN).is_some();
        // A trial that has begun goes on, or its clients would go back and forth.
        if !self.may_try(pool, is_usual && suspicion.trial_since.is_none()) {
            suspicion.trial_since = None;
        } else if let Some(since) = suspicion.trial_since {
            if now.since(since) >= SILENCE_MAX && self.trials.iter().all(Trial::is_empty) {
                suspicion.widening += WIDENING_STEP;
            }
        } else if suspicion.bad_ticks >= BAD_TICKS_MIN
            && has_traffic()
            && now.since(suspicion.since) >= patience
        {
            suspicion.trial_since = Some(now);
        }
        Phase::Suspect(suspicion)
    }

    /// Returns whether a trial would show something, and is worth what it may cost the clients in it.
    fn may_try(&self, pool: PoolFacts, is_usual: bool) -> bool {
        if self.may_move_all(pool) {
            return self.witness == Kind::Read || pool.is_interchangeable || !is_usual;
        }
        let reads = self.incident.results.of(Kind::Read);
        reads.bad() >= 1.0 + LATE_SHARE_MIN / 2.0 * reads.all
    }

    fn may_move_all(&self, pool: PoolFacts) -> bool {
        pool.is_interchangeable || self.is_failing()
    }

    fn is_failing(&self) -> bool {
        match self.phase {
            Phase::Spilling(spill) => spill.has_failed,
            Phase::Healthy | Phase::Suspect(_) => self.incident.is_failing(),
        }
    }

    fn update_admission(&mut self, fresh: Tally, now: Moment) {
        let Some(mut admission) = self.admission.take().filter(|admission| !admission.is_over(now)) else {
            return;
        };
        let fresh = self.without_usual_failures(fresh, FAILED_SHARE_MIN);
        admission.handle_tick(fresh, &self.window, self.incident.is_hanging(), now);
        self.admission = Some(admission);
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
        let incident = self.incident.results.total();
        let before = (incident.all - self.good_streak).max(incident.bad()) + 2.0;
        self.good_streak * incident.bad() / before >= 6.0
    }

    fn trial_share(&self, suspicion: Suspicion) -> f32 {
        (TRIAL_PER_S / self.rates[self.witness as usize]).clamp(FLOOR, TRIAL_SHARE_MAX) + suspicion.widening
    }

    fn count(&mut self, sample: Sample, now: Moment) {
        self.rates[sample.source.kind() as usize] += 1.0 / RATE_MEMORY_S;
        self.sampled_at = now;
    }

    fn note_bad(&mut self, now: Moment) {
        self.bad_at = now;
        self.good_streak = 0.0;
    }
}

fn is_alarming(tally: Tally) -> bool {
    tally.failed >= FAILED_EXCESS_MIN + FAILED_SHARE_MIN * tally.all
        || tally.late >= LATE_EXCESS_MIN + LATE_SHARE_MIN * tally.all
}

/// How often workers hand their samples over, and weights change.
pub const TICK: Duration = Duration::from_millis(250);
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
/// Fair sharing takes several rounds to empty the queue that a flood has left in the backends.
const SHARING_TIME: Duration = Duration::from_secs(16);
const TRIAL_PER_S: f32 = 20.0;
const TRIAL_SHARE_MAX: f32 = 0.4;
/// After this time without results, the clients in a share are taken to be idle.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const WIDENING_STEP: f32 = 0.05;

/// The most that a region keeps once another has proved better.
const PROVEN_LEVEL: f32 = 0.6;
const FLOOR: f32 = 0.02;
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
