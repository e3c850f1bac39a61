//! Whether another region serves the requests that are spilled to it better than their first region serves the rest.
//!
//! Clients are spilled by a hash, and requests of one kind are compared, so both regions get the same mix. Whatever is
//! caused by the requests themselves, or by something that the regions share, shows on both sides.

use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::backoff::Backoff;

use super::sample::{Progress, Sample};
use super::window::{Grade, Tally};

/// A sequential probability ratio test of whether one other region has fewer bad results than the degraded one.
#[derive(Debug)]
pub(super) struct Trial {
    pub(super) region: RegionIndex,
    pub(super) standing: Standing,
    pub(super) results: Tally,
    /// Results, each with the time from which it counts.
    pending: Vec<(Moment, Grade)>,
    /// When results have last arrived that did not speak against the region.
    supported_at: Moment,
    defeats: u32,
    /// How many more requests the region has lately rejected than the first region would have.
    surplus_rejections: f32,
    /// The bits of the clients with cookies that the region has rejected once.
    logged_out: u64,
}

/// The result of a trial so far, which is `Open` until there is enough evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Open,
    Better,
    /// The region gets no spilled requests, at least until this time.
    NoBetter(Moment),
}

impl Trial {
    pub(super) fn new(region: RegionIndex, now: Moment) -> Self {
        Self {
            region,
            standing: Standing::Open,
            results: Tally::default(),
            pending: Vec::new(),
            supported_at: now,
            defeats: 0,
            surplus_rejections: 0.0,
            logged_out: 0,
        }
    }

    /// Returns how a result counts. A standby with an old release or without the data answers 404 at once, and must not win by
    /// that. So a rejection proves nothing unless it is the usual response, and too many are failures.
    ///
    /// Clients that leave a failing region may have to log in again, so each is forgiven one rejection.
    pub(super) fn weigh_rejection(
        &mut self,
        sample: Sample,
        grade: Grade,
        usual_share: f32,
        is_failing: bool,
    ) -> Option<Grade> {
        if grade.is_bad() {
            return Some(grade);
        }
        let is_rejected = sample.progress == Progress::Rejected;
        let client = sample.source.client_bit();
        if is_rejected && is_failing && sample.source.has_cookies && self.logged_out & client == 0 {
            self.logged_out |= client;
            return None;
        }
        let surplus = self.surplus_rejections + f32::from(is_rejected) - usual_share - REJECTED_SHARE_MARGIN;
        self.surplus_rejections = surplus.clamp(0.0, 2.0 * SURPLUS_REJECTIONS_MAX);
        if is_rejected && surplus > SURPLUS_REJECTIONS_MAX {
            return Some(Grade::Failed);
        }
        (!is_rejected || usual_share > 0.5).then_some(grade)
    }

    pub(super) fn push(&mut self, grade: Grade, counts_from: Moment) {
        if self.pending.len() < PENDING_MAX && !self.is_lost() {
            self.pending.push((counts_from, grade));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.results.all == 0.0 && self.pending.is_empty() && self.logged_out == 0
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(self.standing, Standing::NoBetter(_))
    }

    /// Tests whether the region has a quarter of the first region's share of bad results, or the same share.
    pub(super) fn judge(&mut self, first: Tally, now: Moment) {
        let mut fresh = Tally::default();
        for (_, grade) in self.pending.extract_if(.., |(from, _)| *from <= now) {
            fresh.add(grade);
        }
        if fresh.all == 0.0 {
            return;
        }
        self.results.absorb(fresh);
        let same = (first.bad() / (first.all + 2.0)).clamp(0.12, 0.9);
        let good = self.results.all - self.results.bad();
        let log_odds = good * ((1.0 - same / 4.0) / (1.0 - same)).ln() - self.results.bad() * 4f32.ln();
        if log_odds > DEFEAT_LOG_ODDS || fresh.bad() == 0.0 {
            self.supported_at = now;
            if log_odds >= PROOF_LOG_ODDS {
                self.standing = Standing::Better;
            }
        } else if self.standing == Standing::Open || now.since(self.supported_at) >= GRACE {
            self.standing = Standing::NoBetter(now + BACKOFF.delay(self.defeats));
            self.defeats = self.defeats.saturating_add(1);
            self.pending = Vec::new();
        }
    }

    /// Forgets the results, unless the trial was lost and its pause lasts. That is longer if the first region does as usual.
    pub(super) fn reopen(&mut self, is_usual: bool, now: Moment) {
        let extension = if is_usual { USUAL_PAUSE } else { Duration::ZERO };
        if !matches!(self.standing, Standing::NoBetter(until) if until + extension > now) {
            *self = Self { defeats: self.defeats, ..Self::new(self.region, now) };
        }
    }
}

/// About 1,000 to 1.
const PROOF_LOG_ODDS: f32 = 7.0;
/// About 1 to 30.
const DEFEAT_LOG_ODDS: f32 = -3.5;
/// The time that a region needs to find out how many spilled requests it can take.
pub(super) const GRACE: Duration = Duration::from_secs(8);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(160));
const USUAL_PAUSE: Duration = Duration::from_mins(10);
const REJECTED_SHARE_MARGIN: f32 = 0.25;
const SURPLUS_REJECTIONS_MAX: f32 = 3.0;
const PENDING_MAX: usize = 1_024;
