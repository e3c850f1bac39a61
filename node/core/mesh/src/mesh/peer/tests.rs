//! Failed peers become suspect in time, and healthy ones do not.

use graticule_node_policy::policy::testing::tenant_id;
use proptest::prelude::*;

use super::super::timeouts::SLACK;
use super::*;

fn report() -> Report {
    Report {
        load: 0.25,
        draining: false,
        fleet_version: 1,
        policy_digest: [0; 32],
        exceptions: ExceptionsDigest::NONE,
    }
}

fn at(micros: u64) -> Moment {
    Moment::from_micros(micros)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The immediate answer of a peer to probe `received_seq`.
fn answer(received_seq: u64) -> Probe {
    Probe {
        seq: received_seq,
        received_seq,
        at_once: true,
        wants_answer: false,
        deaf: false,
        may_rest: false,
        report: report(),
    }
}

/// The immediate answer of a peer with this report.
fn says(received_seq: u64, report: Report) -> Probe {
    Probe { report, ..answer(received_seq) }
}

/// Returns a peer at this distance whose probes have stopped after the first.
fn without_probes(rtt: Duration) -> Peer {
    let mut peer = Peer::new(rtt);
    peer.connected(at(0));
    peer.probe_sent(1, at(1));
    peer
}

#[test]
fn peer_that_acknowledges_requests_is_not_suspect_although_all_probes_fail() {
    for rtt in [ms(1), ms(20), ms(100), ms(250)] {
        let mut peer = without_probes(rtt);
        for now in (1..100).map(|step| at(step * 60_000)) {
            peer.acknowledged(now - ms(60));
            peer.request_timed_out(now - acceptance_timeout(rtt), now);
            peer.received(&Probe { deaf: true, ..answer(0) }, now);
            peer.handle_timeout(now, Duration::ZERO);
            assert_eq!(peer.condition(), Condition::Usable, "{rtt:?} at {now:?}");
        }
    }
}

#[test]
fn peer_that_dies_on_a_busy_link_is_suspect_in_time_and_awaited_beyond_its_tunnel() {
    for rtt in [ms(1), ms(20), ms(100), ms(250)] {
        let mut peer = without_probes(rtt);
        let death = at(5_000_000);
        peer.acknowledged(death + rtt / 2);
        peer.handle_timeout(death + rtt / 2, Duration::ZERO);
        assert_eq!(peer.awaited_until(), None);
        let suspected = peer.poll_timeout().unwrap();
        assert!(suspected + SLACK <= death + (3 * rtt).max(ms(250)), "{rtt:?}: {suspected:?}");
        for now in [suspected, suspected + ms(500)] {
            peer.handle_timeout(now, Duration::ZERO);
            assert_eq!(
                (peer.condition(), peer.awaited_until()),
                (Condition::Suspect, Some(suspected + ms(8_000)))
            );
        }
        for after in [5_000, 7_000] {
            peer.disconnected(suspected + ms(after));
            assert_eq!(peer.awaited_until(), Some(suspected + ms(8_000)));
        }
        peer.connected(suspected + ms(7_500));
        assert_eq!(peer.awaited_until(), None);
    }
}

/// A peer on a simulated link. It answers all probes that it receives before `dies_at`.
struct Link {
    peer: Peer,
    now: Moment,
    next_probe: Moment,
    seq: u64,
    /// The arrival time and probe number of each answer.
    answers: Vec<(Moment, u64)>,
    dies_at: Option<Moment>,
}

impl Link {
    fn new(first_probe: Moment, rtt_guess: Duration) -> Self {
        let mut peer = Peer::new(rtt_guess);
        peer.connected(Moment::default());
        Self {
            peer,
            now: Moment::default(),
            next_probe: first_probe,
            seq: 0,
            answers: Vec::new(),
            dies_at: None,
        }
    }

    /// Runs until `end` or until the peer is suspect. `rtt` returns a probe's round-trip time; `None` if
    /// it is lost.
    fn run(&mut self, end: Moment, mut rtt: impl FnMut(u64) -> Option<Duration>) -> Option<Moment> {
        while self.now < end {
            let answer = self.answers.iter().map(|(at, _)| *at).min();
            let next =
                [Some(self.next_probe), answer, self.peer.poll_timeout(), Some(end)].into_iter().flatten();
            self.now = next.min().unwrap().max(self.now);
            self.deliver();
            if self.now >= self.next_probe {
                self.probe(rtt(self.seq));
            }
            self.peer.handle_timeout(self.now, Duration::ZERO);
            if self.peer.condition() == Condition::Suspect {
                return Some(self.now);
            }
        }
        None
    }

    fn deliver(&mut self) {
        let now = self.now;
        let (arrived, later) = self.answers.iter().partition(|(at, _)| *at <= now);
        self.answers = later;
        let arrived: Vec<(Moment, u64)> = arrived;
        for (_, seq) in arrived {
            self.peer.received(&answer(seq), now);
        }
    }

    fn probe(&mut self, rtt: Option<Duration>) {
        self.seq += 1;
        self.peer.probe_sent(self.seq, self.now);
        self.next_probe = self.now + self.peer.probe_interval();
        if let Some(rtt) = rtt.filter(|rtt| self.dies_at.is_none_or(|death| self.now + *rtt / 2 < death)) {
            self.answers.push((self.now + rtt, self.seq));
        }
    }
}

proptest! {
    #[test]
    fn failed_peer_is_suspect_in_time_at_any_phase_and_distance(
        rtt in 1_000u64..400_000, phase in 0u64..100_000, death in 2_000_000u64..2_500_000
    ) {
        let rtt = Duration::from_micros(rtt);
        let mut link = Link::new(at(phase), rtt);
        link.dies_at = Some(at(death));
        let suspected = link.run(at(9_000_000), |_| Some(rtt)).expect("a dead peer is suspected");
        let promised = at(death) + ms(250).max(rtt * 3);
        prop_assert!(suspected > at(death));
        // Moments count whole microseconds.
        prop_assert!(suspected + SLACK <= promised + Duration::from_micros(2), "{:?} after it died", suspected.since(at(death)));
    }

    #[test]
    fn healthy_peer_is_not_suspect_if_jitter_is_within_limit(
        rtt in 1_000u64..400_000, extra in proptest::collection::vec(0u64..1_000, 40)
    ) {
        let base = Duration::from_micros(rtt);
        let mut link = Link::new(at(0), base);
        link.run(at(0) + base, |_| Some(base));
        let left = silence(base).saturating_sub(probe_interval(base));
        let jitter = |seq: u64| base + left.mul_f64(extra[seq as usize % 40] as f64 / 1_001.0);
        prop_assert_eq!(link.run(at(20_000_000), |seq| Some(jitter(seq))), None);
    }

    #[test]
    fn handled_timeouts_are_over_for_any_input(
        inputs in proptest::collection::vec((0u8..7, 0u64..50, 0u64..300), 0..300)
    ) {
        let mut peer = Peer::new(ms(10));
        let mut now = at(0);
        for (input, number, wait) in inputs {
            now = now + ms(wait);
            match input {
                0 => peer.connected(now),
                1 => peer.disconnected(now),
                2 => peer.probe_sent(number, now),
                3 => peer.received(&answer(number), now),
                4 => peer.request_timed_out(now - ms(number), now),
                5 => peer.set_exceptions(Exceptions::new([tenant_id(&format!("t{number}"))])),
                _ => peer.handle_timeout(now, ms(number)),
            }
            prop_assert!(peer.condition() != Condition::Suspect || peer.poll_timeout().is_none());
            peer.handle_timeout(now, Duration::ZERO);
            prop_assert!(peer.poll_timeout().is_none_or(|deadline| deadline > now), "the handled timeout is still due");
        }
    }
}

#[test]
fn single_lost_probes_do_not_make_peer_suspect() {
    for rtt in [1, 20, 83, 150, 300] {
        let mut link = Link::new(at(0), ms(rtt));
        assert_eq!(link.run(at(10_000_000), |seq| (seq % 10 != 5).then_some(ms(rtt))), None, "{rtt} ms");
    }
}

#[test]
fn suspect_peer_is_trusted_after_first_answer() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(1_000));
    peer.probe_sent(2, at(101_000));
    peer.handle_timeout(at(0) + silence(ms(10)), Duration::ZERO);
    assert_eq!(peer.condition(), Condition::Suspect);
    assert_eq!(peer.unanswered_since(), Some(at(0)));
    peer.received(&answer(2), at(260_000));
    assert_eq!(peer.condition(), Condition::Usable);
}

