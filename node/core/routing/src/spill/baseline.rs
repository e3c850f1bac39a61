//! How long an endpoint usually takes in a region, and from when its response is late.

use minicbor::{Decode, Encode};

/// The mean and the mean deviation of latency, in seconds, as TCP keeps them for round trips.
#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub(super) struct Baseline {
    #[n(0)]
    mean_s: f32,
    #[n(1)]
    deviation_s: f32,
    #[n(2)]
    samples: u16,
    /// The latest responses in a row that took longer than usual.
    #[n(3)]
    slow_streak: u8,
}

/// The latencies between which a response goes from usual to late.
#[derive(Debug, Clone, Copy)]
pub(super) struct Thresholds {
    usual_s: f32,
    pub(super) late_s: f32,
}

impl Baseline {
    /// Returns `None` until enough responses were seen.
    pub(super) fn thresholds(self) -> Option<Thresholds> {
        let usual_s = self.mean_s + 2.0 * self.deviation_s + (self.mean_s / 2.0).max(JITTER_S);
        let late_s = usual_s + self.mean_s.max(DELAY_S_MIN);
        (self.samples >= SAMPLES_MIN).then_some(Thresholds { usual_s, late_s })
    }

    /// Returns whether it may still underestimate how much latency varies.
    pub(super) fn is_young(self) -> bool {
        self.samples < YOUNG_SAMPLES
    }

    /// Returns whether a peer's baseline is one that [`learn`](Self::learn) can lead to.
    pub(super) fn is_plausible(self) -> bool {
        let range = 0.0..=PLAUSIBLE_S_MAX;
        range.contains(&self.mean_s) && range.contains(&self.deviation_s) && self.samples <= SAMPLES_MAX
    }

    pub(super) fn learn(&mut self, latency_s: f32) {
        let thresholds = self.thresholds();
        let is_slow = thresholds.is_some_and(|thresholds| latency_s > thresholds.usual_s);
        self.slow_streak = if is_slow { self.slow_streak.saturating_add(1) } else { 0 };
        self.samples = (self.samples + 1).min(SAMPLES_MAX);
        // Single slow responses are variance. A streak may be a growing queue, which must not become the norm.
        let memory = if self.slow_streak > SLOW_STREAK_MAX { 2 * SAMPLES_MAX } else { self.samples };
        let latency_s = thresholds.map_or(latency_s, |thresholds| latency_s.min(thresholds.late_s));
        self.mean_s += (latency_s - self.mean_s) / f32::from(memory);
        self.deviation_s += ((latency_s - self.mean_s).abs() - self.deviation_s) / f32::from(memory);
    }
}

impl Thresholds {
    /// For requests without an answer in a region that has never given one.
    pub(super) const UNKNOWN: Self = Self { usual_s: 1.0, late_s: 5.0 };

    /// Returns 0 for a usual latency, 1 for a late one, and a proportional value in between.
    pub(super) fn strain(self, latency_s: f32) -> f32 {
        ((latency_s - self.usual_s) / (self.late_s - self.usual_s)).clamp(0.0, 1.0)
    }
}

/// A busy machine adds this much to any response.
const JITTER_S: f32 = 0.05;
/// A shorter delay is not worth the way to another continent.
const DELAY_S_MIN: f32 = 0.4;
const PLAUSIBLE_S_MAX: f32 = 3_600.0;
const SAMPLES_MIN: u16 = 4;
const YOUNG_SAMPLES: u16 = 32;
const SAMPLES_MAX: u16 = 512;
const SLOW_STREAK_MAX: u8 = 2;
