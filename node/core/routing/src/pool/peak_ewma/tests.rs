//! The latency estimate, and its effect on backends that become slow or recover.

use std::sync::Arc;

use graticule_node_policy::policy::Pool;
use proptest::prelude::*;

use super::*;
use crate::pool::testing::{address, member};
use crate::pool::{Loads, PoolState, SelectionContext};

const START: Moment = Moment::from_millis(5_000);

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn peak_raises_estimate_immediately_and_decays_within_10_s() {
    let mut ewma = PeakEwma::default();
    assert_eq!(ewma.expected(START), None);
    ewma.answered(millis(2), START);
    ewma.answered(millis(1_500), START);
    assert_eq!(ewma.expected(START), Some(1_500_000.0));
    for second in 1..=10 {
        let now = START + Duration::from_secs(second);
        let expected = 2_000.0 + 1_498_000.0 * (1.0 - second as f32 / 10.0);
        ewma.answered(millis(2), now);
        assert!((ewma.expected(now).unwrap() / expected - 1.0).abs() < 0.001, "after {second} s");
    }
}

#[test]
fn latency_is_unknown_after_10_s_without_responses() {
    let mut ewma = PeakEwma::default();
    ewma.answered(millis(1_500), START);
    let over = START + Duration::from_secs(10);
    assert_eq!(ewma.expected(over - millis(1)), Some(1_500_000.0));
    assert_eq!(ewma.expected(over), None);
    ewma.answered(millis(2), over);
    assert_eq!(ewma.expected(over), Some(2_000.0));
}

#[test]
fn unknown_backend_is_tried_once_per_second() {
    let mut ewma = PeakEwma::default();
    ewma.request_sent(START);
    assert_eq!(ewma.expected(START + millis(999)), Some(1_000_000.0));
    ewma.request_sent(START + millis(999));
    assert_eq!(ewma.expected(START + millis(1_000)), None);
    ewma.answered(millis(3), START + millis(1_200));
    assert_eq!(ewma.expected(START + millis(1_200)), Some(3_000.0));
}

#[test]
fn fast_failure_counts_as_slow() {
    let mut ewma = PeakEwma::default();
    ewma.failed(millis(1), START);
    assert_eq!(ewma.expected(START), Some(1_000_000.0));
}

#[test]
fn quick_rejection_does_not_lower_the_estimate() {
    let mut ewma = PeakEwma::default();
    ewma.answered(millis(50), START);
    ewma.rejected(millis(1), START + millis(9_000));
    assert_eq!(ewma.expected(START + millis(9_000)), Some(50_000.0));
}

#[test]
fn timeout_puts_a_silent_backend_on_trial_and_avoids_one_that_answers_others() {
    for (answered_ms, expected) in [(0, None), (4_000, Some(5_000_000.0))] {
        let mut ewma = PeakEwma::default();
        ewma.answered(millis(20), START + millis(answered_ms));
        ewma.timed_out(millis(5_000), START + millis(6_000));
        assert_eq!(ewma.expected(START + millis(6_000)), expected);
    }
}

#[test]
fn unknown_backends_are_preferred_and_then_less_busy_ones() {
    assert!(first_is_better((None, 1), (Some(1.0), 0)));
    assert!(!first_is_better((Some(1.0), 0), (None, 1)));
    assert!(first_is_better((None, 1), (None, 1)));
    assert!(!first_is_better((None, 2), (None, 1)));
    assert!(first_is_better((Some(1_000.0), 0), (Some(300.0), 4)));
    assert!(!first_is_better((Some(1_000.0), 0), (Some(300.0), 1)));
}

/// A simulated worker with 120 requests per second for three backends, the last of which becomes slow.
struct Rehearsal {
    state: PoolState,
    backends: [PeakEwma; 3],
    /// The end, backend and duration of each request in flight.
    in_flight: Vec<(Moment, usize, Duration)>,
    random: u32,
    now: Moment,
}

impl Loads for Rehearsal {
    fn requests(&self, member: usize) -> u32 {
        self.in_flight.iter().filter(|(_, at, _)| *at == member).count() as u32
    }

    fn all_requests(&self) -> u32 {
        self.in_flight.len() as u32
    }

