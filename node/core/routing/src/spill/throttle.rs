//! Finds the share of some traffic that a region can serve without errors and with a short queue.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::window::Tally;

/// A proportional-integral controller. A queue integrates overload, so the integral part alone would oscillate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Throttle {
    /// The integral part, up to 1.
    level: f32,
    /// The smoothed strain of responses.
    strain: f32,
    /// How much responses count that are slower than usual, but not late. Without late ones it fades, because a region
    /// may have become a little slower for good.
    sensitivity: f32,
    late_at: Moment,
    /// When the throttle last held traffic back and the queue was short.
    settled_at: Option<Moment>,
    updated_at: Moment,
}

impl Throttle {
    pub(super) fn new(level: f32, now: Moment) -> Self {
        Self { level, strain: 0.0, sensitivity: 1.0, late_at: now, settled_at: None, updated_at: now }
    }

    pub(super) fn share(self) -> f32 {
        self.level * (1.0 - PROPORTIONAL_GAIN * self.strain)
    }

    /// Lets the level go on rising from `level`, if it is lower.
    pub(super) fn raise_to(&mut self, level: f32) {
        self.level = self.level.max(level);
    }

    /// Returns when it has last had results.
    pub(super) fn updated_at(self) -> Moment {
        self.updated_at
    }

    pub(super) fn is_open(self) -> bool {
        self.level >= 1.0
    }

    pub(super) fn is_strained(self) -> bool {
        self.strain > STRAIN_TARGET
    }

    /// Handles the results of a tick. The level falls as fast as they are bad, down to `floor`, and rises slowly.
    pub(super) fn update(&mut self, fresh: Tally, floor: f32, may_rise: bool, now: Moment) {
        if fresh.all == 0.0 {
            return;
        }
        let passed_s = now.since(std::mem::replace(&mut self.updated_at, now)).as_secs_f32();
        if fresh.late > 0.0 {
            self.late_at = now;
        }
        let fading = passed_s / FADE_TIME.as_secs_f32();
        let change = if now.since(self.late_at) < FADE_TIME { 3.0 * fading } else { -fading };
        self.sensitivity = (self.sensitivity + change).clamp(0.0, 1.0);
        let strain = fresh.late + self.sensitivity * (fresh.strain - fresh.late);
        self.strain += (strain - self.strain * fresh.all) / (fresh.all + 1.0);
        if fresh.failed > 0.0 {
            // If backends shed load with errors, this leaves them what they have served.
            self.level *= 1.0 - fresh.failed / (fresh.all + 1.0);
        }
        if self.is_strained() {
            let excess = (self.strain - STRAIN_TARGET) / (1.0 - STRAIN_TARGET);
            // Near its balance, a queue has bursts that the proportional part clears alone.
            let is_burst = self.settled_at.is_some_and(|at| now.since(at) < BURST_MAX);
            let steep_per_s = if is_burst { 0.0 } else { STEEP_FALL_PER_S * excess.powi(6) };
            let fall_per_s = GENTLE_FALL_PER_S * excess + steep_per_s;
            self.level *= (-fall_per_s * passed_s.min(FALL_STEP_S_MAX)).exp();
        } else if may_rise && fresh.failed == 0.0 {
            self.settled_at = (!self.is_open()).then_some(now);
            let room = (1.0 - self.strain / STRAIN_TARGET).max(0.25);
            self.level += (RISE_PER_S + GROWTH_PER_S * self.level) * room * passed_s.min(RISE_STEP_S_MAX);
        }
        self.level = self.level.clamp(floor, 1.0);
    }
}

const FADE_TIME: Duration = Duration::from_mins(1);
const BURST_MAX: Duration = Duration::from_secs(3);
const STRAIN_TARGET: f32 = 0.2;
const PROPORTIONAL_GAIN: f32 = 0.5;
const GENTLE_FALL_PER_S: f32 = 0.2;
/// Applies when nearly all responses are late.
const STEEP_FALL_PER_S: f32 = 1.0;
/// With [`GROWTH_PER_S`], the level takes about 30 s from the floor to 1.
const RISE_PER_S: f32 = 0.012;
const GROWTH_PER_S: f32 = 0.055;
/// These bound the effect of one result when requests are rare.
const FALL_STEP_S_MAX: f32 = 1.0;
const RISE_STEP_S_MAX: f32 = 4.0;
