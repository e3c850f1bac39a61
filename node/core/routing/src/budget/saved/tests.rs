//! Tests of saving and restoring buckets.

use graticule_node_base::client_key::ClientKey;
use graticule_node_http::headers::Headers;
use graticule_node_policy::document::testing::{CONSUMERS, Example, loaded, policy_with_budgets, tenant};
use graticule_node_policy::policy::{Content, TenantIndex};
use graticule_node_shared::Refill;
use http::Method;

use super::*;
use crate::budget::BudgetRequest;

const EACH: &str = "each = { rate = '5/h', burst = 5, per = 'address' }";
const ALL: &str = "all = { rate = '5/h', burst = 5 }";
/// The clock of the next process is unrelated to that of the last one.
const STOP: Moment = Moment::from_millis(9_000_000);
const START: Moment = Moment::from_millis(1_000);
const WALL: Duration = Duration::from_hours(500_000);

/// Sets the buckets of fleet-wide budgets as a single node does.
fn running(budgets: Budgets, now: Moment) -> Budgets {
    for limiter in budgets.all() {
        if let BudgetLimit::Fleet { quota, .. } = limiter.budget.limit {
            let refill =
                Refill { per_second: quota.rate.per_second(), capacity: quota.burst, until: Moment::MAX };
            limiter.meter.bucket.set(refill, now);
        }
    }
    budgets
}

fn admitted_of_ten(budgets: &Budgets, client: u8, consumer: Option<&str>, now: Moment) -> usize {
    let consumer = consumer.map(|name| name.parse().unwrap());
    let request = BudgetRequest {
        content: Content { method: &Method::GET, path: "/", query: "", headers: &Headers::new() },
        alternatives: &[],
        rule: None,
        client: ClientKey::of([192, 0, 2, client].into()),
        address: None,
        consumer: consumer.as_ref(),
        subject: None,
        now,
    };
    (0..10).filter(|_| budgets.admit(TenantIndex(0), &request).is_ok()).count()
}

fn used_up(policy: &Policy) -> Budgets {
    let budgets = running(Budgets::new(policy, 7), STOP);
    admitted_of_ten(&budgets, 1, None, STOP);
    budgets
}

fn saved(budgets: &Budgets, policy: &Policy, now: Moment) -> Option<SavedBuckets> {
    SavedBuckets::of(budgets, policy, policy.fleet.region_by_name(&"de".parse().unwrap()).unwrap(), now)
}

fn file(policy: &Policy) -> Vec<u8> {
    saved(&used_up(policy), policy, STOP).unwrap().encode("de-1", WALL)
}

fn restarted(file: &[u8], policy: &Policy, minutes: u64) -> Budgets {
    let saved = SavedBuckets::decode(file, "de-1", WALL + Duration::from_mins(minutes)).unwrap();
    running(saved.restore(policy, START), START)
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
        let third = restarted(&saved(&second, &policy, START).unwrap().encode("de-1", WALL), &policy, 7);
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
    assert_eq!(saved(&running(Budgets::new(&policy, 7), STOP), &policy, STOP), None);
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
    let after = restarted(&saved(&budgets, &policy, STOP).unwrap().encode("de-1", WALL), &policy, 0);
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
        (1, 2, Version(2)),
        (2, hash_of_name("de-2"), OtherNode),
        (3, later, ClockSetBack(Duration::from_micros(5))),
        (5, u64::MAX, Damaged),
        (6, 1, Damaged),
    ] {
        let mut bytes = file[..file.len() - CHECKSUM_BYTES].to_vec();
        bytes[8 * word..][..8].copy_from_slice(&u64::to_be_bytes(value));
        bytes.extend(checksum(&bytes));
        assert_eq!(SavedBuckets::decode(&bytes, "de-1", WALL), Err(error));
    }
}

/// If this fails, an upgrade to this build gives every client a new burst.
#[test]
#[cfg(target_endian = "little")]
fn key_of_a_client_is_that_of_earlier_builds() {
    let policy = policy_with_budgets(EACH);
    let budgets = Budgets::new(&policy, 1);
    admitted_of_ten(&budgets, 1, None, STOP);
    assert_eq!(
        saved(&budgets, &policy, STOP).unwrap().clients,
        [(0x2cb7_7548_e24b_e424, Duration::from_hours(1))]
    );
}

#[test]
fn debt_of_tokens_survives_a_restart() {
    let policy = policy_with_budgets("all = { unit = 'tokens', rate = '600/m' }");
    let budgets = running(Budgets::new(&policy, 7), STOP);
    budgets.all()[0].meter.bucket.charge(3_000, STOP);
    let file = saved(&budgets, &policy, STOP).unwrap().encode("de-1", WALL);
    let has_tokens = |minutes| restarted(&file, &policy, minutes).all()[0].meter.bucket.check(START).is_ok();
    assert_eq!([3, 5].map(has_tokens), [false, true]);
}
