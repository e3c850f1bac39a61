//! Tests of the values of tenants, of closed plans, and of tenants that stay within their plan.

use std::sync::Arc;

use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::{MANAGED_MARK, Source};

use crate::document::testing::{fleet, fleet_source, shown};
use crate::document::{Admission, Plans, TenantDocument, check_plan, load};

const PRO: &str = "
budgets = { m = { quota = '100/month' }, r = { rate = '10/s', burst = 20 }, c = { quota = '0/lifetime' } }
cors.origins = ['https://app.example']
[adjustable]
billing_day = true
cors_origins_max = 1
networks_max = 2
budgets = { m = { min = 50, max = 500, top_up_max = 30 }, r = { max = 99 }, c = { top_up_max = 30 } }";

fn plan(keys: &str) -> Source {
    let base = "match = [{ host = '{id}.example' }]\nresidency.allow = ['set:EU']\npools.de.backends = ['10.0.0.1:80']";
    Source::new("plans/pro.toml", format!("{base}\n{keys}"))
}

fn tenant(id: &str, keys: &str) -> Source {
    let text = format!("{MANAGED_MARK}\nversion = 1\nid = '{id}'\nplan = 'pro'\n{keys}");
    Source::new(format!("tenants/{id}.toml"), text)
}

fn read(plan_keys: &str, keys: &str) -> Result<Arc<TenantDocument>, String> {
    let (document, found) = Plans::read([plan(plan_keys)]).check_tenant(&tenant("a", keys), Some(&fleet()));
    document.filter(|_| !shown(&found).contains("error")).ok_or_else(|| shown(&found))
}

fn limits(keys: &str) -> Vec<String> {
    read(PRO, keys).unwrap().budgets.iter().map(super::Budget::limit_shown).collect()
}

/// Returns why `keys` cannot be published in the place of `held`.
fn refusals(plan_keys: &str, keys: &str, held: &[&str]) -> String {
    let plans = Plans::read([plan(plan_keys)]);
    let held: Vec<_> = held.iter().map(|keys| read(plan_keys, keys).unwrap()).collect();
    let admission = Admission { signer: None, fleet: &fleet(), plans: &plans };
    shown(&admission.errors(&read(plan_keys, keys).unwrap(), &held))
}

#[test]
fn sizes_and_the_billing_day_change_the_budgets_of_the_plan() {
    let expected = ["quota 0/lifetime", "quota 200/month from day 15", "30/s, burst 60"];
    assert_eq!(limits("values = { billing_day = 15, budgets = { m = 200, r = 30 } }"), expected);
}

#[test]
fn default_burst_is_that_of_the_new_size_and_keeps_the_digest() {
    let plan = "budgets.r.rate = '90/m'\nadjustable.budgets.r.max = 9000";
    for (size, expected, former) in [(45, "45/m, burst 45", 1), (9000, "9000/m, burst 1000", 200)] {
        let document = read(plan, &format!("values.budgets.r = {size}")).unwrap();
        assert_eq!(document.budgets[0].limit_shown(), expected);
        let stated = read(plan, &format!("budgets.r = {{ rate = '{size}/m', burst = {former} }}")).unwrap();
        assert_eq!(document.digest(), stated.digest(), "0.5.0 scales the plan's default burst of 2");
    }
}

#[test]
fn value_beyond_its_bounds_is_refused_when_new_and_limited_when_held() {
    for (keys, expected) in [
        ("values.budgets.m = 501", "permits 50 to 500"),
        ("values.budgets.m = 49", "permits 50 to 500"),
        ("values.budgets.m = '60.5'", "whole number"),
        ("values.budgets.c = 1", "whose size is adjustable"),
        ("values.cors_origins = ['https://a.test', 'https://b.test']", "permits 1 items"),
        ("values.networks = ['::1', '::2', '::3']", "permits 2 items"),
        ("top_ups.t = { budget = 'm', amount = 31, at_s = 1 }", "up to 30 in a period"),
        ("top_ups.t = { budget = 'r', amount = 1, at_s = 1 }", "no quota `r`"),
        ("top_ups.t = { budget = 'm', amount = 0, at_s = 1 }", "no amount of requests"),
    ] {
        assert!(refusals(PRO, keys, &[]).contains(expected), "{keys}: {}", refusals(PRO, keys, &[]));
        assert_eq!(refusals(PRO, &format!("suspended = true\n{keys}"), &[keys]), "");
    }
    assert_eq!(limits("values.budgets.m = 501")[1], "quota 500/month");
    assert!(refusals("", "values.billing_day = 2", &[]).contains("no adjustable billing day"));
}

