//! Tests what a node spends with and without a lease, and when it lists a budget.

use super::*;
use crate::lease::testing::{HALF, REIGN, at, budgets};

const STRICT: &str = "rate = '100/s', strict = true";
const LENIENT: &str = "rate = '100/s'";
/// One of four nodes in a fleet with a history.
const FLEET: Circumstances = Circumstances { nodes: 4, has_history: true, clocks_agree: true };
const TENTH: Portion = Portion { share: WHOLE / 10, burst: 10 };

/// Returns the account of a budget without requests, sampled at time 0.
fn idle(keys: &str) -> Account {
    let mut account = Account::new(Arc::clone(&budgets(&format!("all = {{ {keys} }}")).all()[0]), at(0));
    account.sample(FLEET, at(0));
    account
}

/// Returns the account of a budget that has had one request.
fn active(keys: &str) -> Account {
    let mut account = idle(keys);
    account.limiter.meter.count(true);
    account.sample(FLEET, at(0));
    account
}

/// Lists the budget at `millis`, and accepts the answer at once.
fn lease(account: &mut Account, portion: Portion, is_partial: bool, millis: u64) {
    account.list(at(millis)).unwrap();
    account.accept(Grant { portion, is_partial }, Some(REIGN), at(millis + 5_000));
    account.apply(FLEET, at(millis));
}

/// Returns the enforcement, and the share in percent.
fn state(account: &Account) -> (Enforcement, String) {
    let reading = account.limiter.meter.reading();
    (reading.enforcement, format!("{:.0}", reading.share * 100.0))
}

fn spending(enforcement: Enforcement, percent: u8) -> (Enforcement, String) {
    (enforcement, percent.to_string())
}

/// Empties the bucket, and returns how many tokens it had.
fn tokens(account: &Account, millis: u64) -> usize {
    std::iter::from_fn(|| account.limiter.meter.bucket.take(at(millis)).ok()).count()
}

#[test]
fn strict_budget_admits_nothing_without_a_lease() {
    let account = active(STRICT);
    assert_eq!((state(&account), tokens(&account, 60_000)), (spending(Enforcement::NoLease, 0), 0));
}

#[test]
fn strict_bucket_begins_empty_and_fills_at_the_leased_rate_up_to_the_leased_burst() {
    let mut account = idle(STRICT);
    lease(&mut account, HALF, false, 1_000);
    assert_eq!(state(&account), spending(Enforcement::Exact, 50));
    assert_eq!([1_000, 1_210, 4_000].map(|millis| tokens(&account, millis)), [0, 10, 50]);
}

#[test]
fn strict_bucket_closes_at_the_end_of_its_lease_even_without_a_sample() {
    let mut account = idle(STRICT);
    lease(&mut account, HALF, false, 0);
    let bucket = &account.limiter.meter.bucket;
    assert!(bucket.check(at(4_999)).is_ok() && bucket.check(at(5_000)).is_err());
    account.sample(FLEET, at(5_000));
    assert_eq!(state(&account), spending(Enforcement::NoLease, 0));
}

#[test]
fn smaller_lease_removes_the_excess_tokens_and_a_larger_one_does_not_return_them() {
    let mut account = idle(STRICT);
    lease(&mut account, HALF, false, 0);
    lease(&mut account, TENTH, false, 2_000);
    lease(&mut account, HALF, false, 2_000);
    assert_eq!(tokens(&account, 2_000), 10);
}

#[test]
fn lease_without_burst_counts_as_none() {
    let mut account = idle(STRICT);
    lease(&mut account, Portion { burst: 0, ..HALF }, true, 0);
    assert_eq!(state(&account), spending(Enforcement::NoLease, 0));
}

#[test]
fn without_a_history_even_strict_budgets_spend_an_equal_share() {
    for keys in [STRICT, LENIENT] {
        let mut account = idle(keys);
        account.sample(Circumstances { has_history: false, ..FLEET }, at(100));
        assert_eq!((state(&account), tokens(&account, 60_000)), (spending(Enforcement::Approximate, 25), 25));
    }
}

#[test]
fn idle_budget_needs_a_lease_only_if_it_is_strict() {
    let lenient = idle(LENIENT);
    assert!(!lenient.is_listed());
    assert_eq!(state(&lenient), spending(Enforcement::Idle, 25));
    let mut strict = idle(STRICT);
    assert!(strict.is_listed());
    assert_eq!(strict.list(at(0)).unwrap().demand, Some(Demand::default()));
}

#[test]
fn equal_share_of_an_idle_budget_follows_the_number_of_nodes() {
    let mut account = idle(LENIENT);
    account.sample(Circumstances { nodes: 10, ..FLEET }, at(100));
    assert_eq!((state(&account), tokens(&account, 100)), (spending(Enforcement::Idle, 10), 10));
}

