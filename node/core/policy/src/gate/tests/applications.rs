//! Tests of the rule that the keys of an application open only the APIs that it was granted.

use graticule_node_base::Revocation;

use super::*;
use crate::document::changes::{Effect, changes, is_routine};
use crate::document::testing::{assert_accepted, assert_rejected};
use crate::policy::{DocumentVersion, Tenant};

const TEAM: &str = "team = '000102030405060708090a0b0c0d0e0f'";
const KEY: [(&str, &str); 1] = [("x-api-key", "app-key")];
const DESCRIPTION: &[u8] =
    br#"{"openapi":"3.1.0","info":{"title":"a","version":"1"},"paths":{"/a":{"get":{}}}}"#;
const ROUTES: &str = "access = 'consumers'
route = [
    { path_prefix = '/orders', openapi = { file = 'a.json', name = 'orders', scope = 'orders' } },
    { path_prefix = '/orders/admin', openapi = false },
    { path_prefix = '/orders/health', openapi = false, access = 'anyone' },
    { path_prefix = '/next', openapi = { file = 'a.json', name = 'next', scope = 'orders', state = 'draft' } },
    { path_prefix = '/billing', openapi = { file = 'a.json', name = 'billing', scope = 'billing' } },
    { path_prefix = '/unscoped', openapi = { file = 'a.json', name = 'unscoped' } },
    { path_prefix = '/by-scope', access.scopes = ['orders'] },
    { path_prefix = '/by-name', access.consumers = ['app'] },
]";

fn documents(keys: &str) -> LoadedDocuments {
    let consumer = format!("consumers.app = {{ {keys} keys = ['$app-key'] }}");
    load(&format!("{consumer}\n{ROUTES}"), &[("a.json", DESCRIPTION)]).unwrap()
}

fn application(scopes: &str) -> LoadedDocuments {
    documents(&format!("{TEAM}, {scopes},"))
}

fn outcome_of(documents: &LoadedDocuments, path: &str) -> String {
    outcome(documents.policy.tenants[0].gate.as_ref().unwrap(), &format!("GET {path}"), &KEY)
}

#[test]
fn key_opens_only_routes_with_a_granted_scope_of_an_api() {
    let application = application("scopes = ['orders'], requested = ['billing']");
    let ordinary = documents("scopes = ['orders'],");
    assert_eq!(outcome_of(&application, "/orders/1"), "app");
    for path in ["/", "/orders/admin", "/orders/Admin", "/unscoped", "/by-scope", "/by-name"] {
        assert_eq!(outcome_of(&application, path), "consumer-not-permitted", "{path}");
        assert_eq!(outcome_of(&ordinary, path), "app", "{path}");
    }
    assert_eq!(outcome_of(&application, "/billing"), "consumer-not-permitted");
}

#[test]
fn application_is_anonymous_where_anyone_has_access() {
    let application = application("scopes = ['orders']");
    assert_eq!(outcome_of(&application, "/orders/health"), "anonymous");
    assert_eq!(outcome_of(&application, "/orders/health.json"), "app");
}

#[test]
fn draft_needs_its_scope_and_preview() {
    for (scopes, expected) in [
        ("scopes = ['orders']", "consumer-not-permitted"),
        ("scopes = ['preview']", "consumer-not-permitted"),
        ("scopes = ['orders', 'preview']", "app"),
    ] {
        assert_eq!(outcome_of(&application(scopes), "/next"), expected, "{scopes}");
    }
}

#[test]
fn withdrawal_ends_the_open_requests_of_that_api_only() {
    let tenant = |version, scopes| Tenant {
        version: DocumentVersion(version),
        ..Tenant::clone(&application(scopes).policy.tenants[0])
    };
    let review = |edge: Option<u64>, path, tenant: &Tenant| {
        let mut held = HeldCredential::new("app".parse().unwrap(), None, edge.map(DocumentVersion));
        held.review(tenant, path, NOW, |_, _| true)
    };
    let withdrawn = tenant(2, "scopes = ['billing'], requested = ['orders']");
    assert_eq!(review(None, "/billing/stream", &withdrawn), Ok(()));
    assert_eq!(review(None, "/orders/stream", &withdrawn), Err(Revocation::ScopeWithdrawn));
    assert_eq!(review(Some(1), "/orders/stream", &withdrawn), Err(Revocation::ScopeWithdrawn));
    // The edge knows of an approval that has not arrived here.
    assert_eq!(review(Some(3), "/orders/stream", &withdrawn), Ok(()));
}

#[test]
fn scopes_of_applications_need_no_stages_unlike_those_of_other_consumers() {
    let [requested, granted] = ["requested = ['orders']", "scopes = ['orders']"].map(application);
    assert!(is_routine(&requested, &granted) && is_routine(&granted, &requested));
    assert!(!is_routine(&documents(""), &documents("scopes = ['orders'],")));
    let change = changes(&requested, &granted).remove(0);
    assert_eq!(
        (change.effect, &*change.text),
        (Effect::Widens, "consumer app changed (scope orders granted)")
    );
    let change = changes(&granted, &application("requested = ['billing']")).remove(0);
    let text = "consumer app changed (scope orders withdrawn; scope billing requested)";
    assert_eq!((change.effect, &*change.text), (Effect::Narrows, text));
}

#[test]
fn application_that_loses_its_team_permits_more() {
    let [application, ordinary] = [application("scopes = ['orders']"), documents("scopes = ['orders'],")];
    assert_eq!(changes(&application, &ordinary)[0].effect, Effect::Widens);
    assert!(!is_routine(&application, &ordinary));
    assert_eq!(changes(&ordinary, &application)[0].effect, Effect::Narrows);
}

#[test]
fn application_has_keys_and_the_hash_of_a_team() {
    assert_accepted(&format!("consumers.a = {{ {TEAM}, keys = [] }}"));
    assert_rejected(
        &format!("consumers = {{ a = {{ {TEAM}, keys = [] }}, b.keys = [] }}"),
        "has no `access`",
    );
    for (table, expected) in [
        ("keys = [], team = 'Payments'".to_owned(), "expected the hash of a team"),
        ("keys = [], requested = ['a']".to_owned(), "this consumer has no `team`"),
        (format!("users = [], {TEAM}"), "`team` does not apply to a consumer with `users`"),
    ] {
        assert_rejected(&format!("access = 'anyone'\nconsumers.a = {{ {table} }}"), expected);
    }
}