#[test]
fn malformed_amount_gets_advice_about_its_form() {
    let top_up = |amount: &str| format!("top_ups.t = {{ budget = 'm', amount = '{amount}', at_s = 1 }}");
    let fraction = refusals(PRO, &top_up("1.5"), &[]);
    assert!(fraction.contains("write a whole number") && !fraction.contains("[adjustable]"), "{fraction}");
    assert!(refusals(PRO, &top_up("31"), &[]).contains("[adjustable]"));
    assert!(read(PRO, &top_up("1,000")).unwrap_err().contains("without a separator"));
}

#[test]
fn typed_amount_whose_point_may_separate_thousands_is_a_hazard() {
    let has_hazard = |keys: &str| {
        let (document, found) = Plans::read([plan(PRO)]).check_tenant(&tenant("a", keys), Some(&fleet()));
        assert!(document.is_some(), "{keys}");
        found.iter().any(Diagnostic::is_hazard)
    };
    assert!(has_hazard("values.budgets.m = 60.000"));
    assert!(!has_hazard("values.budgets.m = 60.0"));
    let top_up = "budget = 'm', amount = '1.000', at_s = 1";
    assert!(has_hazard(&format!("top_ups.t = {{ {top_up} }}")));
    assert!(!has_hazard(&format!("top_ups.t = {{ {top_up}, bought_for = 'requests/month' }}")));

    let (_, found) = check_plan(&plan(&PRO.replace("max = 500", "max = 500.000")), Some(&fleet()), None);
    assert!(shown(&found).contains("`500.000` as the max of `m` is ambiguous"), "{}", shown(&found));
}

#[test]
fn top_ups_of_one_period_share_their_bound_and_credits_do_not() {
    let two = |budget: &str, at_s: u64| {
        let first = format!("top_ups.a = {{ budget = '{budget}', amount = 20, at_s = 1 }}");
        let both = format!("{first}\ntop_ups.b = {{ budget = '{budget}', amount = 20, at_s = {at_s} }}");
        refusals(PRO, &both, &[&first])
    };
    assert!(two("m", 2).contains("not 40"));
    assert_eq!([two("m", 31 * 86_400), two("c", 2)], ["", ""]);
}

#[test]
fn balance_may_exceed_the_bound_but_not_the_top_ups_that_it_replaces() {
    let top_up =
        |id: &str, amount: u64| format!("top_ups.{id} = {{ budget = 'c', amount = {amount}, at_s = 1 }}\n");
    let held = [top_up("a", 30), top_up("b", 30)].concat();
    let with = |balance, new| refusals(PRO, &[top_up("sum", balance), top_up("new", new)].concat(), &[&held]);
    assert_eq!(with(60, 30), "");
    assert!(with(61, 30).contains("not 61"));
    assert!(with(60, 31).contains("not 31"));
}

#[test]
fn origins_and_networks_add_to_those_of_the_plan() {
    let keys = "values = { cors_origins = ['https://a.test', 'https://b.test'], networks = ['10.0.0.0/7'] }";
    let document = read(&format!("networks.allow = ['10.0.0.0/8', '::1']\n{PRO}"), keys).unwrap();
    let route = &document.gate.as_ref().unwrap().gate.general;
    let origins: Vec<_> =
        route.cors.as_ref().unwrap().table.origins.iter().map(ToString::to_string).collect();
    assert_eq!(origins, ["https://app.example", "https://a.test"]);
    let passes = |client: &str| {
        route
            .networks
            .iter()
            .all(|lists| lists.table.check(client.parse().ok(), crate::policy::FeedLists::NONE).is_ok())
    };
    assert_eq!(["10.0.0.1", "11.0.0.1", "::1"].map(passes), [true, false, false]);
    for wrong in ["cors_origins = ['*']", "networks = []", "networks = ['file:a/x']", "networks = ['x']"] {
        assert!(read(PRO, &format!("values.{wrong}")).is_err(), "{wrong}");
    }
}

#[test]
fn closed_plan_keeps_its_tenants_and_takes_no_others() {
    assert!(refusals("closed = true", "", &[]).contains("is closed"));
    assert_eq!(refusals("closed = true", "suspended = true", &[""]), "");
}

