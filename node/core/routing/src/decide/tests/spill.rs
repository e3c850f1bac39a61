//! Tests of decisions with degraded regions, and of the weights that reports lead to.

use std::time::Duration;

use graticule_node_policy::policy::{Policy, SpillScope};

use super::*;
use crate::health_monitor::Monitor;
use crate::spill::{Kind, Placement, Progress, RegionalPool, Report, Sample, Source, TICK, Weight};

const DEGRADED: Weight = Weight { kept: 30, accepted: 0, ..Weight::FULL };

pub(super) fn weigh(snapshot: &mut Snapshot, position: usize, weight: Weight) {
    let pool = RegionalPool { region: region(position), pool: PoolIndex::UNNAMED };
    Arc::make_mut(&mut snapshot.weights).insert(&snapshot.policy.tenants[0], pool, weight);
}

/// Returns how many of 100 requests go to each region.
fn shares(snapshot: &Snapshot, declined: &[usize]) -> [u32; 5] {
    let declined = declined.iter().copied().map(region).collect();
    let mut shares = [0; 5];
    for random in 0..100 {
        let decided =
            decide(snapshot, &Request { declined, random, ..request("shop.example", &Headers::new()) });
        shares[decided.rationale.chosen().unwrap().position()] += 1;
    }
    shares
}

#[test]
fn surplus_goes_to_the_next_region_that_takes_it_and_otherwise_stays() {
    let mut snapshot = fleet_with(document("shop", &[&[1, 3, 4]]), 1);
    weigh(&mut snapshot, 1, DEGRADED);
    assert_eq!(shares(&snapshot, &[]), [0, 30, 0, 70, 0]);
    assert_eq!(shares(&snapshot, &[3]), [0, 30, 0, 0, 70]);
    weigh(&mut snapshot, 3, DEGRADED);
    assert_eq!(shares(&snapshot, &[]), [0, 30, 0, 0, 70]);
    set_condition(&mut snapshot, 4, Condition::Suspect);
    assert_eq!(shares(&snapshot, &[]), [0, 100, 0, 0, 0]);
}

#[test]
fn region_that_has_declined_remains_for_a_failover() {
    let mut snapshot = fleet_with(document("shop", &[&[1, 3]]), 1);
    fail_own_pool(&mut snapshot);
    assert_eq!(shares(&snapshot, &[3]), [0, 0, 0, 100, 0]);
}

#[test]
fn tenant_decides_how_far_requests_are_spilled() {
    let kept = |spill, tiers: &[&[usize]]| {
        let mut tenant = document("shop", tiers);
        tenant.spill = spill;
        let mut snapshot = fleet_with(tenant, 1);
        weigh(&mut snapshot, 1, DEGRADED);
        shares(&snapshot, &[])[1]
    };
    assert_eq!(kept(SpillScope::Off, &[&[1, 3]]), 100);
    assert_eq!(kept(SpillScope::Tier, &[&[1], &[3]]), 100);
    assert_eq!(kept(SpillScope::Fallback, &[&[1], &[3]]), 30);
    assert_eq!(kept(SpillScope::Fallback, &[&[1]]), 100);
}

#[test]
fn failover_is_marked_and_a_request_at_home_is_not() {
    let placement = |snapshot: &Snapshot| ask(snapshot).rationale.placement();
    for tiers in [&[&[1, 3][..]][..], &[&[1], &[3]]] {
        let mut snapshot = fleet_with(document("shop", tiers), 1);
        assert_eq!(placement(&snapshot), Placement::FirstChoice);
        fail_own_pool(&mut snapshot);
        assert_eq!(placement(&snapshot), Placement::Failover);
    }
    assert_eq!(placement(&fleet_with(document("shop", &[&[3, 4]]), 1)), Placement::FirstChoice);
}

#[test]
fn client_moves_whole_and_a_slow_region_keeps_its_writes_and_sessions() {
    let moved = |moving, method: &Method, headers: &Headers| {
        let mut snapshot = fleet_with(document("shop", &[&[1, 3]]), 1);
        weigh(&mut snapshot, 1, Weight { moving, ..DEGRADED });
        let is_moved = |client: u8, random| {
            let client = Some([192, 0, 2, client].into());
            let request = Request { method, client, random, ..request("shop.example", headers) };
            decide(&snapshot, &request).rationale.spilled_to().is_some()
        };
        assert!((0..100).all(|client| is_moved(client, 1) == is_moved(client, 98)));
        (0..100).filter(|client| is_moved(*client, 0)).count()
    };
    let (plain, cookie) = (Headers::new(), Headers::from_iter([("cookie", "session=1")]));
    assert!(moved(Kind::Read, &Method::GET, &plain).abs_diff(70) <= 3);
    assert_eq!([moved(Kind::Read, &Method::GET, &cookie), moved(Kind::Read, &Method::POST, &plain)], [0, 0]);
    assert_eq!(moved(Kind::Write, &Method::POST, &cookie), moved(Kind::Read, &Method::GET, &plain));
}