    fn expected_micros(&self, member: usize, now: Moment) -> Option<f32> {
        self.backends[member].expected(now)
    }
}

impl Rehearsal {
    const PAUSE: Duration = Duration::from_micros(8_333);

    fn new(random: u32) -> Self {
        let members = (0..3).map(|at| member(at.into(), address(at))).collect();
        let state = PoolState::new(&Pool::of([]), members, false, Arc::default(), START);
        Self { state, backends: Default::default(), in_flight: Vec::new(), random, now: START }
    }

    /// Runs for some seconds with this latency of the last backend; others take 0.2 ms. Returns the
    /// requests of each.
    fn run(&mut self, seconds: u32, latency: Duration) -> [u32; 3] {
        let mut got = [0; 3];
        for _ in 0..seconds * 120 {
            self.now = self.now + Self::PAUSE;
            self.end_what_is_over();
            self.random = self.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let ask = SelectionContext { tried: &[], key: None, turn: 0, random: self.random, now: self.now };
            let chosen = self.state.choose(&ask, self).unwrap();
            self.backends[chosen].request_sent(self.now);
            let took = if chosen == 2 { latency } else { Duration::from_micros(200) };
            self.in_flight.push((self.now + took, chosen, took));
            got[chosen] += 1;
        }
        got
    }

    fn end_what_is_over(&mut self) {
        let (over, rest) = self.in_flight.iter().partition(|(end, ..)| *end <= self.now);
        self.in_flight = rest;
        let mut over: Vec<_> = over;
        over.sort_unstable();
        for (end, at, took) in over {
            self.backends[at].answered(took, end);
        }
    }
}

proptest! {
    #[test]
    fn recovered_backend_gets_its_share_after_10_s(random: u32) {
        let fast = Duration::from_micros(200);
        let mut rehearsal = Rehearsal::new(random);
        let before = rehearsal.run(10, fast);
        prop_assert!(before.iter().all(|got| (320..=480).contains(got)), "{:?}", before);
        // Some of the requests within one second are slow. They end 1.5 s later, and have no effect 10 s
        // after that.
        rehearsal.run(1, millis(1_500));
        rehearsal.run(12, fast);
        let after = rehearsal.run(10, fast);
        prop_assert!(after.iter().all(|got| (320..=480).contains(got)), "{:?}", after);
    }

    /// It is tried every 11.5 s, and once more before the response to the first trial arrives after 1.5
    /// s.
    #[test]
    fn slow_backend_only_gets_trial_requests(random: u32) {
        let mut rehearsal = Rehearsal::new(random);
        rehearsal.run(10, Duration::from_micros(200));
        rehearsal.run(4, millis(1_500));
        let [one, other, slow] = rehearsal.run(60, millis(1_500));
        prop_assert!((4..=12).contains(&slow), "{}", slow);
        prop_assert_eq!(one + other + slow, 7_200);
    }

    #[test]
    fn estimate_is_between_last_and_slowest_latency(
        answers in prop::collection::vec((0u64..10_000, 0u64..60_000), 1..50),
    ) {
        let mut ewma = PeakEwma::default();
        let mut now = START;
        let slowest = answers.iter().map(|(latency, _)| *latency).max().unwrap();
        for (latency, pause) in answers {
            now = now + millis(pause);
            ewma.answered(millis(latency), now);
            let expected = ewma.expected(now).unwrap();
            prop_assert!(expected >= millis(latency).as_micros() as f32 * 0.999);
            prop_assert!(expected <= (millis(slowest).as_micros().max(1)) as f32 * 1.001);
        }
        prop_assert!(ewma.expected(now + millis(1)) <= ewma.expected(now));
    }
}

#[test]
fn backend_that_never_responds_gets_five_trials_and_then_one_in_ten_seconds() {
    let mut ewma = PeakEwma::default();
    let is_tried = |second: &u64| {
        let now = Moment::from_millis(second * 1_000);
        let is_due = ewma.expected(now).is_none();
        ewma.request_sent(now);
        is_due
    };
    assert_eq!((0..30).filter(is_tried).collect::<Vec<_>>(), [0, 1, 2, 3, 4, 14, 24]);
}
