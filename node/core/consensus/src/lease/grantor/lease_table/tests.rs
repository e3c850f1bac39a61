//! Tests what is granted beside the leases of other holders.

use proptest::prelude::*;

use super::*;
use crate::lease::testing::{ALL, HALF, at, grant, listing};

const A: HolderId = HolderId(1);
const B: HolderId = HolderId(2);

fn context(holder: HolderId, millis: u64) -> GrantContext {
    GrantContext { holder, is_frozen: false, now: at(millis) }
}

fn frozen(holder: HolderId) -> GrantContext {
    GrantContext { is_frozen: true, ..context(holder, 0) }
}

/// Returns a table in which `A` has been granted the whole budget at time 0.
fn leased_to_a() -> LeaseTable {
    let mut table = LeaseTable::default();
    let grant = table.grant(&listing(Portion::NONE), context(A, 0));
    assert_eq!(grant, Grant { portion: ALL, is_partial: false, tokens: None });
    table
}

#[test]
fn portion_moves_only_after_its_holder_has_reported_the_smaller_one() {
    let mut table = leased_to_a();
    let mut grant = |holder, held| table.grant(&listing(held), context(holder, 0));
    assert_eq!(grant(B, Portion::NONE), Grant { portion: Portion::NONE, is_partial: true, tokens: None });
    assert_eq!(grant(A, ALL), Grant { portion: HALF, is_partial: false, tokens: None });
    assert_eq!(grant(B, Portion::NONE).portion, Portion::NONE, "the answer to A may be lost");
    assert_eq!(grant(A, HALF).portion, HALF);
    assert_eq!(grant(B, Portion::NONE), Grant { portion: HALF, is_partial: false, tokens: None });
}

#[test]
fn lease_of_a_silent_holder_counts_for_its_ttl_with_drift() {
    let granted_after = |millis| leased_to_a().grant(&listing(Portion::NONE), context(B, millis)).portion;
    // 5 s x 1.001 / 0.999 is a little more than 5,010 ms.
    assert_eq!([5_010, 5_011].map(granted_after), [Portion::NONE, ALL]);
}

#[test]
fn holder_that_reports_no_lease_and_no_demand_frees_its_portion() {
    let mut table = leased_to_a();
    let idle = Listing { demand: None, ..listing(Portion::NONE) };
    assert_eq!(
        table.grant(&idle, context(A, 1)),
        Grant { portion: Portion::NONE, is_partial: false, tokens: None }
    );
    assert_eq!(table.grant(&listing(Portion::NONE), context(B, 2)).portion.share, WHOLE);
}

#[test]
fn budgets_are_leased_independently_and_released_together() {
    let mut table = leased_to_a();
    let named = |key: &str| Listing { key: key.parse().unwrap(), ..listing(Portion::NONE) };
    assert_eq!(table.grant(&named("a/second"), context(A, 0)).portion, ALL);
    assert_eq!(table.grant(&named("a/third"), context(B, 0)).portion, ALL);
    table.release(A);
    let granted =
        ["a/all", "a/second", "a/third"].map(|key| table.grant(&named(key), context(HolderId(3), 1)).portion);
    assert_eq!(granted, [ALL, ALL, Portion::NONE]);
}

#[test]
fn frozen_leases_neither_grow_nor_shrink() {
    let mut table = LeaseTable::default();
    let small = Portion { share: 100_000, burst: 10 };
    let large = Portion { share: 900_000, burst: 90 };
    assert_eq!(
        table.grant(&listing(small), frozen(A)),
        Grant { portion: small, is_partial: true, tokens: None }
    );
    assert_eq!(
        table.grant(&listing(large), frozen(B)),
        Grant { portion: large, is_partial: false, tokens: None }
    );
    assert_eq!(table.take_outdated(A), [], "asking again would change nothing");
}

#[test]
fn reports_that_overlap_are_not_both_renewed_during_a_freeze() {
    let mut table = LeaseTable::default();
    assert_eq!(table.grant(&listing(HALF), frozen(A)).portion, HALF);
    assert_eq!(table.grant(&listing(ALL), frozen(B)).portion, HALF);
}

#[test]
fn holder_is_told_once_per_lease_that_its_fair_portion_has_changed() {
    let mut table = leased_to_a();
    table.grant(&listing(Portion::NONE), context(B, 1));
    assert_eq!(table.take_outdated(A), [listing(ALL).key]);
    table.grant(&listing(Portion::NONE), context(B, 2));
    assert_eq!((table.take_outdated(A), table.take_outdated(B)), (Vec::new(), Vec::new()));
    table.grant(&listing(ALL), context(A, 3));
    assert_eq!(table.take_outdated(B), [listing(ALL).key], "it has less than its fair portion");
}

