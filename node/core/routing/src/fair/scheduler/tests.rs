//! The rules of the scheduler, and its effect on tenants in a model of floods.

use std::ops::Range;

use super::model::{Load, Model, Pace, TenantReport, Work};
use super::*;

/// The mean service time in seconds. Eight servers answer 200 requests a second.
const SERVICE: f64 = 0.04;
const STEADY: Work = Work::Steady(SERVICE);
const QUIET: Load = Load { weight: 1, pace: Pace::PerSecond(10.0), work: STEADY, from: 0.0 };
const FLOOD: Load = Load { weight: 1, pace: Pace::PerSecond(600.0), work: STEADY, from: 4.0 };

/// Returns a quiet tenant beside one that sends three times the capacity. More would only be refused.
fn flood(nodes: usize) -> Model {
    Model {
        tenants: vec![QUIET, FLOOD],
        nodes,
        clock_skew: 0.002,
        capacity: Capacity::Adaptive(1_024),
        servers: |_| 8,
        slowness: |_| 1.0,
        stall: |_| 0.0,
        tenant_of: |load, _| load,
        measured: 15.0..35.0,
    }
}

/// Asserts that the first tenant's p99 grows by at most `factor`, that none of its requests fails, and that the
/// backends stay busy.
#[track_caller]
fn assert_protected(model: &Model, factor: f64) {
    let alone = Model { tenants: model.tenants[..1].to_vec(), ..model.clone() };
    for seed in 0..SEEDS {
        let report = model.run(seed);
        let growth = report.tenants[0].p99() / alone.run(seed).tenants[0].p99();
        assert!(growth <= factor, "seed {seed}: p99 grows by a factor of {growth}");
        assert_eq!(report.tenants[0].refused, 0, "seed {seed}");
        assert!(report.busy >= 0.9, "seed {seed}: busy for {} of the time", report.busy);
    }
}

#[test]
fn flood_at_most_doubles_the_p99_of_a_neighbour() {
    let tenants = vec![QUIET, Load { pace: Pace::PerSecond(2_000.0), ..FLOOD }];
    assert_protected(&Model { tenants, ..flood(1) }, 2.0);
}

#[test]
fn capacity_is_observed_only_in_an_overload() {
    let observed = flood(1).run(0).observed;
    assert!((5..=11).contains(&observed), "{observed} of 8 servers");
    assert_eq!(Model { tenants: vec![QUIET], ..flood(1) }.run(0).observed, 0);
}

#[test]
fn several_nodes_share_the_capacity() {
    assert_protected(&flood(3), 2.0);
}

#[test]
fn busy_neighbour_keeps_its_share_at_every_node_after_a_sudden_flood() {
    let work = Work::Steady(0.2);
    // The neighbour needs 40 of the 160 places.
    let tenants = vec![load(Pace::PerSecond(200.0), work, 0.0), load(Pace::PerSecond(2_000.0), work, 10.0)];
    let model = Model { tenants, servers: |_| 160, measured: 18.0..25.0, ..flood(4) };
    for seed in 0..4 * SEEDS {
        let neighbour = &model.run(seed).tenants[0];
        assert!(neighbour.percentile(90) < 3.0 * 0.2, "seed {seed}: {} s", neighbour.percentile(90));
        assert_eq!(neighbour.refused, 0, "seed {seed}");
    }
}

#[test]
fn nodes_whose_probes_do_not_meet_keep_a_longer_queue() {
    assert_protected(&Model { clock_skew: 0.77, ..flood(3) }, 3.5);
}

#[test]
fn flood_may_be_there_from_the_first_request() {
    for pace in [FLOOD.pace, Pace::Clients(80)] {
        assert_protected(&Model { tenants: vec![QUIET, Load { pace, from: 0.0, ..FLOOD }], ..flood(1) }, 2.0);
    }
}

#[test]
fn neighbour_may_arrive_during_a_flood() {
    let tenants = vec![Load { from: 8.0, ..QUIET }, Load { pace: Pace::Clients(80), from: 0.0, ..FLOOD }];
    assert_protected(&Model { tenants, ..flood(3) }, 2.0);
}

#[test]
fn varying_response_times_are_not_taken_for_a_queue() {
    for work in [Work::Exponential(SERVICE), Work::Mixed(0.01, 0.31)] {
        let tenants = vec![Load { work, ..QUIET }, Load { work, ..FLOOD }];
        assert_protected(&Model { tenants, ..flood(1) }, 2.0);
    }
}

