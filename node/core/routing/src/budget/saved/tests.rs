//! Tests of saving and restoring buckets.

use graticule_node_policy::document::testing::{CONSUMERS, Example, loaded, policy_with_budgets, tenant};

use super::*;
use crate::budget::testing::Call;

const EACH: &str = "each = { rate = '5/h', burst = 5, per = 'address' }";
const ALL: &str = "all = { rate = '5/h', burst = 5 }";
/// The clock of the next process is unrelated to that of the last one.
const STOP: Moment = Moment::from_millis(9_000_000);
const START: Moment = Moment::from_millis(1_000);
const WALL: Duration = Duration::from_hours(500_000);

fn admitted_of_ten(budgets: &Budgets, client: u8, consumer: Option<&str>, now: Moment) -> usize {
    Call { client, consumer, now, ..Call::default() }.admitted_of_ten(budgets)
}

fn used_up(policy: &Policy) -> Budgets {
    let budgets = Budgets::new(policy, 7);
    admitted_of_ten(&budgets, 1, None, STOP);
    budgets
}

fn saved(budgets: &Budgets, policy: &Policy, now: Moment) -> Option<Vec<u8>> {
    SavedBuckets::encode(
        budgets,
        "de-1",
        policy.fleet.region_by_name(&"de".parse().unwrap()).unwrap(),
        now,
        WALL,
    )
}

fn file(policy: &Policy) -> Vec<u8> {
    saved(&used_up(policy), policy, STOP).unwrap()
}

fn restarted(file: &[u8], policy: &Policy, minutes: u64) -> Budgets {
    SavedBuckets::decode(file, "de-1", WALL + Duration::from_mins(minutes)).unwrap().restore(
        u64::MAX,
        policy,
        START,
    )
}

/// Returns a file of version 1 with the seed 1. `entries` begin with the numbers of clients and of shares.
fn file_of_version_1(entries: &[u64]) -> Vec<u8> {
    let words = [MAGIC, 1, hash_of_name("de-1"), micros(WALL), 1].into_iter().chain(entries.iter().copied());
    let mut bytes: Vec<u8> = words.flat_map(u64::to_be_bytes).collect();
    bytes.extend(checksum(&bytes));
    bytes
}

fn policy_with_rules(residency: &str) -> Policy {
    let mut source = tenant("a", residency);
    source.text = format!("budgets = {{ {EACH} }}\n{}", String::from_utf8_lossy(&source.text)).into();
    loaded(&[source]).policy
}

#[test]
fn bucket_refills_only_for_the_time_that_has_passed() {
    for written in [EACH, ALL] {
        let policy = policy_with_budgets(written);
        let file = file(&policy);
        let admitted = |minutes| admitted_of_ten(&restarted(&file, &policy, minutes), 1, None, START);
        assert_eq!([0, 11, 13, 25, 61, 100_000].map(admitted), [0, 0, 1, 2, 5, 5], "{written}");
    }
}

#[test]
fn part_of_a_token_survives_several_restarts() {
    for written in [EACH, ALL] {
        let policy = policy_with_budgets(written);
        let second = restarted(&file(&policy), &policy, 7);
        let third = restarted(&saved(&second, &policy, START).unwrap(), &policy, 7);
        assert_eq!(admitted_of_ten(&third, 1, None, START), 1, "{written}");
    }
}

#[test]
fn other_clients_and_other_quotas_start_afresh() {
    let policy = policy_with_budgets(EACH);
    let file = file(&policy);
    assert_eq!(admitted_of_ten(&restarted(&file, &policy, 0), 2, None, START), 5);
    let changed = policy_with_budgets(&EACH.replace("5/h", "6/h"));
    assert_eq!(admitted_of_ten(&restarted(&file, &changed, 0), 1, None, START), 5);
}

#[test]
fn budget_that_has_become_strict_gets_no_tokens() {
    let file = file(&policy_with_budgets(ALL));
    let strict = policy_with_budgets(&ALL.replace(" }", ", strict = true }"));
    assert_eq!(admitted_of_ten(&restarted(&file, &strict, 600), 1, None, START), 0);
}

#[test]
fn fast_strict_and_unused_budgets_save_nothing() {
    for keys in
        ["rate = '5/s'", "rate = '5/s', per = 'address'", "rate = '5/h', strict = true", "in_flight_max = 1"]
    {
        let policy = policy_with_budgets(&format!("a = {{ {keys} }}"));
        assert_eq!(saved(&used_up(&policy), &policy, STOP), None, "{keys}");
    }
    let policy = policy_with_budgets(&format!("{EACH}, {ALL}"));
    assert_eq!(saved(&Budgets::new(&policy, 7), &policy, STOP), None);
}

