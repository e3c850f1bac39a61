//! Tests what a node spends with and without a lease, and when it lists a budget.

use super::*;
use crate::lease::testing::{HALF, REIGN, at, budgets, grant};

/// One of four nodes in a fleet with a history.
const FLEET: Circumstances = Circumstances { nodes: 4, has_history: true, clocks_agree: true };
const TENTH: Portion = Portion { share: WHOLE / 10, burst: 10 };

/// Returns the account of a budget without requests, sampled at time 0.
fn idle() -> Account {
    let budgets = budgets("all = { rate = '100/s', strict = true }");
    let mut account = Account::new(&budgets.strict()[0], at(0)).unwrap();
    account.sample(FLEET, at(0));
    account
}

/// Returns the account of a budget that has had one request.
fn active() -> Account {
    let mut account = idle();
    account.limiter.meter.count(true);
    account.sample(FLEET, at(0));
    account
}

fn list(account: &mut Account, millis: u64) -> Listing {
    account.list(Some(REIGN), at(millis))
}

/// Lists the budget at `millis`, and accepts the answer at once.
fn exchange(account: &mut Account, grant: Grant, millis: u64) {
    list(account, millis);
    let terms = Terms { reign: Some(REIGN), decided_at: millis * 1_000, until: at(millis + 5_000) };
    account.accept(grant, terms, FLEET, at(millis));
}

fn lease(account: &mut Account, portion: Portion, is_partial: bool, millis: u64) {
    exchange(account, grant(portion, is_partial), millis);
}

/// Returns the enforcement, and the share in percent.
fn state(account: &Account) -> (Enforcement, String) {
    let reading = account.limiter.reading(at(0));
    (reading.enforcement, format!("{:.0}", reading.share.unwrap() * 100.0))
}

fn spending(enforcement: Enforcement, percent: u8) -> (Enforcement, String) {
    (enforcement, percent.to_string())
}

/// Empties the bucket, and returns how many tokens it had.
fn tokens(account: &Account, millis: u64) -> usize {
    std::iter::from_fn(|| account.leased.bucket.take(at(millis)).ok()).count()
}

#[test]
fn strict_budget_admits_nothing_without_a_lease() {
    let account = active();
    assert_eq!((state(&account), tokens(&account, 60_000)), (spending(Enforcement::NoLease, 0), 0));
}

#[test]
fn strict_bucket_begins_empty_and_fills_at_the_leased_rate_up_to_the_leased_burst() {
    let mut account = idle();
    lease(&mut account, HALF, false, 1_000);
    assert_eq!(state(&account), spending(Enforcement::Exact, 50));
    assert_eq!([1_000, 1_210, 4_000].map(|millis| tokens(&account, millis)), [0, 10, 50]);
}

#[test]
fn strict_bucket_closes_at_the_end_of_its_lease_even_without_a_sample() {
    let mut account = idle();
    lease(&mut account, HALF, false, 0);
    let bucket = &account.leased.bucket;
    assert!(bucket.check(at(4_999)).is_ok() && bucket.check(at(5_000)).is_err());
    account.sample(FLEET, at(5_000));
    assert_eq!(state(&account), spending(Enforcement::NoLease, 0));
}

#[test]
fn smaller_lease_removes_the_excess_tokens_and_a_larger_one_does_not_return_them() {
    let mut account = idle();
    lease(&mut account, HALF, false, 0);
    lease(&mut account, TENTH, false, 2_000);
    lease(&mut account, HALF, false, 2_000);
    assert_eq!(tokens(&account, 2_000), 10);
}

#[test]
fn lease_without_burst_counts_as_none() {
    let mut account = idle();
    lease(&mut account, Portion { burst: 0, ..HALF }, true, 0);
    assert_eq!(state(&account), spending(Enforcement::NoLease, 0));
}

#[test]
fn without_a_history_the_equal_share_follows_the_number_of_nodes() {
    for (nodes, share) in [(1, 100), (4, 25), (10, 10)] {
        let mut account = idle();
        account.sample(Circumstances { nodes, has_history: false, ..FLEET }, at(100));
        assert_eq!(state(&account), spending(Enforcement::Approximate, share));
        assert_eq!(tokens(&account, 60_000), usize::from(share));
    }
}

#[test]
fn idle_budget_asks_for_a_lease() {
    assert_eq!(list(&mut idle(), 0).demand, Some(Demand::default()));
}

/// Returns an account whose full half has shrunk to a tenth at 2,000 ms.
fn shrunk() -> Account {
    let mut account = idle();
    lease(&mut account, HALF, false, 0);
    lease(&mut account, TENTH, false, 2_000);
    account
}

#[test]
fn removed_tokens_are_reported_once() {
    let mut account = shrunk();
    let reports = [2_100, 2_200].map(|millis| list(&mut account, millis).unspent);
    assert_eq!(reports, [Some(Unspent { tokens: 40, decided_at: 2_000_000 }), None]);
}

#[test]
fn removed_tokens_are_not_reported_to_another_reign_or_after_the_lease() {
    assert_eq!(shrunk().list(Some(ReignId { term: 2, ..REIGN }), at(2_100)).unspent, None);
    assert_eq!(list(&mut shrunk(), 7_000).unspent, None);
}

#[test]
fn granted_tokens_are_added_up_to_the_growth_of_the_burst() {
    for (granted, added) in [(7, 7), (u32::MAX, 40)] {
        let mut account = idle();
        lease(&mut account, TENTH, false, 0);
        exchange(&mut account, Grant { tokens: Some(granted), ..grant(HALF, false) }, 0);
        assert_eq!(tokens(&account, 0), added);
    }
}

#[test]
fn lease_is_reported_as_held_until_it_ends() {
    let mut account = idle();
    lease(&mut account, HALF, false, 0);
    assert_eq!([4_999, 5_000].map(|millis| list(&mut account, millis).held), [HALF, Portion::NONE]);
}

#[test]
fn budget_is_due_two_seconds_after_its_lease_began() {
    let mut account = idle();
    assert!(account.is_due(Some(REIGN), at(0)), "it has no lease");
    lease(&mut account, HALF, false, 0);
    assert_eq!([1_999, 2_000].map(|millis| account.is_due(Some(REIGN), at(millis))), [false, true]);
}

#[test]
fn budget_is_due_at_once_if_it_has_something_to_report_or_to_gain() {
    let is_due_after = |event: fn(&mut Account)| {
        let mut account = idle();
        lease(&mut account, HALF, false, 0);
        event(&mut account);
        account.is_due(Some(REIGN), at(100))
    };
    assert!(!is_due_after(|account| lease(account, HALF, false, 50)));
    assert!(is_due_after(|account| lease(account, HALF, true, 50)), "it will get more");
    assert!(is_due_after(|account| lease(account, TENTH, false, 50)), "others wait for its report");
    assert!(is_due_after(|account| drop(list(account, 50))), "the ask was not answered");
    assert!(is_due_after(Account::mark_outdated));
}

#[test]
fn rising_demand_is_due_unless_it_stays_far_below_the_share() {
    let is_due_after = |requests| {
        let mut account = idle();
        lease(&mut account, HALF, false, 0);
        (0..requests).for_each(|_| account.limiter.meter.count(true));
        account.sample(FLEET, at(100));
        account.is_due(Some(REIGN), at(100))
    };
    assert_eq!([1, 50].map(is_due_after), [false, true]);
}

#[test]
fn lease_of_another_reign_has_to_be_reported_while_it_lasts() {
    let mut account = idle();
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
    assert!(priority(active(), 500) < priority(idle(), 0));
    assert!(priority(idle(), 0) < priority(idle(), 500));
}
