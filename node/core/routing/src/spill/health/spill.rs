//! The phase in which traffic has left a region: how much stays, how it is probed, and when traffic returns.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::backoff::Backoff;

use super::{FLOOR, Phase, PoolFacts, RegionHealth, SILENCE_MAX};
use crate::spill::sample::Kind;
use crate::spill::throttle::Throttle;
use crate::spill::trial::Trial;
use crate::spill::weight::{Cause, Probes, Shift, Weight, percent};
use crate::spill::window::{AGE_MAX, Tallies, Tally};

#[derive(Debug, Clone, Copy)]
pub(super) struct Spill {
    pub(super) throttle: Throttle,
    pub(super) cause: Cause,
    /// Whether the region has failed or hung at some time, so that all requests move. They stay away if it becomes merely slow.
    pub(super) has_failed: bool,
    pub(super) is_collapsed: bool,
    /// When another region has last served a spilled request.
    pub(super) relieved_at: Moment,
    /// The smoothed share of the spilled requests that other regions take; `None` until they have served one.
    pub(super) taken: Option<f32>,
}

impl RegionHealth {
    pub(super) fn spilling_weight(&self, spill: Spill, pool: PoolFacts, base: Weight, now: Moment) -> Weight {
        // No client is left behind in a region that serves hardly anything.
        let share = Some(spill.throttle.share()).filter(|share| *share >= COLLAPSED_LEVEL).unwrap_or(0.0);
        let lacks_results = now.since(spill.throttle.updated_at()) >= SILENCE_MAX;
        // A read that fails is repeated elsewhere, so it costs little.
        let is_repeated = spill.has_failed && self.witness != Kind::Write && !self.incident.breaks_bodies;
        let (per_s, share_max) = if is_repeated { REPEATED_PROBES } else { EXPOSED_PROBES };
        let probes = Probes {
            kind: self.witness,
            percent: percent((per_s / self.rates[self.witness as usize]).clamp(FLOOR, share_max)),
            timeout: is_repeated.then(|| self.latencies.late_everywhere()),
        };
        let moves_all = self.may_move_all(pool);
        let movable = if moves_all {
            1.0
        } else {
            self.rates[Kind::Read as usize] / self.per_s().max(f32::MIN_POSITIVE)
        };
        let is_recovering = spill.cause == Cause::Recovering;
        Weight {
            kept: percent(share),
            kept_sticky: if is_recovering { 100 } else { percent(STICKY_FACTOR * share) },
            moving: if moves_all { Kind::Write } else { Kind::Read },
            probes: (share == 0.0 || lacks_results).then_some(probes),
            accepted: if is_recovering { percent(share).min(base.accepted) } else { 0 },
            shift: spill
                .taken
                .map(|taken| Shift { percent: percent(taken * movable * (1.0 - share)), cause: spill.cause }),
            ..base
        }
    }

    pub(super) fn after_spilling(
        &mut self,
        mut spill: Spill,
        pool: PoolFacts,
        fresh: Tally,
        now: Moment,
    ) -> Phase {
        if now.since(spill.throttle.updated_at()) >= AGE_MAX {
            // The requests that have failed have stopped coming, so others must show whether the region works.
            self.incident.results = Tallies::default();
        }
        let others = self.trials.iter().filter(|trial| !trial.is_lost());
        let failed_elsewhere = others.map(|trial| trial.results.share(trial.results.failed)).reduce(f32::max);
        let is_futile = failed_elsewhere.is_none() && !self.trials.is_empty();
        let fresh = self.without_usual_failures(fresh, 0.04 + 2.0 * failed_elsewhere.unwrap_or(0.0));
        let hold = HOLD.delay(self.collapses.saturating_sub(1));
        let may_rise = !spill.is_collapsed || now.since(self.bad_at) >= hold && self.good_streak >= 3.0;
        spill.throttle.update(fresh, FLOOR, may_rise, now);
        if spill.is_collapsed && may_rise && fresh.all > 0.0 && fresh.failed + fresh.strain == 0.0 {
            // The first clients return, and take over from the probes.
            spill.throttle.raise_to(FIRST_RETURN_LEVEL);
        }
        spill.has_failed |= fresh.bad() > 0.0 && self.incident.is_failing();

        if fresh.failed > 0.0 || fresh.strain > 0.0 && spill.throttle.is_strained() {
            self.note_bad(now);
            spill.cause = if pool.has_lost_backends() { Cause::LostBackends } else { self.incident.cause() };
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
    pub(super) fn spill_for_backends(&mut self, pool: PoolFacts, fresh: Tally, now: Moment) -> Option<Spill> {
        if pool.usable == 0.0 {
            if self.per_s() >= BUSY_PER_S && self.down_since.is_none() {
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
            self.incident.results = Tallies::default();
            // One short outage is a restart.
            let is_collapsed = self.collapses > 1;
            let spill = Spill {
                is_collapsed,
                has_failed: true,
                ..Spill::new(FIRST_RETURN_LEVEL, Cause::Recovering, now)
            };
            return (is_collapsed || now.since(since) >= OUTAGE_MIN).then_some(spill);
        }
        let has_queue =
            |tally: Tally| tally.strain >= 2.0 + 0.25 * tally.all && tally.all > fresh.all.max(5.0);
        let is_needed = pool.has_lost_backends()
            && fresh.strain > 0.0
            && !self.is_spilling()
            && self.admission.is_none()
            && !self.trials.iter().any(Trial::is_lost)
            && self.window.latest(now, has_queue).is_some();
        is_needed.then(|| {
            self.note_bad(now);
            Spill::new(OVERPROVISIONING * pool.usable, Cause::LostBackends, now)
        })
    }
}

impl Spill {
    pub(super) fn new(level: f32, cause: Cause, now: Moment) -> Self {
        Self {
            throttle: Throttle::new(level, now),
            cause,
            has_failed: cause == Cause::Errors,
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

const STICKY_FACTOR: f32 = 3.0;
/// The probes that are wanted in a second, and their largest share. The typical request of `explain` is never one.
const REPEATED_PROBES: (f32, f32) = (1.0, 0.4);
const EXPOSED_PROBES: (f32, f32) = (0.5, 0.08);
pub(super) const COLLAPSED_LEVEL: f32 = 0.1;
const FIRST_RETURN_LEVEL: f32 = 0.12;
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