#[test]
fn long_polls_neither_count_nor_wait() {
    let mut model = flood(1);
    model.tenants.push(Load { pace: Pace::Clients(300), work: Work::LongPoll(20.0), ..QUIET });
    assert_protected(&model, 2.0);
    let polls = &model.run(0).tenants[2];
    assert!(polls.answered() > 300 && polls.refused == 0, "{} refused", polls.refused);
}

#[test]
fn limit_follows_a_backend_that_becomes_slower_for_good() {
    let slowness = |time| if time > 10.0 { 2.0 } else { 1.0 };
    assert_protected(&Model { slowness, measured: 22.0..42.0, ..flood(1) }, 2.0);
}

#[test]
fn limit_follows_backends_that_are_added_or_removed() {
    let model = Model { tenants: vec![QUIET, Load { pace: Pace::PerSecond(1_000.0), ..FLOOD }], ..flood(1) };
    assert_protected(
        &Model { servers: |time| if time > 11.0 { 32 } else { 8 }, nodes: 3, ..model.clone() },
        2.0,
    );
    assert_protected(&Model { servers: |time| if time < 11.0 { 32 } else { 8 }, ..model }, 2.0);
}

#[test]
fn limit_follows_the_loss_of_nearly_all_backends() {
    let tenants = vec![QUIET, Load { pace: Pace::Clients(500), ..FLOOD }];
    let servers = |time| if time < 11.0 { 128 } else { 2 };
    let model = Model { tenants, servers, measured: 30.0..40.0, ..flood(1) };
    for seed in 0..SEEDS {
        let p99 = model.run(seed).tenants[0].p99();
        assert!(p99 < 10.0 * SERVICE, "seed {seed}: {p99} s");
    }
}

#[test]
fn floods_share_the_pool_by_weight() {
    for nodes in [1, 3] {
        let report = Model { tenants: vec![Load { weight: 4, ..FLOOD }, FLOOD], ..flood(nodes) }.run(0);
        let ratio = report.tenants[0].backend_time / report.tenants[1].backend_time;
        assert!((3.5..=4.5).contains(&ratio), "{nodes} nodes: {ratio}");
        assert!(report.busy >= 0.9, "{nodes} nodes: {}", report.busy);
    }
}

#[test]
fn few_slow_requests_weigh_as_much_as_many_fast_ones() {
    let slow = Load { work: Work::Steady(SERVICE * 5.0), ..FLOOD };
    let report = Model { tenants: vec![slow, FLOOD, QUIET], ..flood(1) }.run(0);
    let ratio = report.tenants[0].backend_time / report.tenants[1].backend_time;
    assert!((0.7..=1.4).contains(&ratio), "{ratio}");
}

#[test]
fn flood_that_was_alone_does_not_starve_afterwards() {
    let slow = Load { work: Work::Steady(SERVICE * 4.0), ..FLOOD };
    let report = Model { tenants: vec![Load { from: 0.0, ..FLOOD }, slow], ..flood(1) }.run(0);
    let ratio = report.tenants[0].backend_time / report.tenants[1].backend_time;
    assert!((0.6..=1.6).contains(&ratio) && report.busy >= 0.8, "{ratio}, busy {}", report.busy);
}

#[test]
fn refunds_after_a_long_queue_do_not_starve_the_other_tenant() {
    let fast = Load { pace: Pace::PerSecond(500.0), work: Work::Steady(0.05), ..QUIET };
    let slow = Load { pace: Pace::PerSecond(100.0), work: Work::Steady(0.2), from: 3.0, ..QUIET };
    let report = Model { tenants: vec![fast, slow], measured: 18.0..32.0, ..flood(1) }.run(0);
    let ratio = report.tenants[0].backend_time / report.tenants[1].backend_time;
    assert!((0.7..=1.4).contains(&ratio) && report.busy >= 0.9, "{ratio}, busy {}", report.busy);
}

#[test]
fn tenant_that_is_alone_is_never_limited() {
    let report = Model { tenants: vec![Load { pace: Pace::Clients(500), ..FLOOD }], ..flood(1) }.run(0);
    assert_eq!(report.tenants[0].waited, 0);
}

