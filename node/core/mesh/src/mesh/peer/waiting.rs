//! The probes and requests that a peer has not answered, the time of its last probe, and the timeouts of
//! all of them.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

/// Unanswered probes and requests. Bounded.
#[derive(Debug, Clone, Default)]
pub(super) struct Waiting {
    /// In the order sent.
    probes: VecDeque<(u64, Pending)>,
    /// The oldest reported unanswered request, unless something that was sent later has been answered.
    request: Option<Pending>,
    /// When the latest answered probe was sent. Everything that was sent before it counts as answered.
    answered: Moment,
    /// When the last probe of the peer arrived.
    last_probe: Option<Pending>,
}

/// The timeouts of one peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Maximum time without a probe from the peer.
    pub(super) silence: Duration,
    /// Maximum time to answer a probe.
    pub(super) answer: Duration,
    /// Maximum time to accept a request.
    pub(super) request: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Pending {
    since: Moment,
    /// Extension of the timeout, because this node itself was slow.
    widened: Duration,
}

impl Pending {
    fn new(since: Moment) -> Self {
        Self { since, widened: Duration::ZERO }
    }

    fn deadline(&self, limit: Duration) -> Moment {
        self.since + limit + self.widened
    }
}

impl Waiting {
    /// Starts without unanswered probes or requests. Everything that was sent up to `now` counts as
    /// answered.
    pub(super) fn since(now: Moment) -> Self {
        Self { answered: now, last_probe: Some(Pending::new(now)), ..Self::default() }
    }

    pub(super) fn probe_sent(&mut self, seq: u64, now: Moment) {
        if self.probes.len() >= PROBES_MAX {
            self.probes.pop_front();
        }
        self.probes.push_back((seq, Pending::new(now)));
    }

    /// Records that a probe of the peer has arrived.
    pub(super) fn received(&mut self, now: Moment) {
        self.last_probe = Some(Pending::new(now));
    }

    /// Returns when the answered probe was sent, if it was pending. Earlier probes count as answered,
    /// too.
    pub(super) fn probe_answered(&mut self, seq: u64) -> Option<Moment> {
        let at = self.probes.iter().position(|(sent, _)| *sent == seq)?;
        let (_, pending) = self.probes.drain(..=at).next_back()?;
        self.answered = self.answered.max(pending.since);
        self.request = self.request.filter(|request| request.since > self.answered);
        Some(pending.since)
    }

    pub(super) fn request_unanswered(&mut self, sent_at: Moment) {
        let is_news = self.request.is_none_or(|earlier| sent_at < earlier.since);
        if sent_at > self.answered && is_news {
            self.request = Some(Pending::new(sent_at));
        }
    }

    /// Extends all pending timeouts by `lag`, up to a limit.
    pub(super) fn extend_timeouts(&mut self, lag: Duration) {
        let probes = self.probes.iter_mut().map(|(_, pending)| pending);
        for pending in probes.chain(&mut self.request).chain(&mut self.last_probe) {
            pending.widened = (pending.widened + lag.min(EXTENSION_MAX)).min(EXTENSION_MAX);
        }
    }

    /// Returns whether the last probe of the peer arrived more than `silence` ago.
    pub(super) fn is_silent(&self, silence: Duration, now: Moment) -> bool {
        self.last_probe.is_some_and(|probe| probe.deadline(silence) <= now)
    }

    /// Returns when the first of the timeouts expires.
    pub(super) fn deadline(&self, limits: Limits) -> Option<Moment> {
        let silence = self.last_probe.map(|probe| probe.deadline(limits.silence));
        let probe = self.unanswered_probes().map(|probe| probe.deadline(limits.answer)).min();
        let request = self.request.map(|request| request.deadline(limits.request));
        [silence, probe, request].into_iter().flatten().min()
    }

    /// Returns when the oldest unanswered probe or request was sent, or when the last probe arrived if
    /// that is earlier.
    pub(super) fn oldest(&self) -> Option<Moment> {
        let waiting = [self.last_probe, self.unanswered_probes().next().copied(), self.request];
        waiting.into_iter().flatten().map(|pending| pending.since).min()
    }

    /// Returns when the oldest unanswered probe was sent.
    pub(super) fn oldest_unanswered_probe(&self) -> Option<Moment> {
        self.unanswered_probes().next().map(|pending| pending.since)
    }

    /// Returns the unanswered probes in the order sent, without those sent before the latest answered
    /// one.
    fn unanswered_probes(&self) -> impl Iterator<Item = &Pending> {
        self.probes.iter().map(|(_, pending)| pending).filter(|pending| pending.since > self.answered)
    }
}

/// More than are sent before a silent connection times out (5 s).
const PROBES_MAX: usize = 64;
/// Maximum extension of a timeout, however slow this node itself is.
const EXTENSION_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::from_millis(millis)
    }

    /// Returns a peer to which the probes 1 to `count` were sent, one every 100 ms from 100 ms on.
    fn with_probes(count: u64) -> Waiting {
        let mut waiting = Waiting::since(at(0));
        (1..=count).for_each(|seq| waiting.probe_sent(seq, at(seq * 100)));
        waiting
    }

    #[test]
    fn answer_settles_earlier_probes_and_is_accepted_once() {
        let mut waiting = with_probes(3);
        assert_eq!(waiting.probe_answered(2), Some(at(200)));
        assert_eq!([2, 1, 4].map(|seq| waiting.probe_answered(seq)), [None; 3]);
        assert_eq!(waiting.oldest_unanswered_probe(), Some(at(300)));
    }

    #[test]
    fn oldest_probes_are_forgotten_at_the_limit() {
        let mut waiting = with_probes(PROBES_MAX as u64 + 1);
        assert_eq!([1, 2].map(|seq| waiting.probe_answered(seq)), [None, Some(at(200))]);
    }

    #[test]
    fn oldest_unanswered_request_counts_until_a_later_probe_is_answered() {
        let long = Duration::from_secs(9);
        let limits = Limits { silence: long, answer: long, request: Duration::from_millis(150) };
        let mut waiting = with_probes(2);
        for sent in [170, 130, 190] {
            waiting.request_unanswered(at(sent));
        }
        waiting.probe_answered(1);
        assert_eq!(waiting.deadline(limits), Some(at(280)));
        waiting.probe_answered(2);
        assert_eq!(waiting.deadline(limits), Some(at(9_000)));
    }
}