#[test]
fn partial_lease_replaces_the_equal_share_only_after_the_node_has_had_its_fair_portion() {
    let mut account = active(LENIENT);
    lease(&mut account, TENTH, true, 0);
    assert_eq!(state(&account), spending(Enforcement::Approximate, 25));
    lease(&mut account, HALF, false, 100);
    lease(&mut account, TENTH, true, 200);
    assert_eq!(state(&account), spending(Enforcement::Exact, 10));
}

#[test]
fn budget_that_becomes_idle_reports_once_that_it_has_dropped_its_lease() {
    let mut account = active(LENIENT);
    lease(&mut account, HALF, false, 19_000);
    account.sample(FLEET, at(20_000));
    assert_eq!(state(&account), spending(Enforcement::Idle, 25));
    assert!(account.is_listed());
    let listing = account.list(at(20_000)).unwrap();
    assert_eq!((listing.held, listing.demand), (Portion::NONE, None));
    lease(&mut account, Portion::NONE, false, 20_000);
    assert!(!account.is_listed());
}

#[test]
fn lease_is_reported_as_held_until_it_ends() {
    let mut account = idle(STRICT);
    lease(&mut account, HALF, false, 0);
    assert_eq!([4_999, 5_000].map(|millis| account.list(at(millis)).unwrap().held), [HALF, Portion::NONE]);
}

#[test]
fn budget_is_due_two_seconds_after_its_lease_began() {
    let mut account = idle(STRICT);
    assert!(account.is_due(Some(REIGN), at(0)), "it has no lease");
    lease(&mut account, HALF, false, 0);
    assert_eq!([1_999, 2_000].map(|millis| account.is_due(Some(REIGN), at(millis))), [false, true]);
}

#[test]
fn budget_is_due_at_once_if_it_has_something_to_report_or_to_gain() {
    let is_due_after = |event: fn(&mut Account)| {
        let mut account = idle(STRICT);
        lease(&mut account, HALF, false, 0);
        event(&mut account);
        account.is_due(Some(REIGN), at(100))
    };
    assert!(!is_due_after(|account| lease(account, HALF, false, 50)));
    assert!(is_due_after(|account| lease(account, HALF, true, 50)), "it will get more");
    assert!(is_due_after(|account| lease(account, TENTH, false, 50)), "others wait for its report");
    assert!(is_due_after(|account| drop(account.list(at(50)))), "the ask was not answered");
    assert!(is_due_after(Account::mark_outdated));
}

#[test]
fn rising_demand_is_due_unless_it_stays_far_below_the_share() {
    let is_due_after = |requests| {
        let mut account = idle(STRICT);
        lease(&mut account, HALF, false, 0);
        (0..requests).for_each(|_| account.limiter.meter.count(true));
        account.sample(FLEET, at(100));
        account.is_due(Some(REIGN), at(100))
    };
    assert_eq!([1, 50].map(is_due_after), [false, true]);
}

#[test]
fn lease_of_another_reign_has_to_be_reported_while_it_lasts() {
    let mut account = idle(STRICT);
    lease(&mut account, HALF, false, 0);
    let next = Some(ReignId { term: 2, ..REIGN });
    assert!(account.is_due(next, at(1)) && account.holds_from_other_reign(next, at(4_999)));
    assert!(!account.holds_from_other_reign(next, at(5_000)));
    assert!(!account.holds_from_other_reign(Some(REIGN), at(1)));
}

#[test]
fn budgets_with_requests_are_renewed_first_and_then_those_that_end_first() {
    let priority = |mut account: Account, leased| {
        lease(&mut account, HALF, false, leased);
        account.priority(at(3_000))
    };
    assert!(priority(active(STRICT), 500) < priority(idle(STRICT), 0));
    assert!(priority(idle(STRICT), 0) < priority(idle(STRICT), 500));
}

#[test]
fn local_budget_is_measured_but_never_listed() {
    for keys in ["rate = '100/s', per = 'address'", "in_flight_max = 4"] {
        let mut account = active(keys);
        account.mark_outdated();
        assert!(!account.is_listed() && account.list(at(0)).is_none());
        assert_eq!(state(&account), spending(Enforcement::Local, 0));
        assert!(account.limiter.meter.reading().demand > 0.0);
    }
}

#[test]
fn equal_share_of_tokens_leaves_out_the_nodes_that_cannot_serve() {
    let elsewhere = graticule_node_base::RegionIndex::new(200).unwrap();
    for (keys, burst) in [("rate = '100/m', unit = 'tokens'", 50), (LENIENT, 25)] {
        let mut account = idle(keys);
        account.count_outsiders(&[elsewhere; 2].into_iter().collect());
        account.sample(FLEET, at(100));
        assert_eq!(account.limiter.meter.bucket.state(at(100)).1.capacity, burst, "{keys}");
    }
}
