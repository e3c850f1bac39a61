//! Tests of the admission of requests to budgets.

use graticule_node_http::headers::Headers;
use graticule_node_policy::document::testing::{CONSUMERS, Example, policy_with_budgets};
use graticule_node_policy::policy::Content;
use http::Method;

use super::testing::{Call, budgets};
use super::*;

mod fleet;
mod ideal_bucket;
mod sharing;

fn admit<'b>(budgets: &'b Budgets, target: &str, client: u8) -> Result<Permits, Exceeded<'b>> {
    Call { client, target, ..Call::default() }.to(budgets)
}

fn admitted_of_ten(budgets: &Budgets, target: &str, client: u8) -> usize {
    (0..10).filter(|_| admit(budgets, target, client).is_ok()).count()
}

#[test]
fn rejected_requests_use_no_other_budget() {
    let budgets = budgets("all = { rate = '5/s' }, each = { rate = '2/s', per = 'address' }");
    assert_eq!([1, 2, 3, 4].map(|client| admitted_of_ten(&budgets, "/", client)), [2, 2, 1, 0]);
    let counts = [0, 1].map(|at| (budgets.all[at].meter.admitted(), budgets.all[at].meter.exceeded()));
    assert_eq!(counts, [(5, 9 + 10), (5, 8 + 8)]);
}

#[test]
fn no_spelling_of_a_path_evades_its_budget() {
    let budgets =
        budgets("a = { rate = '1/s', path_prefix = '/login' }, b = { rate = '1/s', methods = ['PUT'] }");
    assert_eq!(admitted_of_ten(&budgets, "/login", 1), 1);
    let normalized = ["/login/", "//login", "/%6cogin", "/login;x=1", "/login%2fx", "/login%5Cx"];
    for same in normalized.into_iter().chain(["/LogIn", "/login.json", "/login.", "/login%20"]) {
        assert_eq!(admitted_of_ten(&budgets, same, 1), 0, "{same}");
    }
    for other in ["/", "/logins", "/x/login", "/logi%C3%A4"] {
        assert_eq!(admitted_of_ten(&budgets, other, 1), 10, "{other}");
    }
}

#[test]
fn shadow_budget_counts_and_rejects_nothing() {
    let budgets = budgets("a = { rate = '3/s', shadow = true }, b = { rate = '8/s' }");
    assert_eq!(admitted_of_ten(&budgets, "/", 1), 8);
    assert_eq!((budgets.all[0].meter.admitted(), budgets.all[0].meter.exceeded()), (3, 5));
}

#[test]
fn requests_in_flight_count_until_they_end_also_after_a_change() {
    let before = budgets("a = { in_flight_max = 1 }");
    let first = admit(&before, "/", 1).unwrap();
    let after = before.follow(&policy_with_budgets("a = { in_flight_max = 2 }"));
    let _second = admit(&after, "/", 2).unwrap();
    let header = &admit(&after, "/", 3).unwrap_err().limiter.policy_header;
    assert_eq!(&**header, "\"a\";q=2;qu=\"concurrent-requests\"");
    drop(first);
    assert!(admit(&after, "/", 3).is_ok());
}

#[test]
fn new_documents_refill_no_bucket() {
    for written in ["a = { rate = '3/s' }", "a = { rate = '3/s', per = 'address' }"] {
        let before = budgets(written);
        assert_eq!(admitted_of_ten(&before, "/", 1), 3);
        let after = before.follow(&policy_with_budgets(&format!("{written}, 0 = {{ rate = '9/s' }}")));
        assert_eq!(admitted_of_ten(&after, "/", 1), 0);
    }
}

#[test]
fn retry_after_is_rounded_up() {
    let budgets = budgets("a = { rate = '8/m', burst = 1, per = 'address' }");
    admit(&budgets, "/", 1).unwrap();
    assert_eq!(admit(&budgets, "/", 1).unwrap_err().retry_after_seconds(), 8, "7.5 s");
}

#[test]
fn budget_for_get_also_counts_head() {
    let budgets = budgets("a = { rate = '1/s', methods = ['GET'] }");
    let headers = &Headers::new();
    let applies = |method| {
        budgets.all[0].budget.applies_to(&Content { method: &method, path: "/", query: "", headers }, &[])
    };
    assert_eq!([Method::GET, Method::HEAD, Method::PUT].map(applies), [true, true, false]);
}

/// Returns whether the first call uses up the bucket of the second.
fn shares_bucket(per: &str, first: Call<'_>, second: Call<'_>) -> bool {
    let text = format!("access = 'anyone'\nbudgets.a = {{ rate = '5/h', per = '{per}' }}\n{CONSUMERS}");
    let budgets = Budgets::new(&Example::new(&text).loaded().policy, 1);
    assert_eq!(first.admitted_of_ten(&budgets), 5);
    second.to(&budgets).is_err()
}

#[test]
fn consumer_has_one_bucket_and_anonymous_requests_one_per_address() {
    let call = |client, consumer| Call { client, consumer, ..Call::default() };
    assert!(shares_bucket("consumer", call(1, Some("app")), call(2, Some("app"))));
    assert!(!shares_bucket("consumer", call(1, Some("app")), call(1, Some("other"))));
    assert!(!shares_bucket("consumer", call(1, Some("app")), call(1, None)));
    assert!(!shares_bucket("consumer", call(1, None), call(2, None)));
    assert!(shares_bucket("address", call(1, Some("app")), call(1, None)));
}

#[test]
fn subject_has_one_bucket_at_all_addresses_and_another_with_each_consumer() {
    let call =
        |client, consumer, subject| Call { client, consumer: Some(consumer), subject, ..Call::default() };
    assert!(shares_bucket("subject", call(1, "app", Some("ada")), call(2, "app", Some("ada"))));
    assert!(!shares_bucket("subject", call(1, "app", Some("ada")), call(1, "app", Some("bob"))));
    assert!(!shares_bucket("subject", call(1, "app", Some("ada")), call(1, "other", Some("ada"))));
    assert!(shares_bucket("subject", call(1, "app", None), call(2, "app", None)));
}

#[test]
fn value_has_one_bucket_and_cannot_pose_as_an_address() {
    let call = |client, target| Call { client, target, ..Call::default() };
    assert!(shares_bucket("query:key", call(1, "/?key=a"), call(2, "/x?k%65y=%61")));
    assert!(!shares_bucket("query:key", call(1, "/?key=a"), call(1, "/?key=b")));
    assert!(shares_bucket("query:key", call(1, "/"), call(1, "/?key=a&key=b")));
    assert!(!shares_bucket("query:key", call(2, "/?key=%00%00%00%00%C0%00%02%01"), call(1, "/")));
}

#[test]
fn sweep_frees_full_buckets_and_those_of_removed_budgets() {
    let before =
        budgets("fast = { rate = '9/s', per = 'address' }, slow = { rate = '9/h', per = 'address' }");
    assert_eq!(admitted_of_ten(&before, "/", 1), 9);
    let kept = |budgets: &Budgets, millis| {
        budgets.sweep(Call::at(millis).now);
        (budgets.node.table().len(), budgets.all[0].usage.buckets.load(std::sync::atomic::Ordering::Relaxed))
    };
    assert_eq!([kept(&before, 3_000), kept(&before, 5_000)], [(2, 2), (1, 1)]);
    assert_eq!(Call { client: 1, ..Call::at(5_000) }.admitted_of_ten(&before), 0);
    let after = before.follow(&policy_with_budgets("fast = { rate = '9/s', per = 'address' }"));
    assert_eq!(kept(&after, 5_000), (0, 0));
}