#[test]
fn outdated_budgets_fit_into_one_ask() {
    let mut table = LeaseTable::default();
    for number in 0..=Ask::BUDGETS_MAX {
        let listing = Listing { key: format!("a/{number}").parse().unwrap(), ..listing(Portion::NONE) };
        table.grant(&listing, context(A, 0));
        table.grant(&listing, context(B, 0));
    }
    assert_eq!(table.take_outdated(A).len(), 1_024);
}

#[test]
fn every_holder_gets_a_token_if_there_are_more_holders_than_the_burst() {
    let mut table = LeaseTable::default();
    let mut held = [Portion::NONE; 3];
    for (holder, millis) in (0..3).cycle().zip(0..12) {
        let listing = Listing { burst: 2, ..listing(held[holder]) };
        held[holder] = table.grant(&listing, context(HolderId(holder as u64), millis)).portion;
    }
    assert!(held.iter().all(|held| held.is_usable() && held.burst == 1), "{held:?}");
}

#[test]
fn full_table_renews_its_budgets_and_accepts_others_when_one_has_expired() {
    let mut table = leased_to_a();
    for number in 1..100_000 {
        table.budgets.insert(number.to_string().parse().unwrap(), Rows::default());
    }
    let new = Listing { key: "a/new".parse().unwrap(), ..listing(ALL) };
    assert!(table.has_capacity_for(&[listing(ALL)]));
    assert!(!table.has_capacity_for(&[listing(ALL), new.clone()]));
    table.expire(at(5_010));
    assert!(table.has_capacity_for(&[new]));
    assert_eq!(table.budgets.len(), 1, "a budget with a lease stays");
    table.expire(at(5_011));
    assert!(table.budgets.is_empty());
}

/// Returns a table in which `A` has been told at 1 ms to give half of its portion to `B`.
fn shrinking() -> LeaseTable {
    let mut table = leased_to_a();
    table.grant(&listing(Portion::NONE), context(B, 0));
    assert_eq!(table.grant(&listing(ALL), context(A, 1)).portion, HALF);
    table
}

/// Lists the half that `A` has kept, with the tokens that the grant of that time has removed.
fn report(tokens: u32, decided_ms: u64) -> Listing {
    Listing { unspent: Some(Unspent { tokens, decided_at: decided_ms * 1_000 }), ..listing(HALF) }
}

fn tokens_for_b(table: &mut LeaseTable, millis: u64) -> Option<u32> {
    table.grant(&listing(Portion::NONE), context(B, millis)).tokens
}

#[test]
fn unspent_tokens_move_once_and_only_as_many_as_the_released_burst_had_room_for() {
    for (reported, moved) in [(30, 30), (u32::MAX, 50)] {
        let mut table = shrinking();
        assert_eq!(table.grant(&report(reported, 1), context(A, 2)).tokens, None);
        assert_eq!(tokens_for_b(&mut table, 3), Some(moved));
        assert_eq!(tokens_for_b(&mut table, 4), None, "the tokens of a lost answer are lost");
    }
}

#[test]
fn grant_carries_no_more_tokens_than_its_burst_grows() {
    let mut table = shrinking();
    table.grant(&report(50, 1), context(A, 2));
    let third = table.grant(&listing(Portion::NONE), context(HolderId(3), 3));
    assert_eq!((third.portion.burst, third.tokens), (33, Some(33)));
    assert_eq!(tokens_for_b(&mut table, 4), Some(17));
}

#[test]
fn tokens_of_an_ended_lease_are_refused_even_if_the_ask_before_them_is_repeated() {
    let mut table = shrinking();
    table.grant(&listing(Portion::NONE), context(B, 6_000));
    assert_eq!(table.grant(&listing(ALL), context(A, 6_001)).portion, Portion::NONE);
    table.release(B);
    assert_eq!(table.grant(&report(50, 1), context(A, 6_002)), grant(ALL, false));
}

proptest! {
    #[test]
    fn held_portions_fit_into_the_budget_whichever_answers_are_lost(
        asks in prop::collection::vec((0..4usize, 0..=WHOLE, any::<bool>(), 0..1_500u64), 1..60),
    ) {
        let mut table = LeaseTable::default();
        let mut now = 0;
        let mut leases = [(Portion::NONE, 0); 4];
        for (holder, current, is_lost, pause) in asks {
            now += pause;
            leases = leases.map(|(held, until)| (if now < until { held } else { Portion::NONE }, until));
            let demand = Some(Demand { current, average: current });
            let listing = Listing { demand, ..listing(leases[holder].0) };
            let grant = table.grant(&listing, context(HolderId(holder as u64), now));
            if !is_lost {
                leases[holder] = (grant.portion, now + 5_000);
            }
            prop_assert!(leases.iter().map(|(held, _)| held.share).sum::<u32>() <= ALL.share);
            prop_assert!(leases.iter().map(|(held, _)| held.burst).sum::<u32>() <= ALL.burst);
        }
    }
}
