//! Tests of the model against the examples of the manual.

use std::rc::Rc;

use graticule_node_reader::source::Source;

use super::*;
use crate::scenario::Scenario;

const SCENARIO: &str = r#"
title = "t"
duration = "1s"
regions.a = { country = "DE", latitude = 1, longitude = 1 }
issuers.login = { region = "a" }

[tenants.shop]
pools = ["any"]
residency = { allow = ["any"] }
access = "consumers"
networks = { deny = ["20.1.0.0/16"] }
consumers.app = { keys = ["one"], scopes = ["read"] }
consumers.staff = { issuer = "login", audience = ["shop"], claims = { org = "shop" } }
route = [
  { path_prefix = "/health", access = "anyone" },
  { path_prefix = "/orders", access = { GET = { scopes = ["read"] }, "*" = { consumers = ["staff"] } } },
  { path_prefix = "/orders/old", rewrite = "/", networks = { allow = ["20.0.0.0/15"] } },
]
"#;

fn gate() -> Gate {
    let (scenario, found) = Scenario::parse("t", &Source::new("t.toml", SCENARIO));
    scenario.unwrap_or_else(|| panic!("{found:?}")).rules["shop"].gate.clone()
}

fn results(method: &Method, path: &str, credential: &Credential, doubts: &Doubts) -> String {
    super::super::words(&verdicts(&gate(), &Request { method, path, credential }, doubts))
}

fn token(change: impl FnOnce(&mut Token)) -> Credential {
    let text = String::new();
    let holder = gate().consumers.unwrap()["staff"].clone();
    let mut token =
        Token { text, holder, scopes: Vec::new(), key: 0, is_genuine: true, expires_seconds: 0.0 };
    change(&mut token);
    Credential::Token(Rc::new(token))
}

#[test]
fn the_longest_route_with_an_access_rule_applies() {
    let key = Credential::Key(credentials::api_key("app", "one").into());
    for (method, path, credential, expected) in [
        (Method::GET, "/health/db", &Credential::Nothing, "admission"),
        (Method::GET, "/healthy", &Credential::Nothing, UNKNOWN),
        (Method::GET, "/", &Credential::Key(credentials::api_key("app", "two").into()), UNKNOWN),
        (Method::HEAD, "/orders/old/7", &key, "admission"),
        (Method::POST, "/orders/old/7", &key, NOT_PERMITTED),
        (Method::GET, "/orders", &token(|_| {}), NOT_PERMITTED),
        (Method::POST, "/orders", &token(|_| {}), "admission"),
    ] {
        assert_eq!(results(&method, path, credential, &Doubts::none()), expected, "{method} {path}");
    }
}

#[test]
fn tokens_need_signature_audience_and_claims() {
    let changes: [fn(&mut Token); 4] = [
        |token| token.is_genuine = false,
        |token| token.holder.audience = vec!["other".to_owned()],
        |token| token.holder.claims.clear(),
        |token| token.holder.issuer = Some("other".to_owned()),
    ];
    for change in changes {
        assert_eq!(results(&Method::GET, "/", &token(change), &Doubts::none()), UNKNOWN);
    }
}

#[test]
fn doubts_add_or_replace_results() {
    let with = |doubts| results(&Method::GET, "/", &token(|_| {}), &doubts);
    assert_eq!(with(Doubts { expired: vec![true], ..Doubts::none() }), EXPIRED);
    let lacking = || Doubts { without_key: vec![ISSUER_UNAVAILABLE], ..Doubts::none() };
    assert_eq!(with(lacking()), "admission or issuer-unavailable");
    assert_eq!(with(Doubts { may_have_key: false, ..lacking() }), ISSUER_UNAVAILABLE);
}

#[test]
fn networks_of_tenant_and_routes_accumulate() {
    let permits = |path, client: &str| permits_network(&gate(), path, client.parse().unwrap());
    assert!(permits("/orders/old", "20.0.1.1") && permits("/orders", "20.2.1.1"));
    assert!(!permits("/orders/old", "20.1.1.1") && !permits("/orders/old", "20.2.1.1"));
}

#[test]
fn rewrites_replace_whole_segments() {
    let new = |path| rewritten(&gate(), path).map(|(_, new)| new);
    assert_eq!(["/orders/old", "/orders/old/7"].map(new), [Some("/".to_owned()), Some("/7".to_owned())]);
    assert_eq!(new("/orders/older"), None);
}
