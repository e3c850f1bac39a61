//! Tests of keys that expire, consumers that await approval, and deprecated routes.

use super::*;
use crate::document::changes::widens;

const APP: &[(&str, &str)] = &[("x-api-key", "app-key")];

/// The time of the tests, and the second after it.
const TIMES: [&str; 2] = ["2027-01-15T08:00:00Z", "2027-01-15T08:00:01Z"];

fn keys(keys: &str) -> String {
    format!("access = 'consumers'\nconsumers.app.keys = [{keys}]\n")
}

fn expiring(time: &str) -> String {
    keys(&format!("{{ digest = '$app-key', name = 'ci', expires = '{time}' }}, '$old-key'"))
}

#[test]
fn key_is_refused_from_its_expiry_on() {
    let [expired, valid] = TIMES.map(|time| gate_with_files(&expiring(time), &[]));
    assert_eq!(outcome(&valid, "GET /", APP), "app");
    assert_eq!(outcome(&expired, "GET /", APP), "consumer-expired");
    assert_eq!(outcome_with_token(&expired, "GET /", "app-key"), "consumer-expired");
    assert_eq!(outcome_with_token(&expired, "GET /", "old-key"), "app");
}

#[test]
fn mistakes_in_keys_are_reported() {
    for (written, expected) in [
        ("{ name = 'ci' }", "missing key `digest`"),
        ("{ digest = '$app-key', name = 'C I' }", "expected a name"),
        ("{ digest = '$app-key', expires = 'soon' }", "expected a date"),
        (
            "{ digest = '$app-key', name = 'a' }, { digest = '$old-key', name = 'a' }",
            "a second key with the name",
        ),
        ("{ digest = '$app-key', expires = '2030-01-01' }, '$app-key'", "listed twice"),
    ] {
        assert!(load(&keys(written), &[]).unwrap_err().contains(expected), "{written}");
    }
}

#[test]
fn pending_consumer_is_refused_or_anonymous() {
    let pending = keys("'$app-key'")
        + "consumers.app.pending = true\nroute = [{ path_prefix = '/open', access = 'anyone' }]";
    let gate = gate_with_files(&pending, &[]);
    assert_eq!(outcome(&gate, "GET /", APP), "consumer-pending");
    assert_eq!(outcome(&gate, "GET /open", APP), "anonymous");
}

#[test]
fn later_expiry_and_approval_permit_more() {
    let permits_more = |old: &str, new: &str| widens(&load(old, &[]).unwrap(), &load(new, &[]).unwrap());
    let [early, late] = TIMES.map(expiring);
    let never = keys("'$app-key', '$old-key'");
    let pending = format!("{never}consumers.app.pending = true");
    for (narrow, wide) in [(&early, &late), (&late, &never), (&pending, &never)] {
        assert!(permits_more(narrow, wide) && !permits_more(wide, narrow), "{narrow}");
    }
}

#[test]
fn deprecated_route_is_announced_and_retired_at_its_sunset() {
    let [retired, announced] = TIMES.map(|time| {
        let table =
            format!("{{ since = '2027-01-01', sunset = '{time}', link = 'https://docs.example/v2' }}");
        gate_with_files(&format!("route = [{{ path_prefix = '/v1', deprecated = {table} }}]"), &[])
    });
    assert_eq!(
        ["GET /v1/a", "GET /V1/a", "GET /v2"].map(|line| outcome(&retired, line, &[])),
        ["route-retired", "route-retired", "anonymous"]
    );
    assert_eq!(outcome(&announced, "GET /v1/a", &[]), "anonymous");
    let mut response = Headers::from_iter([("deprecation", "@1")]);
    finish_response(&announced.routes[0], None, &Headers::new(), true, &mut response);
    assert_eq!(text(&response, "deprecation"), Some("@1798761600"));
    assert_eq!(text(&response, "sunset"), Some("Fri, 15 Jan 2027 08:00:01 GMT"));
    assert_eq!(text(&response, "link"), Some("<https://docs.example/v2>; rel=\"deprecation\""));
    let reversed = "deprecated = { since = '2027-02-01', sunset = '2027-01-01' }";
    assert!(load(reversed, &[]).unwrap_err().contains("the sunset is before `since`"));
}