#[test]
fn peer_that_sends_but_never_answers_is_suspect() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(1_000));
    let mut now = at(0);
    while peer.condition() == Condition::Usable {
        now = now + ms(50);
        assert!(now < at(1_000_000), "it answers nothing");
        peer.received(&answer(0), now);
        peer.handle_timeout(now, Duration::ZERO);
    }
    // max(250 ms, 3 x RTT), plus one interval for a peer that answers with its own next probe.
    assert_eq!(now, at(400_000));
    peer.received(&answer(1), now);
    assert_eq!(peer.condition(), Condition::Usable);
}

#[test]
fn peer_that_reports_silence_is_suspect_until_it_answers() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(1_000));
    peer.received(&Probe { deaf: true, ..answer(0) }, at(100_000));
    assert_eq!(peer.condition(), Condition::Suspect);
    peer.handle_timeout(at(200_000), Duration::ZERO);
    assert_eq!(peer.condition(), Condition::Suspect);
    peer.received(&answer(1), at(200_000));
    assert_eq!(peer.condition(), Condition::Usable);
}

#[test]
fn silence_reported_after_pause_of_this_node_is_ignored() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(1_000));
    peer.received(&answer(1), at(11_000));
    // This node was paused until 500 ms, and the peer's probe was queued in the meantime.
    peer.probe_sent(2, at(500_000));
    peer.received(&Probe { deaf: true, ..answer(1) }, at(500_000));
    assert_eq!(peer.condition(), Condition::Usable);
}

