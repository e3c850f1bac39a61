//! The recent pings on one path to a peer, and what they show.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

#[derive(Debug, Clone, Default)]
pub(super) struct PathRecord {
    /// Those of the last [`WINDOW`], in the order sent.
    pings: VecDeque<SentPing>,
    pub(super) pinged_at: Option<Moment>,
    /// The answered ping that was sent last: when, and its round trip.
    pub(super) answered: Option<(Moment, Duration)>,
}

#[derive(Debug, Clone, Copy)]
struct SentPing {
    token: u64,
    sent_at: Moment,
    rtt: Option<Duration>,
}

/// How good a path is.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Quality {
    pub(super) rtt: Duration,
    /// The share of round trips that fail.
    pub(super) loss: f32,
}

impl PathRecord {
    pub(super) fn sent(&mut self, token: u64, now: Moment) {
        while self.pings.len() >= PINGS_MAX
            || self.pings.front().is_some_and(|ping| now.since(ping.sent_at) > WINDOW)
        {
            self.pings.pop_front();
        }
        self.pings.push_back(SentPing { token, sent_at: now, rtt: None });
        self.pinged_at = Some(now);
    }

    /// Handles a pong. Returns its round trip; `None` if it answers no ping of this path, or is a duplicate.
    pub(super) fn pong(&mut self, token: u64, now: Moment) -> Option<Duration> {
        let at = self.pings.iter().rposition(|ping| ping.token == token && ping.rtt.is_none())?;
        let sent_at = self.pings[at].sent_at;
        let rtt = now.since(sent_at);
        self.pings[at].rtt = Some(rtt);
        self.answered = self.answered.max(Some((sent_at, rtt)));
        // An outage that has ended says nothing about the loss from now on.
        let first_lost = self.pings.range(..at).rev().take_while(|ping| ping.rtt.is_none()).last();
        if first_lost.is_some_and(|ping| sent_at.since(ping.sent_at) >= OUTAGE_MIN) {
            self.pings.drain(..at);
        }
        Some(rtt)
    }

    /// Returns whether a pong has arrived within `time`.
    pub(super) fn has_answered(&self, time: Duration, now: Moment) -> bool {
        self.answered.is_some_and(|(sent_at, rtt)| now.since(sent_at + rtt) <= time)
    }

    /// Returns when the first ping was sent that is later than `after`, and whose pong has arrived within `time`.
    pub(super) fn first_answered_after(
        &self,
        after: Option<Moment>,
        time: Duration,
        now: Moment,
    ) -> Option<Moment> {
        let is_answered =
            |ping: &&SentPing| ping.rtt.is_some_and(|rtt| now.since(ping.sent_at + rtt) <= time);
        self.pings.iter().filter(is_answered).map(|ping| ping.sent_at).find(|sent_at| Some(*sent_at) > after)
    }

    /// Returns whether several pings that were sent at `since` or later are overdue. None of them may have been answered.
    /// `rtt` is the usual round trip.
    pub(super) fn has_lost_all_since(&self, since: Moment, rtt: Duration, now: Moment) -> bool {
        self.pings.iter().filter(|ping| ping.sent_at >= since && ping.is_overdue(rtt, now)).count()
            >= LOST_MIN
    }

    /// Returns how many pings after the last answered one are overdue.
    pub(super) fn lost_in_a_row(&self, rtt: Duration, now: Moment) -> usize {
        let unanswered = self.pings.iter().rev().take_while(|ping| ping.rtt.is_none());
        unanswered.filter(|ping| ping.is_overdue(rtt, now)).count()
    }

    /// Returns whether pings that were sent after `after` have been answered for `time`, and still are.
    pub(super) fn has_answered_for(&self, time: Duration, after: Moment, now: Moment) -> bool {
        let first = self.first_answered_after(Some(after), WINDOW, now);
        self.has_answered(OUTAGE_MIN, now)
            && first.zip(self.answered).is_some_and(|(first, (last, _))| last.since(first) >= time)
    }

    /// Returns `None` if there are too few recent pings, or none of them was answered.
    pub(super) fn quality(&self, now: Moment) -> Option<Quality> {
        let recent = self.pings.iter().filter(|ping| now.since(ping.sent_at) <= RTT_WINDOW);
        let rtt = recent.filter_map(|ping| ping.rtt).min()?;
        let timeout = rtt * 2 + JITTER * 5;
        let is_settled = |ping: &&SentPing| (timeout..=WINDOW).contains(&now.since(ping.sent_at));
        let settled = self.pings.iter().filter(is_settled).count();
        let lost_count = self.pings.iter().filter(is_settled).filter(|ping| ping.rtt.is_none()).count();
        let loss = if lost_count < LOST_MIN { 0.0 } else { lost_count as f32 / settled as f32 };
        (settled >= SAMPLES_MIN).then_some(Quality { rtt, loss })
    }
}

impl SentPing {
    fn is_overdue(&self, rtt: Duration, now: Moment) -> bool {
        now.since(self.sent_at) >= rtt * 5 / 4 + JITTER
    }
}

impl Quality {
    /// Returns the round trip and a penalty for loss: a lost packet delays its request by several round trips.
    pub(super) fn cost(self) -> Duration {
        self.rtt + LOSS_PENALTY.mul_f32((self.loss - LOSS_TOLERATED).clamp(0.0, 1.0))
    }

    pub(super) fn is_lossy(self) -> bool {
        self.loss > LOSS_TOLERATED
    }
}

const WINDOW: Duration = Duration::from_secs(10);
const RTT_WINDOW: Duration = Duration::from_secs(3);
const PINGS_MAX: usize = 128;
const SAMPLES_MIN: usize = 10;
/// Fewer lost pings are chance.
const LOST_MIN: usize = 3;
/// A path without a pong for this long is broken, not lossy.
pub(super) const OUTAGE_MIN: Duration = Duration::from_millis(1_500);
/// The delay that timers and busy processes add to a round trip.
const JITTER: Duration = Duration::from_millis(40);
/// Congestion control copes with this much.
const LOSS_TOLERATED: f32 = 0.05;
/// Each further percent of loss counts like 40 ms.
const LOSS_PENALTY: Duration = Duration::from_secs(4);