#[test]
fn metadata_is_bounded_text_that_no_message_shows() {
    assert!(read("", "metadata = { timeout = '7d', 'a.b/c' = '{id}' }").is_ok());
    for wrong in [
        format!("a = 'secret{}'", "x".repeat(512)),
        "a = ['secret']".to_owned(),
        "'a b' = 'secret'".to_owned(),
    ] {
        assert!(!read("", &format!("metadata.{wrong}")).unwrap_err().contains("secret"), "{wrong}");
    }
}

#[test]
fn tenant_within_its_plan_cannot_replace_a_restriction() {
    let guarded = "access = 'consumers'\nconsumers.staff.keys = []\nwaf = true\nbudgets.all.rate = '5/s'";
    let of_route = "route = [{ path_prefix = '/admin', waf = true }]";
    for (plan, keys, expected) in [
        (guarded, "access = 'anyone'", "replace `access`"),
        (guarded, "route = [{ path_prefix = '/a', access = 'anyone' }]", "replace `access`"),
        (guarded, "waf = { mode = 'detect' }", "replace `waf`"),
        (guarded, "budgets.all.rate = '1/s'", "replace `budgets.all`"),
        (guarded, "consumers.own.keys = []", "add consumers"),
        (of_route, "route = [{ path_prefix = '/ADMIN/x', waf = false }]", "replace `waf`"),
        (of_route, "route = [{ path_prefix = '/shop', rewrite = '/' }]", "restricted route `/admin`"),
        (of_route, "route = [{ path_prefix = '/shop', rewrite = '/admin/x' }]", "restricted route `/admin`"),
    ] {
        let error = read(plan, &format!("within_plan = true\n{keys}")).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
    read(guarded, "within_plan = true\nbudgets.own.rate = '1/s'").unwrap();
    read(of_route, "within_plan = true\nroute = [{ path_prefix = '/shop', waf = true, rewrite = '/v2' }]")
        .unwrap();
}

#[test]
fn tenant_within_its_plan_keeps_its_redirect_to_https() {
    let redirect = |plan| read(plan, "within_plan = true\nredirect_http = false").unwrap().redirect_http;
    assert_eq!(["redirect_http = true", ""].map(redirect), [Some(true), Some(false)]);
}

#[test]
fn keeping_cleartext_is_a_change_although_the_digest_stays() {
    let [default, kept] = ["", "redirect_http = false"].map(|keys| read("", keys).unwrap());
    assert_eq!(default.digest(), kept.digest());
    assert!(!default.is_same_as(&kept));
}

#[test]
fn tenant_within_its_plan_keeps_its_networks_and_limits() {
    let plan = "networks.allow = ['10.0.0.0/8']\nlimits = { body_bytes_max = '1KiB', request_timeout = '5s' }
        route = [{ path_prefix = '/{id}', networks.deny = ['10.1.0.0/16'] }]";
    let keys = "within_plan = true\nnetworks.deny = ['10.2.0.0/16']\nlimits.body_bytes_max = 7
        route = [{ path_prefix = '/a', networks.deny = ['10.3.0.0/16'], limits.body_bytes_max = '1MiB' }]";
    let document = read(plan, keys).unwrap();
    let route = &document.gate.as_ref().unwrap().gate.routes[0];
    let passes = |client: &str| {
        route
            .networks
            .iter()
            .all(|lists| lists.table.check(client.parse().ok(), crate::policy::FeedLists::NONE).is_ok())
    };
    let clients = ["10.0.0.1", "10.1.0.1", "10.2.0.1", "10.3.0.1", "11.0.0.1"];
    assert_eq!(clients.map(passes), [true, false, false, false, false]);
    let limits = [document.limits, route.limits.as_ref().unwrap().table];
    assert_eq!(limits.map(|limits| limits.body_bytes_max), [Some(7), Some(1_024)]);
    assert_eq!(limits.map(|limits| limits.request_timeout.unwrap().as_secs()), [5, 5]);
}

#[test]
fn exclusive_hosts_can_be_nested_only_within_one_owner() {
    let loads = |owners: [&str; 2], modes: [&str; 2]| {
        let [above, below] = [("a", "*.shop.test", 0), ("b", "www.shop.test", 1)].map(|(id, host, at)| {
            tenant(
                id,
                &format!("owner = '{}'\nmode = '{}'\nmatch = [{{ host = '{host}' }}]", owners[at], modes[at]),
            )
        });
        load(&fleet_source(), &[plan(""), above, below]).is_ok()
    };
    for modes in [["tls", "http"], ["http", "tls"], ["tls", "tls"]] {
        assert_eq!([loads(["x", "x"], modes), loads(["x", "y"], modes)], [true, false], "{modes:?}");
    }
}