#[test]
fn peer_is_silent_as_soon_as_silence_makes_it_suspect() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    // max(250 ms, 3 x RTT) - RTT / 2 - 10 ms, plus the lag of this node's timer.
    let due = at(235_000);
    assert!(!peer.is_silent(due), "the timeout has not been handled yet");
    peer.handle_timeout(due, ms(20));
    assert!(!peer.is_silent(due));
    peer.handle_timeout(due + ms(20) + BACKLOG_READ_TIME, Duration::ZERO);
    assert!(peer.is_silent(due + ms(30)));
    peer.received(&answer(0), at(300_000));
    assert!(!peer.is_silent(at(300_000)));
}

#[test]
fn only_immediate_answer_measures_round_trip_time() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(0));
    peer.received(&Probe { at_once: false, ..answer(1) }, at(90_000));
    assert_eq!(peer.rtt(), None);
    peer.probe_sent(2, at(100_000));
    peer.received(&answer(2), at(107_000));
    peer.received(&answer(2), at(108_000));
    assert_eq!(peer.rtt(), Some(ms(7)), "and that only once");
}

#[test]
fn unanswered_request_makes_peer_suspect_despite_its_probes() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(10_000));
    peer.received(&answer(1), at(20_000));
    peer.probe_sent(2, at(110_000));
    peer.request_timed_out(at(30_000), at(180_000));
    assert_eq!(peer.condition(), Condition::Suspect);
    peer.received(&answer(2), at(190_000));
    assert_eq!(peer.condition(), Condition::Usable, "what was sent later is answered");
}

