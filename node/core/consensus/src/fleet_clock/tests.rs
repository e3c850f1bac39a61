//! Tests which time nodes agree on, and which of them know that their clock is wrong.

use super::*;

const START_S: u64 = 1_800_000_000;
const DAY_S: i64 = 86_400;

/// Nodes whose wall clocks are wrong by some seconds.
struct Fleet {
    clocks: Vec<FleetClock>,
    errors_s: Vec<i64>,
    elapsed_s: u64,
}

impl Fleet {
    fn new(errors_s: &[i64]) -> Self {
        let mut fleet = Self { clocks: Vec::new(), errors_s: errors_s.to_vec(), elapsed_s: 0 };
        fleet.clocks = (0..errors_s.len()).map(|at| FleetClock::new(fleet.wall(at), fleet.now(at))).collect();
        fleet.run(60, true);
        fleet
    }

    fn wall(&self, at: usize) -> Duration {
        Duration::from_secs((START_S + self.elapsed_s).saturating_add_signed(self.errors_s[at]))
    }

    /// No two boot clocks agree.
    fn now(&self, at: usize) -> Moment {
        Moment::from_millis((self.elapsed_s + 1_000 * at as u64) * 1_000)
    }

    fn run(&mut self, seconds: u64, is_connected: bool) {
        self.elapsed_s += seconds;
        let nodes = 0..self.clocks.len();
        for at in nodes.clone() {
            let (wall, now) = (self.wall(at), self.now(at));
            self.clocks[at].observe_own(wall, now);
        }
        for at in nodes.clone() {
            let now = self.now(at);
            for peer in nodes.clone().filter(|peer| is_connected && *peer != at) {
                let reading =
                    ClockReading::decode(&self.clocks[peer].reading(self.now(peer)).encode()).unwrap();
                self.clocks[at].observe_peer(&format!("n{peer}").parse().unwrap(), reading, now..now);
            }
            self.clocks[at].decide(now);
        }
    }

    /// Returns by how much the time that each node uses is wrong.
    fn agreed_errors_s(&self) -> Vec<i64> {
        let error = |at: usize| {
            self.clocks[at].agreed().seconds_at(self.now(at)).wrapping_sub(START_S + self.elapsed_s)
        };
        (0..self.clocks.len()).map(|at| error(at).cast_signed()).collect()
    }

    fn skewed(&self) -> Vec<usize> {
        (0..self.clocks.len()).filter(|at| self.clocks[*at].skew().is_some()).collect()
    }
}

#[test]
fn nodes_whose_clocks_are_off_know_it_and_use_the_time_of_the_others() {
    let fleet = Fleet::new(&[0, 40 * DAY_S, 0, -40 * DAY_S, 0]);
    assert_eq!((fleet.agreed_errors_s(), fleet.skewed()), (vec![0; 5], vec![1, 3]));
    let skew = fleet.clocks[3].skew().unwrap();
    assert_eq!((skew.amount, skew.is_ahead, skew.is_tie), (Duration::from_hours(960), false, false));
}

#[test]
fn clocks_that_nearly_agree_are_used_as_they_are() {
    let fleet = Fleet::new(&[-1, 0, 2]);
    assert_eq!((fleet.agreed_errors_s(), fleet.skewed()), (vec![-1, 0, 2], vec![]));
}

#[test]
fn two_nodes_choose_the_clock_that_has_not_jumped_or_else_the_earlier_one() {
    assert_eq!(Fleet::new(&[DAY_S, 0]).agreed_errors_s(), [0, 0]);
    for error_s in [DAY_S, -DAY_S] {
        let mut fleet = Fleet::new(&[0, 0]);
        fleet.errors_s[1] = error_s;
        fleet.run(1, true);
        assert_eq!((fleet.agreed_errors_s(), fleet.skewed()), (vec![0, 0], vec![1]));
        assert!(fleet.clocks[1].skew().unwrap().is_tie);
    }
}

#[test]
fn node_that_is_cut_off_ignores_a_jump_of_its_clock_for_an_hour() {
    let mut fleet = Fleet::new(&[0, 0, 0]);
    fleet.errors_s[0] = DAY_S;
    fleet.run(3_599, false);
    assert_eq!(fleet.agreed_errors_s(), [0, 0, 0]);
    fleet.run(1, false);
    assert_eq!(fleet.agreed_errors_s(), [DAY_S, 0, 0]);
}

#[test]
fn jump_of_all_clocks_is_followed_but_the_time_before_it_passes_only_an_hour_later() {
    for nodes in [1, 3] {
        let mut fleet = Fleet::new(&vec![0; nodes]);
        for error_s in [DAY_S, 2 * DAY_S, 0, DAY_S] {
            fleet.errors_s.fill(error_s);
            fleet.run(10, true);
            assert_eq!((fleet.agreed_errors_s(), fleet.skewed()), (vec![error_s; nodes], vec![]));
            assert_eq!(fleet.clocks[0].passed_s(fleet.now(0)), START_S + fleet.elapsed_s);
        }
        fleet.run(3_600, true);
        assert_eq!(fleet.clocks[0].passed_s(fleet.now(0)), fleet.wall(0).as_secs());
    }
}

#[test]
fn clock_that_is_ahead_lets_nothing_pass_even_after_hours_without_peers() {
    for errors_s in [&[DAY_S, 0][..], &[DAY_S, 0, 0]] {
        let mut fleet = Fleet::new(errors_s);
        fleet.run(40, true);
        for _ in 0..3 {
            fleet.run(3_600, false);
            assert_eq!(fleet.clocks[0].passed_s(fleet.now(0)), START_S + fleet.elapsed_s);
        }
    }
}

#[test]
fn nothing_has_passed_for_a_node_that_may_not_have_heard_of_its_peers() {
    let now = Moment::from_millis(5_000);
    assert_eq!(FleetClock::new(Duration::from_secs(START_S), now).passed_s(now + Duration::from_secs(29)), 0);
}

#[test]
fn slow_and_impossible_readings_are_dropped() {
    let now = Moment::from_millis(5_000);
    let mut clock = FleetClock::new(Duration::from_secs(START_S), now);
    for (wall_ms, steady_ms, millis) in [(0, 0, 2_001), (u64::MAX, 9_000, 1), (0, u64::MAX, 1)] {
        let exchange = now..now + Duration::from_millis(millis);
        clock.observe_peer(&"peer".parse().unwrap(), ClockReading { wall_ms, steady_ms }, exchange);
    }
    clock.decide(now);
    assert_eq!(clock.skew(), None);
}
