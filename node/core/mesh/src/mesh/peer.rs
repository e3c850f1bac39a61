//! The state of one peer as measured by this node: whether it responds, how fast, and what it reports.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::load::checked;
use super::rtt::LowestRtt;
use super::timeouts::{SUSPECT_WAIT_MAX, acknowledgement_validity, answer_timeout, rest_timeout, silence};
use super::{
    Condition, ExceptionSet, Exceptions, ExceptionsDigest, Report, acceptance_timeout, probe_interval,
};
use crate::mesh::Probe;

mod waiting;

use waiting::{Limits, Waiting};

/// The state of one peer as measured by this node.
///
/// A peer is suspect if none of its probes has arrived for more than two intervals, if it reports the
/// same of this node, or if it has left a probe or request unanswered for too long and has answered
/// nothing that was sent later. So a lost packet does not make a peer suspect if later ones arrive, a
/// failed peer is suspect within the guaranteed time, and a peer that recovers is trusted after its
/// first response.
///
/// Probes are delayed or lost on a busy link. So a peer is not suspect while it acknowledges the packets of request
/// tunnels, which proves that it runs and that both directions work.
///
/// A peer that this node does not need rests: rare probes are enough, and it never becomes suspect in that state. It is
/// woken when it is needed or a probe is missing, and all timeouts begin at that moment.
#[derive(Debug, Clone)]
pub struct Peer {
    connected: bool,
    /// When the peer became suspect, if it is.
    suspect_since: Option<Moment>,
    /// When the peer fell silent or its tunnel ended, unless it is connected or had announced that.
    lost_at: Option<Moment>,
    /// When the last known acknowledgement arrived in a request tunnel.
    acknowledged_at: Option<Moment>,
    /// Whether the last probe of the peer reported that it receives nothing from this node.
    deaf: bool,
    /// Whether this node uses the peer, or would use it next.
    is_needed: bool,
    pace: Pace,
    waiting: Waiting,
    rtt: LowestRtt,
    /// Used until a round-trip time has been measured.
    rtt_guess: Duration,
    report: Option<Report>,
    exceptions: Arc<ExceptionSet>,
    /// The digest of `exceptions`.
    digest: ExceptionsDigest,
}

/// How often this node expects probes of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    Frequent,
    Resting,
    /// Frequent again, but the peer has answered no probe since its rest.
    Woken,
}

impl Peer {
    /// Creates a peer that is not connected. `rtt_guess` is used until a round-trip time has been
    /// measured.
    pub fn new(rtt_guess: Duration) -> Self {
        Self {
            connected: false,
            suspect_since: None,
            lost_at: None,
            acknowledged_at: None,
            deaf: false,
            is_needed: true,
            pace: Pace::Frequent,
            waiting: Waiting::default(),
            rtt: LowestRtt::default(),
            rtt_guess,
            report: None,
            exceptions: Arc::default(),
            digest: ExceptionsDigest::NONE,
        }
    }

    /// Makes the peer awaited as if its tunnel had ended at `start`, as this node's restart has done.
    #[must_use]
    pub fn lost_since(self, start: Moment) -> Self {
        Self { lost_at: Some(start), ..self }
    }

    /// Handles a new tunnel. The handshake counts as a response, and reports from earlier tunnels are
    /// discarded.
    pub fn connected(&mut self, now: Moment) {
        self.connected = true;
        self.lost_at = None;
        self.pace = Pace::Frequent;
        self.suspect_since = None;
        self.deaf = false;
        self.waiting = Waiting::since(now);
        self.report = None;
        self.set_exceptions(Exceptions::default());
    }

    /// Handles the change to a detour with the round trip `rtt`, on which the peer has just responded.
    pub fn detoured(&mut self, rtt: Duration, now: Moment) {
        self.rtt = LowestRtt::default();
        self.rtt.record(rtt, now);
        if self.connected {
            self.suspect_since = None;
            self.deaf = false;
            self.waiting = Waiting::since(now);
        }
    }

    /// Handles the loss of the tunnel. A stall of either node ends it too, so the peer is awaited unless it was draining.
    pub fn disconnected(&mut self, now: Moment) {
        if self.connected && !self.is_draining() {
            self.lost_at = self.suspect_since.or(Some(now));
        }
        self.connected = false;
        self.pace = Pace::Frequent;
        self.suspect_since = None;
        self.deaf = false;
        self.waiting = Waiting::default();
    }

