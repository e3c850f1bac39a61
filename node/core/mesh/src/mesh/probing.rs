//! Decides when to probe a peer, over which of several tunnels, and which probes to answer immediately.
//!
//! Two nodes that need each other dial each other. One of the two tunnels then serves the probes of
//! both: that of the leader, which is the first node by name. The leader sends a probe every interval,
//! and the follower answers it immediately, so that the leader can measure the round-trip time and both
//! nodes see that the other one is alive. If no probe arrives in time, the follower sends its own, over
//! its own tunnel if the leader's is missing. Once per second, the follower requests an immediate
//! answer, to measure the round-trip time itself.
//!
//! The roles are the same if both nodes rest. Only the interval is longer.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::{PROBE_INTERVAL_MAX, Peer, REST_INTERVAL, Report};
use crate::mesh::Probe;

/// The state of probing between this node and one peer, over all tunnels between them.
#[derive(Debug, Clone, Default)]
pub struct Probing {
    /// Whether this node is the leader, whose tunnel is used if both nodes have dialled.
    leads: bool,
    /// The number of the last probe sent.
    seq: u64,
    /// The number of the last probe received.
    last_received_seq: u64,
    /// When the last probe was sent, over any tunnel.
    sent_at: Option<Moment>,
    /// When the last probe arrived over a tunnel that the peer dialled.
    led_at: Option<Moment>,
    /// When a round-trip time was last measured, or an immediate answer to measure it was last
    /// requested.
    measured_at: Option<Moment>,
    /// When the peer's request for an immediate answer was last granted.
    obeyed_at: Option<Moment>,
    /// Whether the last probe of the peer said that it can do with rare probes.
    may_peer_rest: bool,
}

/// One of the tunnels between two nodes.
#[derive(Debug, Clone)]
pub struct ProbedTunnel {
    /// Whether this node uses the tunnel to probe the peer. On other tunnels, it only answers.
    is_probing: bool,
    sent_at: Option<Moment>,
    received_at: Option<Moment>,
    /// Whether this node's report has changed since it was last sent on this tunnel.
    has_unsent_news: bool,
    /// The highest probe number received on this tunnel.
    newest: u64,
    /// A token bucket for received probes: the number of tokens, and when it was last updated.
    allowed: (f32, Moment),
}

impl Probing {
    /// Creates the state for `own` and `peer` before the first probe.
    pub fn new(own: &NodeName, peer: &NodeName) -> Self {
        Self { leads: own < peer, ..Self::default() }
    }

    /// Adds a tunnel. `is_probing` is whether this node uses it to probe the peer.
    pub fn tunnel(&mut self, is_probing: bool) -> ProbedTunnel {
        if is_probing {
            self.measured_at = None;
        }
        let allowed = (PROBES_BURST, Moment::default());
        ProbedTunnel {
            is_probing,
            sent_at: None,
            received_at: None,
            has_unsent_news: false,
            newest: 0,
            allowed,
        }
    }

    /// Handles the end of a tunnel. If it was the peer's, this node does not wait for further probes
    /// over it.
    pub fn ended(&mut self, tunnel: &ProbedTunnel) {
        if !tunnel.is_probing {
            self.led_at = None;
        }
    }

    /// Returns the interval of probes, which is long only if neither node needs them often. `peer` is `None` if this node
    /// only answers.
    pub fn interval(&self, peer: Option<&Peer>) -> Duration {
        if self.may_peer_rest && peer.is_none_or(Peer::is_resting) {
            REST_INTERVAL
        } else {
            peer.map_or(PROBE_INTERVAL_MAX, Peer::probe_interval)
        }
    }

    /// Returns when to send the next probe on a tunnel, unless one arrives before.
    pub fn due(&self, tunnel: &ProbedTunnel, interval: Duration) -> Option<Moment> {
        if tunnel.has_unsent_news {
            return Some(after(tunnel.sent_at, ANSWER_INTERVAL_MIN));
        }
        if tunnel.is_probing {
            return Some(after(tunnel.sent_at, interval).max(self.led_until(interval)));
        }
        let received_at = tunnel.received_at?;
        let due = after(self.sent_at, interval * 5 / 4).max(received_at);
        (due < received_at + ANSWER_PERIOD).then_some(due)
    }

