//! Sends requests through the stages of random documents, and expects a warning for each protection that one of them avoids.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::testing::seeded;
use graticule_node_http::headers::Headers;
use http::Method;
use http::uri::{Authority, PathAndQuery};
use proptest::prelude::*;
use proptest::sample::select;

use crate::document::testing::{AUTHORIZER, CONSUMERS, Example, lines, shown};
use crate::gate::{ScreenedRequest, prepare_for_backend, prepare_with_rule, screen};
use crate::policy::{Content, FeedLists, Tenant};
use crate::rules::{AccessRule, RequestLimits};

/// What has happened to a request that has reached a backend.
struct Arrival {
    /// Whether it is the backend of the pool `auth`, and the path.
    destination: (bool, String),
    /// Whether each policy has restricted it.
    restricted: [(&'static str, bool); 11],
}

fn send(tenant: &Tenant, method: &Method, path: &str, headers: &Headers) -> Option<Arrival> {
    let gate = tenant.gate.as_deref()?;
    let content = Content { method, path, query: "", headers };
    let passes = |client: [u8; 4]| {
        let client = Some(client.into());
        let request = ScreenedRequest {
            host: "a.example",
            content,
            alternatives: &[],
            client,
            is_client_hidden: false,
            is_acme_challenge: false,
        };
        screen(gate, &request, FeedLists::NONE) == Ok(None)
    };
    if !passes([10, 0, 0, 1]) {
        return None;
    }
    let routes = gate.match_request(&content);
    let route = gate.route(routes.exact);
    let mut target: PathAndQuery = path.parse().unwrap();
    let mut received = lines(&[("x-role", "forged")]);
    if let Some(rule) = gate.rule(&routes) {
        prepare_with_rule(route, rule, &mut Authority::from_static("a.example"), &mut target, &mut received);
    } else {
        prepare_for_backend(route, &mut target, &mut received);
    }
    Some(Arrival {
        destination: (tenant.split_for(&content).shares()[0].pool.0 == 1, target.path().to_owned()),
        restricted: [
            ("access", !gate.passes_access(&routes, method, AccessRule::is_anyone)),
            ("ask", gate.ask(&routes).is_some()),
            ("budgets", tenant.budgets.iter().any(|budget| budget.applies_to(&content, &[]))),
            ("fields", gate.has_response_fields(&routes)),
            ("headers", !received.contains("x-role")),
            ("limits", gate.limits(&routes, RequestLimits::default()).body_bytes_max.is_some()),
            ("networks", !passes([192, 0, 2, 1])),
            ("openapi", gate.validates(&routes)),
            ("residency", tenant.residency_for(path).permission != tenant.residency.permission),
            ("respond", !passes([10, 0, 0, 2])),
            ("waf", gate.waf(&routes).is_some()),
        ],
    })
}

/// Returns the policies that restrict a request at one path, but not at another with the same destination.
fn avoidable_policies(tenant: &Tenant) -> BTreeSet<&'static str> {
    let mut paths = vec!["/".to_owned()];
    // This yields all paths of up to four segments.
    for parent in 0..40_usize {
        let children = ["a", "b", "c"].map(|name| format!("{}/{name}", paths[parent].trim_end_matches('/')));
        paths.extend(children);
    }
    let mut avoidable = BTreeSet::new();
    for (method, version) in [(Method::GET, "1"), (Method::GET, "2"), (Method::POST, "1")] {
        let headers = lines(&[("x-v", version)]);
        let mut by_destination = BTreeMap::new();
        for arrival in paths.iter().filter_map(|path| send(tenant, &method, path, &headers)) {
            let first = *by_destination.entry(arrival.destination).or_insert(arrival.restricted);
            let differing = arrival.restricted.into_iter().filter(|outcome| !first.contains(outcome));
            avoidable.extend(differing.map(|(policy, _)| policy));
        }
    }
    avoidable
}

fn document() -> impl Strategy<Value = String> {
    let of_routes = select([ANYWHERE, IN_ROUTES].concat());
    let routes = prop::collection::btree_map(PATH, (of_routes, prop::option::of(PATH)), 0..5);
    let rule = (
        select(vec!["path", "path_prefix", "path_prefix", "path_regex = '/b$', path_prefix", "path_regex"]),
        PATH,
        select(vec!["", "methods = ['POST'],", "header = { name = 'x-v', value = '2' },"]),
        prop::option::of((select(vec!["prefix", "path"]), PATH)),
        select(ANYWHERE),
        select(vec!["default", "default", "auth", "twin"]),
    );
    (routes, prop::collection::vec(rule, 0..3), PATH).prop_map(|(routes, rules, limited)| {
        let routes = routes.into_iter().map(|(prefix, (policy, target))| {
            let rewrite = match target {
                Some(target) if policy != CLOSED => format!("rewrite = '{target}',"),
                _ => String::new(),
            };
            let policy = policy.replace('#', &prefix.replace('/', "x"));
            format!("{{ path_prefix = '{prefix}', {rewrite} {policy} }}")
        });
        let rules = rules.into_iter().map(|(key, path, condition, rewrite, policy, pool)| {
            let anchor = if key == "path_regex" { "^" } else { "" };
            let rewrite = match rewrite {
                Some((part, target)) if anchor.is_empty() || part == "path" => {
                    format!("rewrite.{part} = '{target}',")
                }
                _ => String::new(),
            };
            format!("{{ {key} = '{anchor}{path}', {condition} {rewrite} {policy}, pool = '{pool}' }}")
        });
        let routes = routes.collect::<Vec<_>>().join(",\n");
        let rules = rules.collect::<Vec<_>>().join(",\n");
        let twin = AUTHORIZER.replace("auth", "twin").replace("10.0.0.2", "10.0.0.1");
        let budget = format!("budgets.a = {{ path_prefix = '{limited}', rate = '5/s' }}\n");
        format!(
            "{CONSUMERS}{AUTHORIZER}{twin}{budget}access = 'anyone'\nroute = [{routes}]\ncontent = [{rules}]"
        )
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn every_avoidable_protection_is_named_by_a_warning(keys in document()) {
        let loaded = Example::new(&keys).file("a.json", DESCRIPTION).loaded();
        let warnings = shown(&loaded.warnings);
        for policy in avoidable_policies(&loaded.policy.tenants[0]) {
            let is_named = warnings.contains(&format!("\"{policy}\"")) || warnings.contains("are not shown");
            prop_assert!(is_named, "{} is not in: {}", policy, warnings);
        }
    }
}

#[test]
fn oracle_sees_a_bypass() {
    let loaded = Example::new("route = [{ path_prefix = '/a', rewrite = '/', waf = true }]").loaded();
    assert_eq!(avoidable_policies(&loaded.policy.tenants[0]), BTreeSet::from(["waf"]));
}

const PATH: &str = "/([ab](/[ab])?)?";
const DESCRIPTION: &str = r#"{"openapi": "3.1.0", "info": {"title": "A", "version": "1"}, "paths": {}}"#;
const CLOSED: &str = "respond.status = 404";
const ANYWHERE: &[&str] = &[
    "access = 'consumers'",
    "access = { GET = 'anyone', '*' = 'consumers' }",
    "ask = { pool = 'auth', path = '/' }",
    "cors.origins = ['*']",
    "headers.request.x-role = false",
    "limits.body_bytes_max = 1",
    "networks.allow = ['10.0.0.0/8']",
];
const IN_ROUTES: &[&str] = &[
    "access = 'anyone', ask = false, respond = false",
    "fields = false, headers = false, limits = false, waf = false",
    "fields.response = [{ at = '/card', mask = true }]",
    "openapi = { file = 'a.json', name = '#', validate = 'block' }",
    "residency.allow = ['set:EU']",
    "respond = { status = 403, except = ['10.0.0.1', '192.0.2.1'] }",
    "waf = true",
    CLOSED,
];