    /// Sets whether this node uses the peer, or would use it next. If not, the peer rests from its next probe on.
    pub fn set_needed(&mut self, is_needed: bool, now: Moment) {
        self.is_needed = is_needed;
        if is_needed {
            self.wake(now);
        }
    }

    /// Returns whether this node uses the peer, or would use it next.
    pub fn is_needed(&self) -> bool {
        self.is_needed
    }

    /// Returns whether rare probes are enough.
    pub fn is_resting(&self) -> bool {
        self.pace == Pace::Resting
    }

    /// Returns whether the peer rests, or has answered no probe since it did.
    pub fn is_unconfirmed(&self) -> bool {
        self.pace != Pace::Frequent
    }

    /// Records that probe number `seq` was sent. Send one every [`Peer::probe_interval`], each with a
    /// new number.
    pub fn probe_sent(&mut self, seq: u64, now: Moment) {
        if self.connected {
            self.waiting.probe_sent(seq, now);
        }
    }

    /// Handles a probe from the peer, which may answer one of this node's.
    pub fn received(&mut self, probe: &Probe, now: Moment) {
        if !self.connected {
            return;
        }
        self.waiting.received(now);
        if let Some(sent_at) = self.waiting.probe_answered(probe.received_seq) {
            if probe.at_once {
                self.rtt.record(now.since(sent_at), now);
            }
            if self.pace == Pace::Woken {
                self.pace = Pace::Frequent;
            }
        }
        if probe.deaf {
            self.wake(now);
        }
        self.deaf = probe.deaf && self.has_overdue_probe(now);
        if probe.report.exceptions == ExceptionsDigest::NONE && self.digest != ExceptionsDigest::NONE {
            self.set_exceptions(Exceptions::default());
        }
        self.report = Some(Report { load: checked(probe.report.load), ..probe.report });
        self.update_suspicion(now);
        if self.pace == Pace::Frequent && !self.is_needed && !self.is_suspect() && !probe.deaf {
            self.pace = Pace::Resting;
        }
    }

    /// Records when the last acknowledgement arrived in a request tunnel. It takes effect with the next event, and is only
    /// needed before a probe, a request that has timed out, or a timeout of a peer that [`is_overdue`](Self::is_overdue).
    pub fn acknowledged(&mut self, at: Moment) {
        self.acknowledged_at = Some(at);
    }

    /// Returns whether the peer is suspect unless it has recently acknowledged a packet.
    pub fn is_overdue(&self, now: Moment) -> bool {
        self.deadline().is_some_and(|deadline| deadline <= now)
    }

    /// Returns until when requests that can go nowhere else wait for the peer; `None` unless it is suspect or lost.
    pub fn awaited_until(&self) -> Option<Moment> {
        self.suspect_since.or(self.lost_at).map(|since| since + SUSPECT_WAIT_MAX)
    }

    /// Returns whether no probe has arrived for too long. Report this to the peer, in case it still
    /// receives probes.
    pub fn is_silent(&self, now: Moment) -> bool {
        self.is_suspect() && self.waiting.is_silent(silence(self.distance()), now)
    }

