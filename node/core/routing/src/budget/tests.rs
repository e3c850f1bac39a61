//! Tests of the admission of requests to budgets.

use graticule_node_base::client_key::ClientKey;
use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_policy::document::testing::policy_with_budgets;
use graticule_node_policy::policy::Content;
use graticule_node_shared::Moment;
use http::Method;

use super::*;

fn budgets(written: &str) -> Budgets {
    Budgets::new(&policy_with_budgets(written), 1)
}

fn admit<'b>(budgets: &'b Budgets, target: &str, client: u8) -> Result<Permits, Exceeded<'b>> {
    let path = path::read(target).unwrap();
    let content = Content { method: &Method::GET, path: &path.path, query: "", headers: &Headers::new() };
    let client = ClientKey::of([192, 0, 2, client].into());
    let request = BudgetRequest {
        content,
        alternatives: &path.alternatives,
        rule: None,
        client,
        address: None,
        consumer: None,
        subject: None,
        now: Moment::default(),
    };
    budgets.admit(TenantIndex(0), &request)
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
    let budgets = budgets("a = { rate = '8/m', per = 'address' }");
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
