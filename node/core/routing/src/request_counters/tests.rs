//! Counters by tenant and worker.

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
        served_here: false,
        cache: None,
        total: Duration::from_millis(total_ms),
    }
}

const FIRST: Option<TenantIndex> = Some(TenantIndex(0));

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
    assert_eq!(bucket(Duration::ZERO), 0);
    assert_eq!(bucket(Duration::from_millis(1)), 0);
    assert_eq!(bucket(Duration::from_micros(1_001)), 1);
    assert_eq!(bucket(Duration::from_secs(10)), BUCKETS - 2);
    assert_eq!(bucket(Duration::MAX), BUCKETS - 1);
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