    /// Returns whether the peer has reported other exceptions than are known, so that the list must be
    /// requested.
    pub fn wants_exceptions(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.exceptions != self.digest)
    }

    /// Stores the exceptions that the peer has sent on request.
    pub fn set_exceptions(&mut self, exceptions: Exceptions) {
        let exceptions = exceptions.checked();
        if *self.exceptions.listed() != exceptions {
            self.digest = exceptions.digest();
            self.exceptions = Arc::new(exceptions.into());
        }
    }

    /// Handles a request, sent at `sent_at`, that the peer has not accepted within
    /// the [`acceptance_timeout`].
    pub fn request_timed_out(&mut self, sent_at: Moment, now: Moment) {
        if self.connected {
            self.wake(now);
            self.waiting.request_unanswered(sent_at);
            self.update_suspicion(now);
        }
    }

    /// Handles expired timeouts. `lag` is the delay of the caller's timer. Its cause may have delayed
    /// responses, too, so all pending timeouts are extended by as much.
    pub fn handle_timeout(&mut self, now: Moment, lag: Duration) {
        self.rtt.forget(now);
        if lag >= LAG_MIN && !self.is_suspect() {
            self.waiting.extend_timeouts(lag + BACKLOG_READ_TIME);
        }
        if self.rests_until().is_some_and(|until| until <= now) {
            self.wake(now);
        }
        self.update_suspicion(now);
    }

    /// Returns when to call [`Peer::handle_timeout`] unless another event comes first.
    pub fn poll_timeout(&self) -> Option<Moment> {
        if self.is_suspect() { None } else { self.rests_until().or_else(|| self.suspect_from()) }
    }

    /// Returns whether the peer can receive requests.
    pub fn condition(&self) -> Condition {
        match (self.connected, self.is_suspect(), self.is_draining()) {
            (false, ..) => Condition::Unreachable,
            (_, true, _) => Condition::Suspect,
            (.., true) => Condition::Draining,
            _ => Condition::Usable,
        }
    }

    /// Returns the interval at which to probe the peer unless both nodes rest.
    pub fn probe_interval(&self) -> Duration {
        probe_interval(self.distance())
    }

    /// Returns when the oldest unanswered probe or request was sent, or when the last probe arrived if
    /// that is earlier.
    pub(crate) fn unanswered_since(&self) -> Option<Moment> {
        self.waiting.oldest()
    }

    /// Returns the lowest round-trip time of the last 10 s, or the last one measured.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt.lowest()
    }

    /// Returns the load in the peer's last report on this connection.
    pub fn load(&self) -> Option<f32> {
        self.report.as_ref().map(|report| report.load)
    }

    /// Returns the peer's last report on this connection. The exceptions are in [`Peer::exceptions`].
    pub fn report(&self) -> Option<&Report> {
        self.report.as_ref()
    }

    /// Returns the tenants for which the peer has reported no healthy backend.
    pub fn exceptions(&self) -> &Arc<ExceptionSet> {
        &self.exceptions
    }

    fn wake(&mut self, now: Moment) {
        if self.is_resting() {
            self.pace = Pace::Woken;
            self.waiting = Waiting::since(now);
        }
    }

    /// Returns when the peer is woken unless a probe arrives; `None` unless it rests.
    fn rests_until(&self) -> Option<Moment> {
        if !self.is_resting() {
            return None;
        }
        let limit = rest_timeout(self.distance());
        self.waiting.deadline(Limits { silence: limit, answer: limit, request: limit })
    }

    fn update_suspicion(&mut self, now: Moment) {
        let is_suspect = self.suspect_from().is_some_and(|from| from <= now);
        self.suspect_since = is_suspect.then(|| self.suspect_since.unwrap_or(now));
    }

    fn is_draining(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.draining)
    }

    fn is_suspect(&self) -> bool {
        self.suspect_since.is_some()
    }

    /// Returns when the peer becomes suspect unless a probe or an acknowledgement arrives.
    fn suspect_from(&self) -> Option<Moment> {
        let deadline = self.deadline()?;
        let proven_until = self.acknowledged_at.map(|at| at + acknowledgement_validity(self.distance()));
        Some(deadline.max(proven_until.unwrap_or_default()))
    }

    /// Returns whether the peer should have answered a probe by now. If not, it received nothing because
    /// this node sent nothing for a while.
    fn has_overdue_probe(&self, now: Moment) -> bool {
        let due = self.distance() + self.probe_interval() / 2;
        self.waiting.oldest_unanswered_probe().is_some_and(|sent_at| sent_at + due < now)
    }

    /// Returns when the peer is overdue unless a probe arrives.
    fn deadline(&self) -> Option<Moment> {
        if self.is_resting() {
            return None;
        }
        if self.deaf {
            return Some(Moment::default());
        }
        let rtt = self.distance();
        let limits =
            Limits { silence: silence(rtt), answer: answer_timeout(rtt), request: acceptance_timeout(rtt) };
        self.waiting.deadline(limits)
    }

    fn distance(&self) -> Duration {
        self.rtt().unwrap_or(self.rtt_guess)
    }
}

/// Timers are never exact, so a shorter lag is ignored.
const LAG_MIN: Duration = Duration::from_millis(5);
/// Time to read the responses that have arrived during the lag.
const BACKLOG_READ_TIME: Duration = Duration::from_millis(10);

#[cfg(test)]
mod rest_tests;
#[cfg(test)]
mod tests;