#[test]
fn read_is_repeated_only_where_that_is_harmless_and_may_help() {
    let is_repeated = |status, is_interchangeable, weight, headers: &Headers| {
        let mut tenant = document("shop", &[&[1, 3]]);
        tenant.is_interchangeable = is_interchangeable;
        let mut snapshot = fleet_with(tenant, 1);
        weigh(&mut snapshot, 1, weight);
        let repeat = Some(Repeat { from: region(1), status, is_probe: false });
        decide(&snapshot, &Request { repeat, ..request("shop.example", headers) })
            .rationale
            .spilled_to()
            .is_some()
    };
    let (plain, cookie) = (Headers::new(), Headers::from_iter([("cookie", "session=1")]));
    let failing = Weight { has_errors: true, ..Weight::FULL };
    assert_eq!(
        [500, 501, 503].map(|status| is_repeated(status, false, Weight::FULL, &plain)),
        [false, false, true]
    );
    assert!(is_repeated(500, false, failing, &plain));
    assert!(!is_repeated(503, false, failing, &cookie) && is_repeated(503, true, failing, &cookie));
    assert!(!is_repeated(
        503,
        false,
        Weight { no_better: [region(3)].into_iter().collect(), ..failing },
        &plain
    ));
}

/// A node with the tenants `shop` and `t000` to `t149`, which all have the same backends.
struct Node {
    snapshot: Snapshot,
    monitor: Monitor,
    now: Moment,
}

impl Node {
    fn tenants(life: &str) -> Policy {
        let others = (0..150).map(|number| document(&format!("t{number:03}"), &[&[1, 3]]));
        let shop = Tenant { life: life.parse().unwrap(), ..document("shop", &[&[1, 3]]) };
        policy(5, [shop].into_iter().chain(others).collect())
    }

    fn new() -> Self {
        Self {
            snapshot: snapshot(Self::tenants("first"), 1),
            monitor: Monitor::default(),
            now: Moment::default(),
        }
    }

    /// For 10 s, `shop` sends `per_tick` requests in each tick, and the other tenants one each.
    fn serve(&mut self, per_tick: u32, fails_here: impl Fn(usize) -> bool) {
        for tick in 0..40 {
            let others = (1..=150).filter(|at| at % 40 == tick);
            for (at, number) in
                (0..per_tick).map(|number| (0, number)).chain(others.map(|at| (at, at as u32)))
            {
                let destination = self.destination(at, number.wrapping_mul(2_654_435_761));
                let is_failed = !destination.placement.is_guest() && fails_here(at);
                let progress = if is_failed { Progress::Failed } else { Progress::Succeeded };
                let source = Source::new(number.into(), &Method::GET, "/");
                let sample = Sample { source, progress, waited: None, waited_before: Duration::ZERO };
                let tenant = Arc::clone(&self.snapshot.policy.tenants[at]);
                self.monitor.handle_report(&Report { tenant, destination, sample }, self.now);
            }
            self.tick();
        }
    }

    fn tick(&mut self) {
        let weights = (0..10).find_map(|_| self.monitor.poll_tick(&self.snapshot, self.now));
        self.snapshot.weights = Arc::new(weights.unwrap());
        self.now = self.now + TICK;
    }

    fn destination(&self, at: usize, random: u32) -> crate::spill::Destination {
        let host = format!("{}.example", self.snapshot.policy.tenants[at].id);
        decide(&self.snapshot, &Request { random, ..request(&host, &Headers::new()) })
            .rationale
            .destination
            .unwrap()
    }

    /// Returns the percentage of a tenant's requests that leave.
    fn moved(&self, at: usize) -> usize {
        (0..100).filter(|number| self.destination(at, number * 10_001).placement.is_guest()).count()
    }
}

#[test]
fn failures_move_only_their_own_tenant_and_not_its_successor() {
    let mut node = Node::new();
    node.serve(100, |at| at == 0);
    assert!(node.moved(0) >= 90);
    assert_eq!((node.moved(1), node.snapshot.weights.shifts().count()), (0, 1));

    node.snapshot.policy = Arc::new(Node::tenants("second"));
    assert_eq!(node.moved(0), 0);
    node.tick();
    assert_eq!(*node.snapshot.weights, Weights::default());
}

#[test]
fn small_tenants_leave_together_and_a_sound_one_stays() {
    let mut node = Node::new();
    node.serve(1, |_| false);
    node.serve(1, |at| at != 0);
    assert!((1..=150).all(|at| node.moved(at) >= 85), "{}", node.moved(1));
    assert_eq!((node.moved(0), node.snapshot.weights.shifts().count()), (0, 150));
}

#[test]
fn new_node_begins_with_the_verdicts_of_its_neighbour_but_does_not_pass_them_on() {
    let mut neighbour = Node::new();
    neighbour.serve(10, |_| true);
    neighbour.serve(10, |_| true);
    let mut node = Node::new();
    let verdicts = neighbour.monitor.encode_verdicts();
    node.monitor.adopt_verdicts(&verdicts[..verdicts.len() / 2], &node.snapshot, node.now);
    assert!(node.monitor.is_idle());
    node.monitor.adopt_verdicts(&verdicts, &node.snapshot, node.now);
    node.tick();
    assert!(node.moved(0) >= 50 && node.moved(77) >= 50);
    assert!(node.monitor.encode_verdicts().is_empty());
    (0..5).for_each(|_| node.serve(10, |_| false));
    assert_eq!([node.moved(0), node.moved(77)], [0, 0]);
}
