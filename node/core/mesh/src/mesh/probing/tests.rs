//! Two nodes that probe each other over links with latency and packet loss.

use proptest::prelude::*;

use super::*;
use crate::mesh::ExceptionsDigest;

fn report() -> Report {
    Report {
        load: 0.0,
        draining: false,
        fleet_version: 1,
        policy_digest: [0; 32],
        exceptions: ExceptionsDigest::NONE,
    }
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn at(millis: u64) -> Moment {
    Moment::from_millis(millis)
}

/// `a` is the leader.
const A: usize = 0;
const B: usize = 1;
const INTERVAL: Duration = Duration::from_millis(100);

/// A probe that was sent.
#[derive(Debug, Clone)]
struct Crossed {
    left: Moment,
    from: usize,
    /// The node that dialled the tunnel.
    tunnel: usize,
    probe: Probe,
    /// Whether it is lost.
    lost: bool,
}

/// Two nodes and the tunnels between them.
struct Two {
    sides: [Probing; 2],
    /// `tunnels[side][dialler]`.
    tunnels: [[Option<ProbedTunnel>; 2]; 2],
    one_way: Duration,
    now: Moment,
    in_flight: Vec<(Moment, Crossed)>,
    crossed: Vec<Crossed>,
    /// When probes have arrived at each side.
    arrivals: [Vec<Moment>; 2],
}

impl Two {
    fn new(one_way: Duration, dialled: [bool; 2]) -> Self {
        let a = "a".parse().unwrap();
        let b = "b".parse().unwrap();
        let mut sides = [Probing::new(&a, &b), Probing::new(&b, &a)];
        let tunnels = [A, B]
            .map(|side| [A, B].map(|dialler| dialled[dialler].then(|| sides[side].tunnel(dialler == side))));
        let in_flight = Vec::new();
        let crossed = Vec::new();
        Self { sides, tunnels, one_way, now: at(0), in_flight, crossed, arrivals: [Vec::new(), Vec::new()] }
    }

    /// Runs for `time`. `loses` returns whether a probe is lost.
    fn run(&mut self, time: Duration, mut loses: impl FnMut(&Crossed) -> bool) {
        let end = self.now + time;
        while self.now < end {
            let due = (0..4).filter_map(|at| {
                let side = at / 2;
                let tunnel = at % 2;
                let probed = self.tunnels[side][tunnel].as_ref()?;
                Some((self.sides[side].due(probed, INTERVAL)?.max(self.now), side, tunnel))
            });
            let due = due.min_by_key(|(at, ..)| *at);
            let arrival = self.in_flight.iter().map(|(at, _)| *at).min();
            match (due, arrival) {
                (_, Some(at)) if at <= end && due.is_none_or(|(due, ..)| at <= due) => {
                    self.arrive(at, &mut loses);
                }
                (Some((at, side, tunnel)), _) if at <= end => {
                    self.now = at;
                    self.send(side, tunnel, false, &mut loses);
                }
                _ => self.now = end,
            }
        }
    }

    fn send(&mut self, from: usize, tunnel: usize, at_once: bool, loses: &mut impl FnMut(&Crossed) -> bool) {
        let Some(probed) = self.tunnels[from][tunnel].as_mut() else { return };
        let probe = self.sides[from].next(probed, at_once, true, report(), self.now);
        let mut crossed = Crossed { left: self.now, from, tunnel, probe, lost: false };
        crossed.lost = loses(&crossed);
        if !crossed.lost {
            self.in_flight.push((self.now + self.one_way, crossed.clone()));
        }
        self.crossed.push(crossed);
    }

    fn arrive(&mut self, moment: Moment, loses: &mut impl FnMut(&Crossed) -> bool) {
        self.now = moment;
        let first = self.in_flight.iter().position(|(at, _)| *at == moment).unwrap();
        let (_, Crossed { from, tunnel, probe, .. }) = self.in_flight.remove(first);
        let to = 1 - from;
        let Some(probed) = self.tunnels[to][tunnel].as_mut() else { return };
        self.arrivals[to].push(moment);
        if self.sides[to].received(probed, &probe, moment) {
            self.send(to, tunnel, true, loses);
        }
    }

    /// Returns the longest time without a received probe at one side, between two moments.
    fn longest_silence(&self, side: usize, from: Moment, to: Moment) -> Duration {
        let arrivals = self.arrivals[side].iter().copied().filter(|at| (from..to).contains(at));
        let moments: Vec<_> = [from].into_iter().chain(arrivals).chain([to]).collect();
        moments.windows(2).map(|two| two[1].since(two[0])).max().unwrap()
    }

    fn count(&self, from: usize, tunnel: usize) -> usize {
        self.crossed.iter().filter(|crossed| (crossed.from, crossed.tunnel) == (from, tunnel)).count()
    }
}

#[test]
fn probes_use_leaders_tunnel_if_both_have_dialled() {
    let mut two = Two::new(ms(30), [true, true]);
    two.run(ms(10_000), |_| false);
    // One probe and its answer every 100 ms, and one more per second for the follower's measurement.
    let by_leader = two.count(A, A);
    let by_other = two.count(B, A);
    assert!((100..=112).contains(&by_leader) && (98..=102).contains(&by_other), "{by_leader}, {by_other}");
    assert!(two.count(B, B) <= 2 && two.count(A, B) <= 2, "the other tunnel is used before that only");
    for side in [A, B] {
        assert!(two.longest_silence(side, at(1_000), at(10_000)) <= ms(101));
    }
}

#[test]
fn immediate_answers_measure_round_trips_of_both_sides() {
    let mut two = Two::new(ms(30), [true, true]);
    two.run(ms(10_000), |_| false);
    let measured = |side: usize| {
        let answers = two.crossed.iter().filter(|answer| answer.from != side && answer.probe.at_once);
        let requested = |answer: &Crossed| {
            let requested =
                two.crossed.iter().find(|ask| ask.from == side && ask.probe.seq == answer.probe.received_seq);
            requested.map(|requested| answer.left.since(requested.left))
        };
        answers.map(|answer| requested(answer).unwrap()).collect::<Vec<_>>()
    };
    let leader = measured(A);
    let other = measured(B);
    assert!(leader.len() >= 98 && (9..=12).contains(&other.len()), "{} and {}", leader.len(), other.len());
    assert!(leader.iter().chain(&other).all(|took| *took == ms(30)), "one way, and no time between");
}

#[test]
fn node_without_own_tunnel_only_answers() {
    for dialler in [A, B] {
        let mut dialled = [false, false];
        dialled[dialler] = true;
        let mut two = Two::new(ms(30), dialled);
        two.run(ms(10_000), |_| false);
        let requested = two.count(dialler, dialler);
        let answered = two.count(1 - dialler, dialler);
        assert!(requested >= 100 && answered.abs_diff(100) <= 2, "{requested}, {answered}");
    }
}

#[test]
fn other_tunnel_replaces_closed_one_immediately() {
    let mut two = Two::new(ms(50), [true, true]);
    two.run(ms(1_000), |_| false);
    for side in [A, B] {
        let ended = two.tunnels[side][A].take().unwrap();
        two.sides[side].ended(&ended);
    }
    two.run(ms(2_000), |_| false);
    // Probes in transit are lost with the tunnel, which adds a round trip.
    for side in [A, B] {
        let silence = two.longest_silence(side, at(950), at(3_000));
        assert!(silence <= ms(100) + ms(100), "{side} was silent for {silence:?}");
    }
}

#[test]
fn probes_in_one_direction_continue_if_the_other_fails() {
    let mut two = Two::new(ms(10), [true, true]);
    two.run(ms(1_000), |_| false);
    // From here on, nothing reaches the leader.
    two.run(ms(2_000), |crossed| crossed.from == B);
    assert!(two.longest_silence(B, at(1_000), at(3_000)) <= ms(110));
    // Then, nothing reaches the follower.
    two.run(ms(1_000), |_| false);
    two.run(ms(1_500), |crossed| crossed.from == A);
    assert!(two.longest_silence(A, at(4_100), at(5_500)) <= ms(150));
}

#[test]
fn answers_are_not_answered_and_requested_ones_are_limited() {
    let mut sides = Two::new(ms(0), [true, false]).sides;
    let probe = |at_once, wants_answer| Probe {
        seq: 1,
        received_seq: 0,
        at_once,
        wants_answer,
        deaf: false,
        may_rest: false,
        report: report(),
    };
    let mut accepted = sides[B].tunnel(false);
    assert!(!sides[B].received(&mut accepted, &probe(true, true), at(1)));
    assert!(sides[B].received(&mut accepted, &probe(false, false), at(1)));
    let mut probing_tunnel = sides[A].tunnel(true);
    assert!(!sides[A].received(&mut probing_tunnel, &probe(false, false), at(1)));
    assert!(sides[A].received(&mut probing_tunnel, &probe(true, true), at(1)));
    assert!(!sides[A].received(&mut probing_tunnel, &probe(true, true), at(500)));
    assert!(sides[A].received(&mut probing_tunnel, &probe(true, true), at(501)));
}

#[test]
fn answers_to_excessive_probes_are_limited() {
    let mut side = Two::new(ms(0), [true, false]).sides[B].clone();
    let mut accepted = side.tunnel(false);
    let mut answered = 0;
    for moment in 0..1_000 {
        let probe = Probe {
            seq: moment,
            received_seq: 0,
            at_once: false,
            wants_answer: false,
            deaf: false,
            may_rest: false,
            report: report(),
        };
        if side.received(&mut accepted, &probe, at(moment)) {
            side.next(&mut accepted, true, true, report(), at(moment));
            answered += 1;
        }
    }
    assert_eq!(answered, 50, "each 20 ms in a second");
}

#[test]
fn late_duplicate_and_excessive_probes_are_ignored() {
    let mut side = Two::new(ms(0), [true, false]).sides[B].clone();
    let mut accepted = side.tunnel(false);
    let probe = |seq| Probe {
        seq,
        received_seq: 0,
        at_once: false,
        wants_answer: false,
        deaf: false,
        may_rest: false,
        report: report(),
    };
    assert!(side.admits(&mut accepted, &probe(2), at(1_000)));
    assert!(!side.admits(&mut accepted, &probe(1), at(1_001)), "a later one has overtaken it");
    assert!(!side.admits(&mut accepted, &probe(2), at(1_002)), "it came twice");
    let admitted = (3..1_003).filter(|seq| side.admits(&mut accepted, &probe(*seq), at(1_000 + seq))).count();
    assert!((85..=95).contains(&admitted), "32 at once and 60 in a second: {admitted}");
}

#[test]
fn changed_report_is_sent_on_active_tunnel_with_minimum_interval() {
    let mut two = Two::new(ms(30), [true, true]);
    two.run(ms(1_085), |_| false);
    let now = two.now;
    let sent = |side: usize| two.crossed.iter().filter(move |crossed| crossed.from == side);
    let due = |side: usize, dialler: usize| {
        let mut tunnel = two.tunnels[side][dialler].clone().unwrap();
        two.sides[side].news(&mut tunnel, INTERVAL, now);
        two.sides[side].due(&tunnel, INTERVAL).unwrap()
    };
    let last = |side| {
        sent(side).filter(move |crossed| side == B || !crossed.probe.at_once).map(|crossed| crossed.left)
    };
    assert_eq!(due(A, A), last(A).max().unwrap() + ms(20));
    assert_eq!(due(B, A), last(B).max().unwrap() + ms(20));
    assert!(due(A, A) <= now && due(B, A) <= now && due(B, B) > now);
}

#[test]
fn changed_report_is_sent_once() {
    let mut two = Two::new(ms(30), [true, true]);
    two.run(ms(1_085), |_| false);
    let now = two.now;
    let tunnel = two.tunnels[A][A].as_mut().unwrap();
    two.sides[A].news(tunnel, INTERVAL, now);
    two.sides[A].next(tunnel, false, true, report(), now);
    assert_eq!(two.sides[A].due(tunnel, INTERVAL), Some(now + INTERVAL));
}

#[test]
fn no_probes_are_sent_on_silent_tunnel() {
    let mut two = Two::new(ms(10), [true, false]);
    two.run(ms(1_000), |_| false);
    two.run(ms(5_000), |crossed| crossed.from == A);
    let late = two.crossed.iter().filter(|crossed| crossed.from == B && crossed.left > at(3_200)).count();
    assert_eq!(late, 0);
    assert_eq!(two.sides[B].due(two.tunnels[B][A].as_ref().unwrap(), INTERVAL), None);
}

proptest! {
    #[test]
    fn both_sides_receive_enough_probes_with_packet_loss(
        one_way in 1u64..120, dialled in 1usize..4, dice in proptest::collection::vec(0u8..5, 97),
    ) {
        let mut two = Two::new(ms(one_way), [dialled & 1 != 0, dialled & 2 != 0]);
        let mut thrown = 0;
        two.run(ms(20_000), |_| { thrown += 1; dice[thrown % 97] == 0 });
        let lost = dice.iter().map(|die| f64::from(u8::from(*die == 0))).sum::<f64>() / 97.0;
        for side in [A, B] {
            // Lost probes are not sent again, so the threshold is below one probe per interval.
            let received = two.arrivals[side].len() as f64;
            prop_assert!(received >= 200.0 * (1.0 - lost) * 0.8, "{} received {received} of 200, {lost} lost", ["a", "b"][side]);
        }
        // Two per interval, one per second for the measurement, and one for each that was missed.
        prop_assert!(two.crossed.len() <= 20 * (2 * 10 + 3) + two.crossed.iter().filter(|c| c.lost).count() * 2 + 10);
    }
}