#[test]
fn unanswered_request_before_answered_probe_is_ignored() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    peer.probe_sent(1, at(10_000));
    peer.received(&answer(1), at(20_000));
    peer.request_timed_out(at(9_000), at(200_000));
    assert_eq!(peer.condition(), Condition::Usable);
}

#[test]
fn timer_lag_extends_timeouts_up_to_limit() {
    let mut peer = Peer::new(Duration::ZERO);
    peer.connected(at(0));
    let deadline = peer.poll_timeout().unwrap();
    let late = deadline + ms(300);
    peer.handle_timeout(late, ms(300));
    assert_eq!(peer.condition(), Condition::Usable, "the answer may be waiting to be read");
    peer.handle_timeout(late + BACKLOG_READ_TIME, Duration::ZERO);
    assert_eq!(peer.condition(), Condition::Suspect, "it was not");

    let mut peer = Peer::new(Duration::ZERO);
    peer.connected(at(0));
    peer.handle_timeout(at(2), Duration::from_hours(24));
    assert!(peer.poll_timeout().unwrap() <= at(0) + ms(1_300));
}

#[test]
fn lag_does_not_clear_suspicion() {
    let mut peer = Peer::new(Duration::ZERO);
    peer.connected(at(0));
    peer.handle_timeout(at(300_000), Duration::ZERO);
    peer.handle_timeout(at(301_000), ms(500));
    assert_eq!(peer.condition(), Condition::Suspect);
}

#[test]
fn condition_follows_connection_and_reports() {
    let mut peer = Peer::new(ms(10));
    assert_eq!(peer.condition(), Condition::Unreachable);
    assert_eq!(peer.poll_timeout(), None);
    peer.connected(at(0));
    assert_eq!(peer.condition(), Condition::Usable);
    peer.probe_sent(1, at(0));
    peer.received(&says(1, Report { draining: true, load: f32::NAN, ..report() }), at(7_000));
    assert_eq!(peer.condition(), Condition::Draining);
    assert_eq!((peer.load(), peer.rtt()), (Some(1.0), Some(ms(7))));
    peer.disconnected(at(8_000));
    assert_eq!((peer.condition(), peer.awaited_until()), (Condition::Unreachable, None));
    peer.connected(at(10_000));
    assert_eq!(
        (peer.condition(), peer.load()),
        (Condition::Usable, None),
        "nothing has been reported on the new connection"
    );
    assert_eq!(peer.rtt(), Some(ms(7)), "the round-trip time is kept");
}

#[test]
fn exceptions_are_requested_when_their_digest_changes() {
    let mut peer = Peer::new(ms(10));
    peer.connected(at(0));
    let exceptions = Exceptions::new([tenant_id("b"), tenant_id("a")]);
    let excepting = Report { exceptions: exceptions.digest(), ..report() };
    peer.received(&says(0, report()), at(1));
    assert!(!peer.wants_exceptions());
    peer.received(&says(0, excepting), at(2));
    assert!(peer.wants_exceptions());
    peer.set_exceptions(exceptions);
    let known = Arc::clone(peer.exceptions());
    assert!(known.listed().contains(&tenant_id("a")) && !peer.wants_exceptions());
    peer.received(&says(0, excepting), at(3));
    assert!(Arc::ptr_eq(&known, peer.exceptions()));
    peer.received(&says(0, report()), at(4));
    assert!(peer.exceptions().listed().tenants.is_empty() && !peer.wants_exceptions(), "none are requested");
}

#[test]
fn probes_without_tunnel_are_ignored() {
    let mut peer = Peer::new(ms(10));
    peer.received(&says(7, Report { draining: true, ..report() }), at(1));
    assert_eq!((peer.condition(), peer.rtt()), (Condition::Unreachable, None));
    assert_eq!(peer.poll_timeout(), None);
}