#[test]
fn pool_with_spare_capacity_holds_nobody_back() {
    for work in [STEADY, Work::Exponential(SERVICE), Work::Mixed(0.01, 0.31)] {
        let tenants = vec![Load { work, ..QUIET }, Load { work, ..FLOOD }];
        let report = Model { tenants, servers: |_| 10_000, measured: 8.0..20.0, ..flood(1) }.run(0);
        assert_eq!((report.tenants[0].waited, report.tenants[1].waited), (0, 0));
    }
}

#[test]
fn slower_responses_of_a_pool_with_spare_capacity_fail_no_request() {
    let tenants = vec![QUIET, Load { pace: Pace::PerSecond(500.0), ..FLOOD }];
    let slowness = |time| if time > 17.0 { 3.0 } else { 1.0 };
    let report = Model { tenants, servers: |_| 10_000, slowness, ..flood(3) }.run(0);
    assert_eq!((report.tenants[0].waited, report.tenants[1].refused), (0, 0));
}

#[test]
fn tenant_with_slower_requests_is_not_taken_for_a_queue() {
    let fast = Load { pace: Pace::PerSecond(300.0), work: Work::Steady(0.005), ..QUIET };
    let slow = Load { pace: Pace::PerSecond(200.0), work: Work::Steady(0.5), from: 5.0, ..QUIET };
    assert_served(&spare(vec![fast, slow], 5.0..12.0), 1);
}

#[test]
fn flood_of_slower_requests_keeps_the_backends_busy() {
    let slow = Load { pace: Pace::PerSecond(400.0), work: Work::Steady(0.2), ..FLOOD };
    let report = Model { tenants: vec![QUIET, slow], ..flood(1) }.run(0);
    assert!(report.busy >= 0.9 && report.tenants[0].refused == 0, "busy {}", report.busy);
}

/// Returns a model of backends that never queue.
fn spare(tenants: Vec<Load>, measured: Range<f64>) -> Model {
    Model { tenants, servers: |_| 100_000, measured, ..flood(1) }
}

const fn load(pace: Pace, work: Work, from: f64) -> Load {
    Load { weight: 1, pace, work, from }
}

/// Asserts that no request is refused, and that at most `percent` of them wait.
#[track_caller]
fn assert_served(model: &Model, percent: usize) {
    for seed in 0..SEEDS {
        let tenants = model.run(seed).tenants;
        let sum = |count: fn(&TenantReport) -> usize| tenants.iter().map(count).sum::<usize>();
        assert_eq!(sum(|tenant| tenant.refused), 0, "seed {seed}");
        let waited = sum(|tenant| tenant.waited);
        let answered = sum(TenantReport::answered);
        assert!(waited * 100 <= answered * percent, "seed {seed}: {waited} of {answered} have waited");
    }
}

#[test]
fn more_clients_with_slower_requests_are_served() {
    let loads = vec![
        load(Pace::ClientsUntil(1, 3.0), Work::Steady(0.000_3), 0.0),
        load(Pace::ClientsUntil(4, 7.0), Work::Steady(0.02), 3.0),
        load(Pace::Clients(30), Work::Mixed(0.3, 0.02), 7.0),
    ];
    assert_served(&Model { tenant_of: |_, random| random as usize % 2, ..spare(loads, 7.0..20.0) }, 10);
}

#[test]
fn sudden_rise_of_load_is_served() {
    let work = Work::LogNormal(0.2, 0.5);
    let loads = vec![load(Pace::PerSecond(25.0), work, 0.0), load(Pace::PerSecond(1_000.0), work, 10.0)];
    assert_served(&spare(loads, 10.0..14.0), 25);
}

#[test]
fn sudden_rise_of_load_with_slower_responses_is_served() {
    let work = Work::Steady(0.1);
    let loads = vec![load(Pace::PerSecond(50.0), work, 0.0), load(Pace::PerSecond(1_000.0), work, 10.0)];
    let slowness = |time| if time > 10.0 { 3.0 } else { 1.0 };
    let tenant_of = |_, random| random as usize % 2;
    assert_served(&Model { slowness, tenant_of, ..spare(loads, 10.0..16.0) }, 100);
}

#[test]
fn pool_with_room_for_thousands_of_requests_gets_them() {
    assert_served(&spare(vec![load(Pace::PerSecond(500.0), Work::Steady(2.0), 0.0); 2], 0.0..12.0), 100);
}

