//! Counters by tenant and worker.

use std::time::Duration;

use graticule_node_policy::policy::Tenant;
use graticule_node_policy::policy::testing::{document, policy};
use proptest::prelude::*;

use super::*;

fn tenant(id: &str) -> Tenant {
    document(id, &[&[0]])
}

fn outcome(status: u16, total_ms: u64) -> Outcome {
    Outcome {
        role: Role::Edge,
        status: Some(status),
        reason: None,
        attempts: 1,
        bytes_up: 3,
        bytes_down: 5,
        complete: true,
        grpc_status: None,
        interruption: None,
        served_here: false,
        cache: None,
        head: None,
        total: Duration::from_millis(total_ms),
    }
}

const FIRST: Option<TenantIndex> = Some(TenantIndex(0));

#[test]
fn both_iterators_have_all_numbers_in_the_same_order() {
    let mut totals = Totals::default();
    for (number, position) in totals.numbers_mut().zip(0..) {
        *number = position;
    }
    assert!(totals.numbers().copied().eq(0..size_of::<Totals>() as u64 / 8));
}

#[test]
fn totals_are_summed_over_workers_by_role() {
    let policy = policy(1, vec![tenant("a"), tenant("b")]);
    let request_counters = RequestCounters::new(&policy, 2);
    request_counters.count(FIRST, 0, &outcome(200, 1));
    request_counters.count(FIRST, 1, &Outcome { attempts: 3, complete: false, ..outcome(503, 4) });
    request_counters.count(FIRST, 1, &Outcome { role: Role::Serving, ..outcome(200, 1) });
    let totals = request_counters.totals(FIRST, Role::Edge);
    assert_eq!(totals.classes, [0, 1, 0, 0, 1, 0]);
    assert_eq!((totals.duration_us, totals.bytes_up, totals.bytes_down), (5_000, 6, 10));
    assert_eq!((totals.repeats, totals.broken), (2, 1));
    assert_eq!(request_counters.totals(FIRST, Role::Serving).requests(), 1);
    assert_eq!(request_counters.totals(Some(TenantIndex(1)), Role::Edge), Totals::default());
}

#[test]
fn failures_with_status_200_keep_their_class() {
    use graticule_node_base::outcome::Interruption::{Broken, Cancelled, TimedOut};

    let request_counters = RequestCounters::new(&policy(1, vec![tenant("a")]), 1);
    let served = Outcome { served_here: true, ..outcome(200, 1) };
    for grpc_status in [0, 5, 13] {
        request_counters.count(FIRST, 0, &Outcome { grpc_status: Some(grpc_status), ..served });
    }
    for interruption in [Broken, Cancelled, TimedOut] {
        request_counters.count(FIRST, 0, &Outcome { interruption: Some(interruption), ..served });
    }
    let totals = request_counters.totals(FIRST, Role::Edge);
    assert_eq!((totals.classes[1], totals.failures, totals.served_failures), (6, [0, 1, 1, 1], 3));
}

#[test]
fn tenant_keeps_its_counters_when_its_position_changes() {
    let before = policy(1, vec![tenant("b"), tenant("c")]);
    let request_counters = RequestCounters::new(&before, 1);
    request_counters.count(Some(TenantIndex(1)), 0, &outcome(200, 1));
    request_counters.count(None, 0, &outcome(404, 1));
    let after = policy(1, vec![tenant("a"), tenant("b"), tenant("c")]);
    let followed = request_counters.follow(&before, &after);
    // A request that began under the old policy ends under the new one.
    request_counters.count(Some(TenantIndex(1)), 0, &outcome(200, 1));
    let requests = |at| followed.totals(Some(TenantIndex(at)), Role::Edge).requests();
    assert_eq!([requests(0), requests(1), requests(2)], [0, 0, 2]);
    assert_eq!(followed.totals(None, Role::Edge).requests(), 1);
}

#[test]
fn requests_of_unknown_tenants_and_workers_are_not_counted_for_others() {
    let policy = policy(1, vec![tenant("a")]);
    let request_counters = RequestCounters::new(&policy, 1);
    request_counters.count(Some(TenantIndex(7)), 0, &outcome(200, 1));
    request_counters.count(FIRST, 9, &outcome(200, 1));
    request_counters.count(None, 0, &Outcome { reason: Some(Reason::UnknownTenant), ..outcome(404, 0) });
    assert_eq!(request_counters.totals(FIRST, Role::Edge).requests(), 0);
    assert_eq!(request_counters.totals(None, Role::Edge).reasons[Reason::UnknownTenant as usize], 1);
}

#[test]
fn duration_is_counted_in_first_bucket_that_fits() {
    let bucket = |duration: Duration| bucket(&DURATION_BOUNDS_MS, duration.as_micros() as u64);
    assert_eq!(bucket(Duration::ZERO), 0);
    assert_eq!(bucket(Duration::from_millis(1)), 0);
    assert_eq!(bucket(Duration::from_micros(1_001)), 1);
    assert_eq!(bucket(Duration::from_secs(10)), BUCKETS - 2);
    assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
}

#[test]
fn open_websockets_and_streams_are_not_slow() {
    let request_counters = RequestCounters::new(&policy(1, vec![tenant("a")]), 1);
    for status in [101, 200] {
        let head = Some(Duration::from_millis(2));
        request_counters.count(FIRST, 0, &Outcome { head, served_here: true, ..outcome(status, 60_000) });
    }
    let totals = request_counters.totals(FIRST, Role::Edge);
    assert_eq!((totals.latencies[1], totals.latency_us), (2, 4_000));
    assert_eq!((totals.durations[1], totals.duration_us), (1, 60_002_000), "only the stream has a duration");
    let counters = request_counters.of(FIRST).unwrap();
    for judged in [counters.received_latencies().collect::<Vec<_>>(), counters.served_latencies().collect()] {
        assert!(matches!(judged[..], [(1_875..=2_125, 2)]), "{judged:?}");
    }
}

#[test]
fn client_that_gives_up_has_waited_all_the_time() {
    let request_counters = RequestCounters::new(&policy(1, vec![tenant("a")]), 1);
    request_counters.count(FIRST, 0, &Outcome { status: None, ..outcome(200, 45_000) });
    let minute = LATENCY_BOUNDS_MS.iter().position(|bound| *bound == 60_000).unwrap();
    assert_eq!(request_counters.totals(FIRST, Role::Edge).latencies[minute], 1);
}

proptest! {
    #[test]
    fn accumulated_totals_match_counted_requests(steps in prop::collection::vec((100u16..600, 0u64..20_000), 0..50)) {
        let policy = policy(1, vec![tenant("a")]);
        let request_counters = RequestCounters::new(&policy, 1);
        let mut seen = Totals::default();
        let mut sum = Totals::default();
        for (status, total) in steps {
            request_counters.count(FIRST, 0, &outcome(status, total));
            let now = request_counters.totals(FIRST, Role::Edge);
            now.accumulate(&seen, &mut sum);
            seen = now;
        }
        prop_assert_eq!(sum, seen);
        prop_assert_eq!(sum.durations.iter().sum::<u64>(), sum.requests());
    }
}
