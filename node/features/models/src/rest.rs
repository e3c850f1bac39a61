//! The cooldown of one target, which is one model of one provider: which failures begin it, when it is probed, and when it ends.
//!
//! The code calls a cooldown a *rest*. A *probe* is a client's request that tries the target to find out whether it has
//! recovered. Its *patience* is how long it waits for the target before another one takes over.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::backoff::Backoff;

/// The cooldown of a target that has failed. Such a target is tried last, except by its probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rest {
    pub cause: RestCause,
    pub failed_at: Moment,
    pub probe_at: Moment,
    /// When it ends unless the target answers or fails before.
    pub until: Moment,
    /// Whether the provider has asked for it with `Retry-After`. Then only probes try the target.
    pub is_requested: bool,
    /// The weighted number of failures. The cooldown applies once this reaches `STRIKES_MIN`.
    pub(crate) strikes: u32,
    pub(crate) probes: u32,
    pub(crate) impatience: Option<Impatience>,
    /// The length of the last request that has failed or probes.
    pub(crate) request_bytes: usize,
}

/// How long a client waited for the target before it disconnected. Probes wait at most half as long, apart from rare trials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Impatience {
    waited: Duration,
    /// When one probe may take as long as it needs. Without that, a healthy target with long answers would never return.
    trial_at: Moment,
}

/// The kind of failure that has begun or prolonged a cooldown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestCause {
    RateLimited,
    /// It has no credit, or has failed with `Retry-After`.
    Unavailable,
    /// Other errors, of which a single one means little.
    Failing,
    /// Streams have broken off or stalled after their first output.
    BrokenStreams,
    /// A connection or an answer has timed out.
    Silent,
    /// Clients have disconnected while they waited for it.
    GivenUp,
}

/// Of several resting targets, the one with the lowest rank is tried first: it costs least, or is most likely to have recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestRank {
    is_hang: bool,
    probes: u32,
    failed_at: Moment,
}

/// A failed attempt to call a target, which counts towards its cooldown.
#[derive(Debug, Clone, Copy)]
pub struct Setback {
    pub cause: RestCause,
    pub began: Moment,
    pub retry_after: Option<Duration>,
    /// Whether other tenants should avoid the target too.
    pub is_shared: bool,
    pub request_bytes: usize,
}

impl RestCause {
    /// Returns whether an attempt is likely to cost much time.
    pub fn is_hang(self) -> bool {
        matches!(self, Self::Silent | Self::GivenUp)
    }
}

impl Setback {
    /// A client that disconnects sooner says nothing about the target.
    pub const WAIT_MIN: Duration = Duration::from_millis(600);
}

impl Rest {
    pub(crate) fn after(earlier: Option<Self>, setback: &Setback, now: Moment) -> Self {
        let Setback { cause, retry_after, request_bytes, .. } = *setback;
        let waited = now.since(setback.began);
        let strikes = match cause {
            RestCause::RateLimited | RestCause::Unavailable | RestCause::Silent => STRIKES_MIN,
            RestCause::Failing | RestCause::BrokenStreams => 1,
            RestCause::GivenUp => (waited.as_millis() / Setback::WAIT_MIN.as_millis()) as u32,
        };
        let usual = if cause.is_hang() { HANG_REST } else { ERROR_REST };
        let impatience = match cause {
            RestCause::GivenUp => Some(Impatience::after(waited, now)),
            _ => earlier.and_then(|earlier| earlier.impatience),
        };
        Self {
            cause,
            failed_at: now,
            probe_at: now + PROBE_INTERVAL,
            until: now + retry_after.unwrap_or(usual),
            is_requested: retry_after.is_some(),
            strikes: earlier.map_or(0, |earlier| earlier.strikes).saturating_add(strikes),
            probes: earlier.map_or(0, |earlier| earlier.probes),
            impatience,
            request_bytes,
        }
    }

    /// Returns whether a request may probe the target. A rate limit may have concerned only a much longer one.
    pub fn is_due(&self, request_bytes: usize, now: Moment) -> bool {
        now >= self.probe_at || self.cause == RestCause::RateLimited && request_bytes < self.request_bytes / 4
    }

    pub fn rank(&self) -> RestRank {
        RestRank { is_hang: self.cause.is_hang(), probes: self.probes, failed_at: self.failed_at }
    }

    /// Returns how long it is until any request may try the target again.
    pub fn wait(&self, now: Moment) -> Duration {
        self.probe_at.min(self.until).since(now)
    }

    pub(crate) fn is_in_force(&self, now: Moment) -> bool {
        self.strikes >= STRIKES_MIN && self.until > now
    }

    /// Returns the patience of the probe. It follows the sequence 1, 2, 1, 4, 1, 2, 1, 8, so that most probes delay their
    /// client little, and a target with long answers can still pass one.
    pub(crate) fn begin_probe(&mut self, request_bytes: usize, now: Moment) -> Option<Duration> {
        self.probes = self.probes.wrapping_add(1);
        self.probe_at = now + PROBE_INTERVAL;
        self.request_bytes = request_bytes;
        let patience = PATIENCE.delay(self.probes.trailing_zeros());
        match self.impatience {
            _ if !self.cause.is_hang() => None,
            None => Some(patience),
            // The next target gets the other half of the time that clients wait.
            Some(Impatience { waited, trial_at }) if now < trial_at => Some(patience.min(waited / 2)),
            Some(Impatience { waited, .. }) => {
                self.impatience = Some(Impatience::after(waited, now));
                None
            }
        }
    }

    /// Handles a probe that has run out of `patience`.
    pub(crate) fn end_probe(&mut self, patience: Duration, now: Moment) {
        self.probe_at = now + patience.clamp(PROBE_INTERVAL, PROBE_INTERVAL_MAX);
        self.until = now + HANG_REST;
    }
}

impl Impatience {
    fn after(waited: Duration, now: Moment) -> Self {
        Self { waited, trial_at: now + (WAITS_PER_TRIAL * waited).min(HANG_REST) }
    }
}

const STRIKES_MIN: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
const PATIENCE: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(2_048));
const WAITS_PER_TRIAL: u32 = 60;
const ERROR_REST: Duration = Duration::from_mins(1);
const HANG_REST: Duration = Duration::from_mins(10);
