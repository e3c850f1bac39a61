//! Schedule and results of checks, and what a new policy keeps.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use graticule_node_policy::policy::{HealthCheck, Pool};
use proptest::prelude::*;

use super::*;
use crate::pool::Sources;
use crate::pool::testing::{address, check, policy, pool, region};

const START: Moment = Moment::from_millis(10_000);

fn plan(pools: Vec<Option<Pool>>) -> Plan {
    Plan::of(&policy(pools), region(0), &Sources::default(), None)
}

fn adopted(pools: Vec<Option<Pool>>) -> Checks {
    let mut checks = Checks::default();
    checks.adopt(plan(pools), START);
    checks
}

fn target(last: u8, check: HealthCheck) -> CheckTarget {
    CheckTarget { address: address(last), check }
}

fn healthy(checks: &Checks) -> Vec<SocketAddr> {
    let targets = checks.plan.targets().iter().enumerate();
    targets
        .filter(|(at, _)| checks.health_status(*at) != HealthStatus::Failed)
        .map(|(_, target)| target.address)
        .collect()
}

/// Starts every check until `end` when it is due. `answer` returns the result.
fn run(
    checks: &mut Checks,
    end: Moment,
    mut answer: impl FnMut(&CheckTarget) -> Result<(), CheckFailure>,
) -> Vec<(Moment, SocketAddr)> {
    let mut started = Vec::new();
    while let Some(now) = checks.poll_timeout().filter(|due| *due <= end) {
        let target = checks.poll_check(now).unwrap();
        started.push((now, target.address));
        checks.handle_result(&target, answer(&target));
    }
    started
}

#[test]
fn targets_are_checked_within_a_second_and_then_every_interval() {
    let mut checks = adopted(vec![Some(pool(&[1, 2, 3], Some(check("/"))))]);
    let first = run(&mut checks, START + Duration::from_secs(1), |_| Ok(()));
    assert_eq!(first.len(), 3);
    let rest = run(&mut checks, START + Duration::from_secs(1 + 4 * 5), |_| Ok(()));
    assert_eq!(rest.len(), 3 * 4);
}

#[test]
fn target_shared_by_tenants_is_checked_once() {
    let shared = || Some(pool(&[1], Some(check("/"))));
    let mut checks = adopted(vec![shared(), shared()]);
    assert_eq!(run(&mut checks, START + Duration::from_secs(1), |_| Ok(())).len(), 1);
}

#[test]
fn failed_backend_is_removed_until_it_recovers() {
    let mut checks = adopted(vec![Some(pool(&[1, 2], Some(check("/"))))]);
    let failing = target(1, check("/"));
    assert!(checks.handle_result(&failing, Ok(())).is_none());

    assert!(checks.handle_result(&failing, Err(CheckFailure::Status(500))).is_none());
    assert!(checks.handle_result(&failing, Err(CheckFailure::TimedOut)).is_none());
    let failed = checks.handle_result(&failing, Err(CheckFailure::Unreachable));
    assert_eq!(failed, Some(Transition::Failed));
    assert_eq!(healthy(&checks), [address(2)]);

    assert_eq!(checks.handle_result(&failing, Ok(())), None);
    assert_eq!(checks.handle_result(&failing, Ok(())), Some(Transition::Recovered));
    assert_eq!(healthy(&checks), [address(1), address(2)]);
}

#[test]
fn running_check_is_not_started_again() {
    let mut checks = adopted(vec![Some(pool(&[1], Some(check("/"))))]);
    let now = checks.poll_timeout().unwrap();
    let target = checks.poll_check(now).unwrap();
    assert_eq!(checks.poll_timeout(), None);
    checks.handle_result(&target, Ok(()));
    assert_eq!(checks.poll_timeout(), Some(now + Duration::from_secs(5)));
}

#[test]
fn new_policy_keeps_health_and_schedule_of_remaining_targets() {
    let mut checks = adopted(vec![Some(pool(&[2], Some(check("/"))))]);
    checks.handle_result(&target(2, check("/")), Err(CheckFailure::Broken));
    let due = checks.poll_timeout().unwrap();

    checks.adopt(plan(vec![Some(pool(&[2, 3], Some(check("/"))))]), START + Duration::from_millis(700));
    assert_eq!(healthy(&checks), [address(3)]);
    let started = run(&mut checks, START + Duration::from_secs(2), |_| Ok(()));
    assert_eq!(started.iter().filter(|start| **start == (due, address(2))).count(), 1);
    assert_eq!(started.len(), 2);
}

#[test]
fn result_of_removed_target_is_ignored() {
    let mut checks = adopted(vec![Some(pool(&[1], Some(check("/"))))]);
    let now = checks.poll_timeout().unwrap();
    let gone = checks.poll_check(now).unwrap();
    checks.adopt(plan(vec![Some(pool(&[2], Some(check("/"))))]), now);
    assert_eq!(checks.handle_result(&gone, Err(CheckFailure::Broken)), None);
    assert_eq!(healthy(&checks), [address(2)]);
}