#[test]
fn clients_are_saved_only_where_the_active_rules_permit_all_requests() {
    let before = policy_with_budgets(EACH);
    let by_client = |unknown: &str, allow: &str| {
        format!("allow = ['set:EU']\n{unknown}\nclient = [{{ when = ['country:FR'], allow = ['{allow}'] }}]")
    };
    for (rules, is_saved) in [
        ("allow = ['set:EU']".to_owned(), true),
        ("allow = ['country:US']".to_owned(), false),
        (
            "allow = ['any']\n[[route]]\npath_prefix = '/us'\nresidency.allow = ['country:US']".to_owned(),
            false,
        ),
        (by_client("unknown = 'refuse'", "country:DE"), true),
        (by_client("unknown = 'refuse'", "country:FR"), false),
        (by_client("unknown = 'home'\nhome = 'fr'", "set:EU"), false),
    ] {
        let policy = policy_with_rules(&rules);
        assert_eq!(saved(&used_up(&before).follow(&policy), &policy, STOP).is_some(), is_saved, "{rules}");
    }
}

#[test]
fn clients_of_a_removed_budget_are_not_saved() {
    let after = policy_with_budgets(&EACH.replace("each", "other"));
    assert_eq!(saved(&used_up(&policy_with_budgets(EACH)).follow(&after), &after, STOP), None);
}

#[test]
fn tenant_that_records_no_addresses_keeps_only_its_consumers() {
    let each = EACH.replace("address", "consumer");
    let policy =
        Example::new(&format!("access = 'anyone'\nrecord.address = 'none'\nbudgets.{each}\n{CONSUMERS}"))
            .loaded()
            .policy;
    let budgets = used_up(&policy);
    assert_eq!(admitted_of_ten(&budgets, 1, Some("app"), STOP), 5);
    let after = restarted(&saved(&budgets, &policy, STOP).unwrap(), &policy, 0);
    assert_eq!([Some("app"), None].map(|consumer| admitted_of_ten(&after, 1, consumer, START)), [0, 5]);
}

#[test]
fn every_changed_or_missing_byte_is_noticed() {
    let file = file(&policy_with_budgets(&format!("{EACH}, {ALL}")));
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        for bytes in [&changed[..], &file[..at]] {
            assert_eq!(SavedBuckets::decode(bytes, "de-1", WALL), Err(SavedBucketsError::Damaged), "{at}");
        }
    }
}

#[test]
fn unusable_file_with_a_right_checksum_is_refused() {
    use SavedBucketsError::{ClockSetBack, Damaged, OtherNode, Version};
    let file = file(&policy_with_budgets(EACH));
    let later = micros(WALL) + 5;
    for (word, value, error) in [
        (1, 3, Version(3)),
        (2, hash_of_name("de-2"), OtherNode),
        (3, later, ClockSetBack(Duration::from_micros(5))),
        (5, u64::MAX, Damaged),
    ] {
        let mut bytes = file[..file.len() - CHECKSUM_BYTES].to_vec();
        bytes[8 * word..][..8].copy_from_slice(&u64::to_be_bytes(value));
        bytes.extend(checksum(&bytes));
        assert_eq!(SavedBuckets::decode(&bytes, "de-1", WALL), Err(error));
    }
}

/// The key is the one that release 0.5.0 saves for this client.
#[test]
#[cfg(target_endian = "little")]
fn client_of_version_1_keeps_its_level_even_if_it_returns_after_another_restart() {
    let policy = policy_with_budgets(EACH);
    let file = file_of_version_1(&[1, 0, 0x2cb7_7548_e24b_e424, micros(Duration::from_hours(1))]);
    let second = restarted(&file, &policy, 13);
    let third = restarted(&saved(&second, &policy, START).unwrap(), &policy, 12);
    assert_eq!([1, 2].map(|client| admitted_of_ten(&second, client, None, START)), [1, 5]);
    assert_eq!([1, 2].map(|client| admitted_of_ten(&third, client, None, START)), [2, 5]);
}

#[test]
fn share_of_version_1_takes_only_its_own_tokens_from_the_whole_bucket() {
    let policy = policy_with_budgets("all = { rate = '9/h', burst = 9 }");
    let empty_third = [hash_of_name("a/all"), 0f64.to_bits(), (3.0 / 3_600f64).to_bits()];
    let file = file_of_version_1(&[[0, 1].as_slice(), &empty_third].concat());
    assert_eq!(admitted_of_ten(&restarted(&file, &policy, 1), 1, None, START), 6);
    assert_eq!(
        SavedBuckets::decode(&file_of_version_1(&[0, 1]), "de-1", WALL),
        Err(SavedBucketsError::Damaged)
    );
}

#[test]
fn buckets_of_version_1_had_the_former_default_burst() {
    let policy = policy_with_budgets("all = { rate = '9/h' }");
    let empty = [0, 1, hash_of_name("a/all"), 0f64.to_bits(), (9.0 / 3_600f64).to_bits()];
    assert_eq!(admitted_of_ten(&restarted(&file_of_version_1(&empty), &policy, 1), 1, None, START), 8);
}

#[test]
fn debt_of_tokens_survives_a_restart() {
    let policy = policy_with_budgets("all = { unit = 'tokens', rate = '600/m', burst = 600 }");
    let budgets = Budgets::new(&policy, 7);
    Call { now: STOP, ..Call::default() }.reserve(&budgets, 1).unwrap().settle(3_000, STOP);
    let file = saved(&budgets, &policy, STOP).unwrap();
    let next = Call { now: START, ..Call::default() };
    assert_eq!(
        [3, 5].map(|minutes| next.reserve(&restarted(&file, &policy, minutes), 1).is_ok()),
        [false, true]
    );
}