    /// Handles a change of this node's report. It is sent immediately if this tunnel is used for probes.
    pub fn news(&self, tunnel: &mut ProbedTunnel, interval: Duration, now: Moment) {
        tunnel.has_unsent_news |= if tunnel.is_probing {
            self.led_until(interval) <= now
        } else {
            is_within(tunnel.received_at, interval * 2, now)
        };
    }

    /// Returns until when the peer's tunnel is used instead of this node's.
    fn led_until(&self, interval: Duration) -> Moment {
        if self.leads { Moment::default() } else { after(self.led_at, interval * 3 / 2) }
    }

    /// Returns whether to process a probe: not if a later one has overtaken it or it exceeds the
    /// tunnel's rate limit.
    pub fn admits(&self, tunnel: &mut ProbedTunnel, probe: &Probe, now: Moment) -> bool {
        let (left, since) = tunnel.allowed;
        let left = (left + now.since(since).as_secs_f32() * PROBES_PER_SECOND_MAX).min(PROBES_BURST);
        let admits = left >= 1.0 && probe.seq > tunnel.newest;
        tunnel.allowed = (if admits { left - 1.0 } else { left }, now);
        if admits {
            tunnel.newest = probe.seq;
        }
        admits
    }

    /// Handles a probe that [`admits`](Self::admits) has accepted. Returns whether to answer it
    /// immediately.
    pub fn received(&mut self, tunnel: &mut ProbedTunnel, probe: &Probe, now: Moment) -> bool {
        self.last_received_seq = probe.seq;
        self.may_peer_rest = probe.may_rest;
        tunnel.received_at = Some(now);
        if tunnel.is_probing {
            if probe.at_once {
                self.measured_at = Some(now);
            }
            let obeys = probe.wants_answer && !is_within(self.obeyed_at, REQUESTED_ANSWER_INTERVAL_MIN, now);
            self.obeyed_at = if obeys { Some(now) } else { self.obeyed_at };
            return obeys;
        }
        self.led_at = Some(now);
        // Answers are not answered.
        !probe.at_once && !is_within(tunnel.sent_at, ANSWER_INTERVAL_MIN, now)
    }

    /// Returns the probe to send over a tunnel now, with `deaf` and `may_rest` unset. `at_once` is whether it is an
    /// immediate answer, and `follows` whether this node needs to know the round-trip time.
    pub fn next(
        &mut self,
        tunnel: &mut ProbedTunnel,
        at_once: bool,
        follows: bool,
        report: Report,
        now: Moment,
    ) -> Probe {
        self.seq += 1;
        self.sent_at = Some(now);
        tunnel.has_unsent_news = false;
        // Immediate answers that the peer requests are sent in addition to regular probes.
        if !(tunnel.is_probing && at_once) {
            tunnel.sent_at = Some(now);
        }
        let wants_answer =
            !tunnel.is_probing && follows && !is_within(self.measured_at, RTT_REQUEST_INTERVAL, now);
        if wants_answer {
            self.measured_at = Some(now);
        }
        Probe {
            seq: self.seq,
            received_seq: self.last_received_seq,
            at_once,
            wants_answer,
            deaf: false,
            may_rest: false,
            report,
        }
    }
}

impl ProbedTunnel {
    /// Handles the end of the peer's rest. A follower does not wait for the leader, which does not know of that yet.
    pub fn wake(&mut self) {
        self.has_unsent_news |= self.is_probing;
    }
}

/// Returns the time `wait` after `at`, or the start of the clock if there is none.
fn after(at: Option<Moment>, wait: Duration) -> Moment {
    at.map_or(Moment::default(), |at| at + wait)
}

fn is_within(at: Option<Moment>, time: Duration, now: Moment) -> bool {
    at.is_some_and(|at| now.since(at) < time)
}

/// The interval at which the follower measures the round-trip time.
const RTT_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between immediate answers that the peer requests.
const REQUESTED_ANSWER_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Minimum interval between answers to probes of the peer.
const ANSWER_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Rate limit for the probes of one tunnel: five times the rate at which they are sent.
const PROBES_PER_SECOND_MAX: f32 = 60.0;
const PROBES_BURST: f32 = 32.0;
/// How long to answer on a tunnel after the last probe has arrived on it.
const ANSWER_PERIOD: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