#[test]
fn health_is_kept_if_only_interval_of_check_changes() {
    let mut checks = adopted(vec![Some(pool(&[1], Some(check("/"))))]);
    checks.handle_result(&target(1, check("/")), Err(CheckFailure::Broken));

    let faster = HealthCheck { interval: Duration::from_secs(1), ..check("/") };
    checks.adopt(plan(vec![Some(pool(&[1], Some(faster)))]), START);
    assert!(healthy(&checks).is_empty());

    checks.adopt(plan(vec![Some(pool(&[1], Some(check("/other"))))]), START);
    assert_eq!(healthy(&checks), [address(1)]);
}

#[test]
fn five_thousand_targets_keep_an_interval_of_two_seconds() {
    let mut checks = many_checks(20, Duration::from_secs(2));
    run(&mut checks, START + Duration::from_secs(2), |_| Ok(()));
    assert_eq!(run(&mut checks, START + Duration::from_secs(6), |_| Ok(())).len(), 2 * 20 * 256);
}

/// Returns the checks of 256 targets for each tenant.
fn many_checks(tenants: u8, interval: Duration) -> Checks {
    let check = |tenant| HealthCheck { interval, ..check(&format!("/{tenant}")) };
    adopted((0..tenants).map(|tenant| Some(pool(&ALL, Some(check(tenant))))).collect())
}

#[test]
fn ten_thousand_targets_are_all_checked_within_rate_limit() {
    let mut checks = many_checks(40, Duration::from_secs(1));
    let started = run(&mut checks, START + Duration::from_secs(6), |_| Ok(()));

    let window = Duration::from_secs(1);
    for (at, (moment, _)) in started.iter().enumerate() {
        let within = started[at..].partition_point(|(later, _)| later.since(*moment) < window);
        assert!(within <= (Checks::CHECKS_PER_SECOND_MAX + Checks::CHECKS_BURST_MAX) as usize);
    }
    // 10,240 targets every second are too many: each is checked every 2.05 s instead.
    let mut counts: BTreeMap<SocketAddr, usize> = BTreeMap::new();
    for (_, address) in &started {
        *counts.entry(*address).or_default() += 1;
    }
    assert_eq!(counts.len(), 256);
    assert!(counts.values().all(|count| (40 * 2..=40 * 3).contains(count)));
}

/// Returns a pool with 4,096 backends.
fn large_pool(tenant: u8) -> Pool {
    let backends = (1..=4_096).map(|port| SocketAddr::from(([10, 1, 0, tenant], port)));
    Pool { check: Some(check("/")), ..Pool::of(backends) }
}

#[test]
fn tenant_keeps_its_interval_beside_checks_that_hang_or_exceed_the_rate() {
    for others_hang in [true, false] {
        let mut pools: Vec<_> = (0..8).map(large_pool).map(Some).collect();
        pools.push(Some(pool(&[1], Some(check("/")))));
        let mut checks = adopted(pools);
        let mut own_checks = 0;
        while let Some(now) =
            checks.poll_timeout().filter(|due| *due <= START + Duration::from_millis(21_100))
        {
            let target = checks.poll_check(now).unwrap();
            own_checks += usize::from(target.address == address(1));
            if target.address == address(1) || !others_hang {
                checks.handle_result(&target, Ok(()));
            }
        }
        assert_eq!(own_checks, 5, "others hang: {others_hang}");
    }
}

const ALL: [u8; 256] = {
    let mut all = [0; 256];
    let mut at = 0;
    while at < 256 {
        all[at] = at as u8;
        at += 1;
    }
    all
};

#[derive(Debug, Clone)]
enum Step {
    Wait(u16),
    Start,
    Finish(prop::sample::Index, bool),
    Adopt(Vec<u8>, bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0_u16..3_000).prop_map(Step::Wait),
        Just(Step::Start),
        (any::<prop::sample::Index>(), any::<bool>())
            .prop_map(|(which, success)| Step::Finish(which, success)),
        (prop::collection::vec(0_u8..8, 1..6), any::<bool>()).prop_map(|(all, slow)| Step::Adopt(all, slow)),
    ]
}

proptest! {
    /// Every target is always either due or being checked.
    #[test]
    fn no_target_is_lost(steps in prop::collection::vec(step(), 0..60)) {
        let mut checks = adopted(vec![Some(pool(&[1, 2], Some(check("/"))))]);
        let mut now = START;
        let mut running: Vec<Arc<CheckTarget>> = Vec::new();
        for step in steps {
            match step {
                Step::Wait(millis) => now = now + Duration::from_millis(millis.into()),
                Step::Start => running.extend(checks.poll_check(now)),
                Step::Finish(which, success) if !running.is_empty() => {
                    let target = running.swap_remove(which.index(running.len()));
                    checks.handle_result(&target, if success { Ok(()) } else { Err(CheckFailure::Broken) });
                }
                Step::Finish(..) => {}
                Step::Adopt(all, slow) => {
                    let interval = Duration::from_secs(if slow { 60 } else { 5 });
                    let check = HealthCheck { interval, ..check("/") };
                    checks.adopt(plan(vec![Some(pool(&all, Some(check)))]), now);
                }
            }
            for (position, target) in checks.plan.targets().iter().enumerate() {
                let listed = checks.turns.waiting().filter(|at| **at == position).count();
                prop_assert_eq!(listed + running.iter().filter(|other| *other == target).count(), 1);
            }
            prop_assert_eq!(checks.running.len(), running.len());
            prop_assert_eq!(checks.healths.len(), checks.plan.targets().len());
        }
    }
}