#[test]
fn slower_responses_do_not_keep_a_tenant_that_is_alone_at_the_ceiling() {
    let work = Work::Steady(0.2);
    let loads = vec![load(Pace::PerSecond(25.0), work, 0.0), load(Pace::PerSecond(2_000.0), work, 10.0)];
    let slowness = |time| if time > 10.0 { 3.0 } else { 1.0 };
    assert_served(&Model { slowness, tenant_of: |_, _| 0, ..spare(loads, 10.0..28.0) }, 50);
}

#[test]
fn cold_pool_with_slow_responses_serves_everything() {
    for work in [Work::Steady(4.0), Work::LogNormal(4.0, 0.6)] {
        assert_served(&spare(vec![load(Pace::PerSecond(25.0), work, 0.0); 2], 0.0..60.0), 3);
    }
}

#[test]
fn slow_tenant_of_a_silent_pool_is_served() {
    let loads = vec![
        load(Pace::ClientsUntil(1, 2.0), STEADY, 0.0),
        load(Pace::PerSecond(100.0), Work::Steady(4.0), 5.0),
    ];
    assert_served(&spare(loads, 5.0..35.0), 30);
}

#[test]
fn varied_tenants_with_bursts_and_pauses_hardly_wait() {
    let tenant = |rank: i32| {
        let work = Work::LogNormal(0.005 * 1.6f64.powi(rank * 7 % 11), 0.4 + 0.2 * f64::from(rank % 5));
        load(Pace::PerSecond(60.0 / f64::from(rank + 1)), work, f64::from(rank % 4) * 3.0)
    };
    let mut loads: Vec<_> = (0..20).map(tenant).collect();
    loads.push(load(Pace::Bursts(40, 5.0), Work::LogNormal(0.1, 0.7), 5.0));
    let stall = |time: f64| jitter(time) + (1.0 - (time + 3.0) % 11.0).max(0.0);
    assert_served(&Model { stall, ..spare(loads, 0.0..30.0) }, 3);
}

/// Returns up to 4 ms, and usually much less.
fn jitter(time: f64) -> f64 {
    (time * 7_919.0).fract().powi(3) * 0.004
}

#[test]
fn many_rare_tenants_are_protected_together() {
    let tenant_of = |load, random| if load == 0 { 1 + random as usize % 100_000 } else { 0 };
    assert_protected(&Model { tenant_of, measured: 9.0..19.0, ..flood(1) }, 2.0);
}

#[test]
fn flood_through_many_connections_is_contained_within_four_seconds() {
    let work = Work::Steady(0.02);
    let tenants = vec![load(Pace::PerSecond(23.0), work, 0.0), load(Pace::Clients(500), work, 0.0)];
    assert_protected(&Model { tenants, stall: jitter, measured: 4.0..12.0, ..flood(1) }, 2.0);
}

#[test]
fn flood_of_very_slow_requests_leaves_room_for_a_fast_neighbour() {
    let tenants = vec![
        load(Pace::PerSecond(23.0), Work::Steady(0.02), 0.0),
        load(Pace::PerSecond(80.0), Work::Steady(1.0), 4.0),
    ];
    for seed in 0..SEEDS {
        let report = Model { tenants: tenants.clone(), measured: 24.0..64.0, ..flood(1) }.run(seed);
        let median = report.tenants[0].percentile(50);
        assert!(median < 0.1 && report.busy >= 0.8, "seed {seed}: {median} s, busy {}", report.busy);
        assert_eq!(report.tenants[0].refused, 0, "seed {seed}");
    }
}

#[test]
fn fixed_limit_is_shared_too() {
    assert_protected(&Model { capacity: Capacity::Fixed(8), ..flood(1) }, 2.0);
}

fn arrival(id: u64, tenant: char) -> Arrival<char> {
    Arrival { id, tenant, weight: 1, at: Moment::default() }
}

/// Returns a scheduler whose only place is taken, and the ticket for that place.
fn full() -> (Scheduler<char, u64>, Ticket<char>) {
    let mut scheduler = Scheduler::new(Capacity::Fixed(1));
    let ticket = scheduler.try_start(&arrival(0, 'a')).unwrap();
    (scheduler, ticket)
}

fn queue(scheduler: &mut Scheduler<char, u64>, id: u64, tenant: char) {
    assert_eq!(scheduler.try_start(&arrival(id, tenant)), None);
    scheduler.enqueue(&arrival(id, tenant), id, Duration::ZERO);
}

