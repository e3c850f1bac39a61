//! How hard nodes compete for a bucket: whether this one has to report, and how many requests wait for the next token.

use std::time::Duration;

use super::{Spending, Terms};
use crate::Moment;

/// Whether other nodes need to hear of a [`Spending`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// No: the node is within an equal share of the limit. If all nodes are, the limit holds.
    Quiet,
    /// Yes.
    Due,
    /// Yes, and they have to report their own, because the node is well beyond an equal share or refuses requests.
    Contended,
}

/// Two quantities that fade, each stored as the time at which nothing is left of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contention {
    /// When an equal share of the rate has paid for what this node has spent.
    share_used_until: Moment,
    rivals_until: Moment,
}

impl Contention {
    pub(super) fn handle_own(&mut self, terms: Terms, spending: Spending, nodes: u32) -> Urgency {
        let cost = terms.refill_time(spending.tokens.unsigned_abs().saturating_mul(nodes.into()));
        let backlog = (self.share_used_until.since(terms.now) + cost).min(BACKLOG_MAX);
        self.share_used_until = terms.now + backlog;
        let tolerance = (terms.refill_time(terms.quota.burst.into()) / 4).min(QUIET_BACKLOG_MAX);
        if spending.refused > 0 || backlog > CONTENDED_BACKLOG_MIN {
            Urgency::Contended
        } else if backlog > tolerance {
            Urgency::Due
        } else {
            Urgency::Quiet
        }
    }

    /// Takes the report of a node that contends for the bucket, and has `refused` requests.
    pub(super) fn handle_contender(&mut self, terms: Terms, refused: u32) {
        self.share_used_until = self.share_used_until.max(terms.now + HEARD_BACKLOG);
        // In a flood, the bucket settles at the tokens of this time. It is at least the time that a report usually takes.
        // With more, it matters less that the copies of nodes differ a little.
        let window = (terms.delay + terms.refill_time(terms.quota.burst.into()).min(RESERVE_TIME_MAX)) / 2;
        let weight = window.div_duration_f64(terms.delay.max(Duration::from_millis(1)));
        let rivals = self.rivals(terms) + f64::from(refused) * weight;
        self.rivals_until = terms.now + terms.delay.mul_f64(rivals.ln_1p());
    }

    /// Returns about how many requests other nodes have refused lately.
    #[inline]
    pub(super) fn rivals(self, terms: Terms) -> f64 {
        if self.rivals_until <= terms.now || terms.delay.is_zero() {
            return 0.0;
        }
        self.rivals_until.since(terms.now).div_duration_f64(terms.delay).min(RIVALS_LOG_MAX).exp_m1()
    }

    /// Packs the current millisecond, and the milliseconds from then to both times.
    pub(super) fn to_bits(self, now: Moment) -> u64 {
        let now_ms = now.as_micros() / 1_000;
        let span = |until: Moment| (until.as_micros() / 1_000).saturating_sub(now_ms).min(SPAN_MS_MAX);
        now_ms << (2 * SPAN_BITS) | span(self.share_used_until) << SPAN_BITS | span(self.rivals_until)
    }

    #[inline]
    pub(super) fn from_bits(bits: u64) -> Self {
        let until = |span: u64| Moment::from_millis((bits >> (2 * SPAN_BITS)) + (span & SPAN_MS_MAX));
        Self { share_used_until: until(bits >> SPAN_BITS), rivals_until: until(bits) }
    }
}

/// Together, quiet nodes hide at most the tokens of this time, and at most a quarter of the burst.
const QUIET_BACKLOG_MAX: Duration = Duration::from_millis(250);
/// A node reports for about this long after it has heard of a contender.
const HEARD_BACKLOG: Duration = Duration::from_secs(1);
/// More than [`HEARD_BACKLOG`], so that nodes within their shares do not keep each other reporting.
const CONTENDED_BACKLOG_MIN: Duration = Duration::from_millis(1_500);
const BACKLOG_MAX: Duration = Duration::from_secs(2);
const RESERVE_TIME_MAX: Duration = Duration::from_millis(500);
/// Bounds the estimate when the delay has shrunk since it was stored.
const RIVALS_LOG_MAX: f64 = 16.0;
const SPAN_BITS: u32 = 12;
const SPAN_MS_MAX: u64 = (1 << SPAN_BITS) - 1;
