//! Limits the share of guests that a pool accepts, which are the requests that are spilled or fail over from other regions.
//!
//! A spilled request can return to its first region, so errors or slower responses are reason enough to decline it. A
//! declined failover may be lost, so failovers are declined only in an overload: a queue or 503s that go away with less
//! traffic.

use std::ops::Range;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::throttle::Throttle;
use super::window::{AGE_MAX, Grade, Tally, Window};

/// The accepted shares of spilled requests and of failovers at one pool. It exists only while the pool gets such requests.
#[derive(Debug)]
pub(super) struct Admission {
    spills: Throttle,
    load: Load,
    /// The smoothed latency of responses, as a multiple of a late one.
    pressure: f32,
    /// The smoothed share of responses with status 503.
    shed_share: f32,
    /// Until then, an overload counts as proven.
    proven_until: Moment,
    guest_at: Moment,
}

#[derive(Debug, Clone, Copy)]
enum Load {
    /// With the number of ticks in a row that looked like an overload. A single stall has one or two.
    Bearable(u8),
    /// `starved` has the time from which hardly any failover was accepted, and the pressure then.
    Excessive { throttle: Throttle, starved: Option<(Moment, f32)> },
    /// Refusing failovers has not helped, so they are accepted for as long as the pressure stays below this.
    Unrelated(f32),
}

impl Admission {
    pub(super) fn new(now: Moment) -> Self {
        let spills = Throttle::new(1.0, now);
        Self {
            spills,
            load: Load::Bearable(0),
            pressure: 0.0,
            shed_share: 0.0,
            proven_until: now,
            guest_at: now,
        }
    }

    pub(super) fn note_guest(&mut self, now: Moment) {
        self.guest_at = now;
    }

    pub(super) fn note_response(&mut self, lateness: f32, is_shed: bool) {
        self.shed_share += (f32::from(is_shed) - self.shed_share) * SMOOTHING / 2.0;
        if !is_shed {
            self.pressure += (lateness - self.pressure) * SMOOTHING;
        }
    }

    /// Handles the results of a tick, without the failures that the pool has anyway.
    pub(super) fn handle_tick(&mut self, mut fresh: Tally, window: &Window, is_hanging: bool, now: Moment) {
        if fresh.all == 0.0 {
            if now.since(self.spills.updated_at()) < IDLE_TIME {
                return;
            }
            // The shares may have fallen below the place of every client.
            fresh.add(Grade::Served(0.0));
        }
        self.spills.update(fresh, FLOOR, true, now);
        // A somewhat longer queue is better than refusals.
        let strain = fresh.late + (fresh.strain - fresh.late) * QUEUE_WEIGHT;
        let fresh = Tally { failed: fresh.shed.min(fresh.failed), strain, ..fresh };
        let excessive = Load::Excessive { throttle: Throttle::new(FIRST_LEVEL, now), starved: None };
        self.load = match self.load {
            Load::Bearable(_) if fresh.bad() == 0.0 || window.latest(now, is_overloaded).is_none() => {
                Load::Bearable(0)
            }
            Load::Bearable(ticks) if ticks + 1 < OVERLOADED_TICKS_MIN => Load::Bearable(ticks + 1),
            Load::Bearable(_) => excessive,
            Load::Excessive { mut throttle, starved } => {
                throttle.update(fresh, FLOOR, true, now);
                self.after_excessive(throttle, starved, is_hanging, now)
            }
            Load::Unrelated(limit)
                if self.pressure > limit || self.shed_share > SHED_SHARES.end || is_hanging =>
            {
                self.proven_until = now + PROOF_TIME;
                excessive
            }
            Load::Unrelated(_)
                if self.pressure < CALM_PRESSURE && self.shed_share < SHED_SHARES.start / 2.0 =>
            {
                Load::Bearable(0)
            }
            unrelated @ Load::Unrelated(_) => unrelated,
        };
    }

    /// Returns whether guests have stayed away for long.
    pub(super) fn is_over(&self, now: Moment) -> bool {
        now.since(self.guest_at) >= AGE_MAX
    }

    pub(super) fn is_limiting(&self) -> bool {
        !self.spills.is_open()
    }

    /// Returns the shares of spilled requests and of failovers that are accepted.
    pub(super) fn shares(&self) -> [f32; 2] {
        let failovers = match self.load {
            Load::Excessive { throttle, .. } => throttle.share(),
            Load::Bearable(_) | Load::Unrelated(_) => 1.0,
        };
        [self.spills.share(), failovers]
    }

    fn after_excessive(
        &self,
        throttle: Throttle,
        starved: Option<(Moment, f32)>,
        is_hanging: bool,
        now: Moment,
    ) -> Load {
        if throttle.is_open() {
            return Load::Bearable(0);
        }
        if throttle.share() > STARVED_LEVEL || is_hanging || now < self.proven_until {
            return Load::Excessive { throttle, starved: None };
        }
        // A queue would grow or drain meanwhile.
        let is_steady = |before: f32| (self.pressure - before).abs() <= STEADY_MARGIN * before.max(1.0);
        let (since, before) =
            starved.filter(|(_, before)| is_steady(*before)).unwrap_or((now, self.pressure));
        let lasts =
            (CALM_PRESSURE..PRESSURE_MAX).contains(&self.pressure) || SHED_SHARES.contains(&self.shed_share);
        if now.since(since) >= STARVED_TIME && lasts {
            return Load::Unrelated(1.5 * self.pressure + 0.5);
        }
        Load::Excessive { throttle, starved: Some((since, before)) }
    }
}

fn is_overloaded(tally: Tally) -> bool {
    tally.late + 2.0 * tally.shed >= 3.0 + 0.3 * tally.all
}

const FLOOR: f32 = 0.02;
const QUEUE_WEIGHT: f32 = 0.75;
const FIRST_LEVEL: f32 = 0.7;
const OVERLOADED_TICKS_MIN: u8 = 3;
const STARVED_LEVEL: f32 = 0.15;
const STARVED_TIME: Duration = Duration::from_secs(3);
const STEADY_MARGIN: f32 = 0.2;
const PROOF_TIME: Duration = Duration::from_mins(1);
const SMOOTHING: f32 = 1.0 / 16.0;
/// With more 503s, a failover has little to lose by a refusal.
const SHED_SHARES: Range<f32> = 0.1..0.6;
const IDLE_TIME: Duration = Duration::from_secs(1);
const CALM_PRESSURE: f32 = 0.5;
/// Such a long queue may drain too slowly to notice.
const PRESSURE_MAX: f32 = 8.0;