#[test]
fn longest_queue_overflows_first() {
    let (mut scheduler, _) = full();
    let last = WAITING_MAX as u64;
    (1..=last).for_each(|id| queue(&mut scheduler, id, 'a'));
    queue(&mut scheduler, 1_000, 'a');
    assert_eq!(scheduler.poll_output(Moment::default()), Some((1_000, Verdict::Overflow)));
    queue(&mut scheduler, 1_001, 'b');
    assert_eq!(scheduler.poll_output(Moment::default()), Some((last, Verdict::Overflow)));
    assert_eq!(scheduler.poll_output(Moment::default()), None);

    let status = scheduler.status(Moment::default());
    assert_eq!((status.waiting as usize, status.overflowed), (WAITING_MAX, 2));
    assert_eq!(status.held_back.iter().map(|held| held.tenant).collect::<String>(), "ab");
    assert_eq!(scheduler.status(Moment::from_millis(10_000)).held_back, []);
}

#[test]
fn free_place_goes_to_the_tenant_that_has_used_least_and_still_waits() {
    let (mut scheduler, ticket) = full();
    for (id, tenant) in [(1, 'a'), (2, 'b'), (3, 'b')] {
        queue(&mut scheduler, id, tenant);
    }
    scheduler.cancel(&'b', 2, false);
    let now = Moment::from_millis(10);
    scheduler.handle_end(&ticket, Ending::Answered, now);
    assert!(matches!(scheduler.poll_output(now), Some((3, Verdict::Start(_)))));
    assert_eq!(scheduler.poll_output(now), None);
}

#[test]
fn idle_tenants_take_no_memory() {
    let mut scheduler = Scheduler::<u64, ()>::new(Capacity::Adaptive(1_024));
    for id in 0..10_000 {
        let at = Moment::from_millis(id);
        let ticket = scheduler.try_start(&Arrival { id, tenant: id, weight: 1, at }).unwrap();
        scheduler.handle_end(&ticket, Ending::Answered, at + Duration::from_millis(1));
    }
    assert!(scheduler.flows.is_empty() && scheduler.running.is_empty());
}

#[test]
fn stalled_requests_of_one_tenant_do_not_shut_out_another() {
    let mut scheduler = Scheduler::<char, u64>::new(Capacity::Adaptive(1_024));
    assert!((0..1_024).all(|id| scheduler.try_start(&arrival(id, 'a')).is_some()));
    queue(&mut scheduler, 1_024, 'a');
    let started = (2_000..2_010).filter(|id| scheduler.try_start(&arrival(*id, 'b')).is_some());
    assert_eq!(started.count(), 3);
    assert_eq!(scheduler.poll_output(Moment::default()), None);
}

#[test]
fn time_of_an_upload_is_no_response_time() {
    let response_time = |upload| {
        let mut scheduler = Scheduler::<char, u64>::new(Capacity::Adaptive(1_024));
        let tickets: Vec<_> = (0..8).map(|id| scheduler.try_start(&arrival(id, 'a')).unwrap()).collect();
        for ticket in &tickets {
            scheduler.handle_end_after_upload(ticket, Ending::Answered, upload, Moment::from_millis(900));
        }
        scheduler.adaptive.response_time()
    };
    assert_eq!(response_time(Duration::from_millis(775)), Duration::from_millis(125));
    assert_eq!(response_time(Duration::MAX), Duration::ZERO);
}

#[test]
fn fast_pool_refuses_none_of_many_clients() {
    let clients = Load { pace: Pace::Clients(400), work: Work::Steady(0.002), ..QUIET };
    let quiet = Load { pace: Pace::PerSecond(200.0), ..clients };
    let tenants = vec![Load { from: 1.0, ..clients }, Load { from: 1.0, ..clients }, quiet];
    let report = Model { tenants, measured: 5.0..8.0, ..flood(1) }.run(0);
    assert_eq!((report.tenants[0].refused, report.tenants[1].refused), (0, 0));
    assert!(report.tenants[0].answered() > 3_000);
}

#[test]
fn tenants_that_were_held_back_take_bounded_memory() {
    let mut scheduler = Scheduler::<u64, ()>::new(Capacity::Fixed(1));
    for id in 0..30_000 {
        let arrival = Arrival { id, tenant: id, weight: 1, at: Moment::from_micros(id * 100) };
        if scheduler.try_start(&arrival).is_none() {
            scheduler.enqueue(&arrival, (), Duration::ZERO);
            scheduler.cancel(&id, id, false);
        }
        assert!(scheduler.flows.len() < 2 * FLOWS_MAX);
    }
}

const SEEDS: u64 = 2;
