//! Tests of decisions with degraded regions, and of the weights that reports lead to.

use std::time::Duration;

use graticule_node_policy::policy::SpillScope;

use super::*;
use crate::health_monitor::Monitor;
use crate::spill::{Placement, Progress, RegionalPool, Report, Sample, Source, TICK, Weight};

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
fn failures_move_only_their_own_tenant_and_not_its_successor() {
    let tenants = |life: &str| {
        let others = (0..150).map(|number| document(&format!("t{number:03}"), &[&[1, 3]]));
        let shop = Tenant { life: life.parse().unwrap(), ..document("shop", &[&[1, 3]]) };
        policy(5, [shop].into_iter().chain(others).collect())
    };
    let mut snapshot = snapshot(tenants("first"), 1);
    let mut monitor = Monitor::default();
    let mut now = Moment::default();
    let healthy = ask(&snapshot).rationale.destination.unwrap();
    for _ in 0..40 {
        now = now + TICK;
        let mut report = |tenant, destination, progress| {
            let sample =
                Sample { source: Source::new(0, "/"), progress, waited: None, waited_before: Duration::ZERO };
            monitor.handle_report(&Report { tenant: Arc::clone(tenant), destination, sample }, now);
        };
        for random in 0..100 {
            let decided = decide(&snapshot, &Request { random, ..request("shop.example", &Headers::new()) });
            let destination = decided.rationale.destination.unwrap();
            let fails = destination.placement == Placement::FirstChoice;
            report(
                &snapshot.policy.tenants[0],
                destination,
                if fails { Progress::Failed } else { Progress::Succeeded },
            );
        }
        for other in &snapshot.policy.tenants[1..] {
            report(other, healthy, Progress::Succeeded);
        }
        snapshot.weights = Arc::new((0..10).find_map(|_| monitor.poll_tick(&snapshot, now)).unwrap());
    }
    assert!(shares(&snapshot, &[])[3] >= 90);
    assert_eq!(snapshot.weights.shifts().count(), 1);

    snapshot.policy = Arc::new(tenants("second"));
    assert_eq!(shares(&snapshot, &[])[1], 100);
    assert_eq!((0..10).find_map(|_| monitor.poll_tick(&snapshot, now + TICK)), Some(Weights::default()));
}
