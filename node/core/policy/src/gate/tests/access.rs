//! Tests who may send which request, and how routes inherit rules.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const KEY: &[(&str, &str)] = &[("x-api-key", "app-key")];
const NO_CREDENTIALS: &str = "consumer-unknown: missing";

#[test]
fn key_is_accepted_in_two_headers_and_nowhere_else() {
    let gate = gate("access = 'consumers'");
    for (headers, expected) in [
        (KEY, "app"),
        (&[("authorization", "bEARER  app-key")], "app"),
        (&[("x-api-key", "app-key"), ("authorization", "Basic eDp5")], "app"),
        (&[("x-api-key", "other")], "consumer-unknown: api-key"),
        (&[("x-api-key", "")], "consumer-unknown: api-key"),
        (&[("x-api-key", "app-key"), ("x-api-key", "other")], "consumer-unknown: malformed"),
        (
            &[("authorization", "Bearer app-key"), ("authorization", "Bearer other")],
            "consumer-unknown: malformed",
        ),
        (&[("authorization", "Basic app-key")], NO_CREDENTIALS),
        (&[("x_api_key", "app-key")], NO_CREDENTIALS),
    ] {
        assert_eq!(outcome(&gate, "GET /?x-api-key=app-key", headers), expected, "{headers:?}");
    }
}

#[test]
fn rule_depends_on_the_method_in_any_spelling() {
    let gate =
        gate("access = { GET = 'anyone', DELETE = { consumers = ['staff'] }, '*' = { scopes = ['read'] } }");
    for (method, anonymous, with_key) in [
        ("GET", "anonymous", "app"),
        ("HEAD", "anonymous", "app"),
        ("POST", NO_CREDENTIALS, "app"),
        ("DELETE", NO_CREDENTIALS, "consumer-not-permitted"),
        ("delete", NO_CREDENTIALS, "consumer-not-permitted"),
        ("get", NO_CREDENTIALS, "app"),
    ] {
        let line = format!("{method} /");
        assert_eq!(
            [outcome(&gate, &line, &[]), outcome(&gate, &line, KEY)],
            [anonymous, with_key],
            "{method}"
        );
    }
}

#[test]
fn scopes_and_claims_come_from_the_token() {
    let gate = gate(
        "consumers.admins = { issuer = 'https://login.example', audience = ['api'], claims = { realm.roles = 'admin' }, \
         scopes_claim = 'realm.roles' }\naccess = 'consumers'
        route = [{ path_prefix = '/both', access = { scopes = ['a', 'b'] } },
                 { path_prefix = '/staff', access = { consumers = ['staff'] } },
                 { path_prefix = '/gold', access = { claims = { plan = ['gold', 'platinum'] } } }]",
    );
    for (path, claims, expected) in [
        ("/both", json!({ "scope": "b c a" }), "staff"),
        ("/both", json!({ "scp": ["a", "b"] }), "staff"),
        ("/both", json!({ "scope": "a" }), "consumer-not-permitted"),
        ("/both", json!({ "scope": "ab" }), "consumer-not-permitted"),
        ("/both", json!({ "realm": { "roles": ["admin", "a", "b"] } }), "admins"),
        ("/", json!({ "realm": { "roles": ["admin"] } }), "admins"),
        ("/staff", json!({ "realm": { "roles": ["admin"] } }), "staff"),
        ("/gold", json!({ "plan": "platinum" }), "staff"),
        ("/gold", json!({ "plan": "free" }), "consumer-not-permitted"),
        ("/gold", json!({}), "consumer-not-permitted"),
    ] {
        assert_eq!(
            outcome_with_token(&gate, &format!("GET {path}"), &Signer(1).token(&claims)),
            expected,
            "{path} {claims}"
        );
    }
    assert_eq!(outcome(&gate, "GET /gold", KEY), "consumer-not-permitted");
}

#[test]
fn route_keeps_the_tables_that_it_does_not_have() {
    let gate = gate(
        "access = 'consumers'\nnetworks = { deny = ['203.0.113.0/24'] }
        route = [{ path_prefix = '/web', cors = { origins = ['*'] } },
                 { path_prefix = '/staff', access = { consumers = ['staff'] }, networks = { deny = ['198.51.100.1'] } },
                 { path_prefix = '/staff/web', cors = { origins = ['*'] } },
                 { path_prefix = '/office', networks = { allow = ['10.0.0.0/8'] } },
                 { path_prefix = '/office/all', access = 'anyone', networks = { allow = ['0.0.0.0/0'] } }]",
    );
    assert_eq!(outcome(&gate, "GET /web", &[]), NO_CREDENTIALS);
    assert_eq!(outcome(&gate, "GET /staff/web", KEY), "consumer-not-permitted");
    assert_eq!(outcome(&gate, "GET /office/all", &[]), "network-not-permitted");
    assert_eq!(gate.route(gate.match_routes("/staff/web").exact).networks.len(), 2);
}

#[test]
fn no_spelling_of_a_protected_path_is_open() {
    let corpus = include_str!("../../../../../../tests/fixtures/corpus/protected-paths.txt");
    let spellings: Vec<_> =
        corpus.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    assert!(spellings.len() > 50);
    for rule in
        ["access = 'consumers'", "networks = { allow = ['10.0.0.0/8'] }", "respond = { status = 403 }"]
    {
        let public = "{ path_prefix = '/admin/public', access = 'anyone', respond = false }";
        let gate =
            gate(&format!("access = 'anyone'\nroute = [{{ path_prefix = '/admin', {rule} }}, {public}]"));
        for path in &spellings {
            assert_ne!(outcome(&gate, &format!("GET {path}"), &[]), "anonymous", "{rule}: {path}");
        }
        for path in ["/", "/administrator", "/x/admin", "/admin-guide", "/?/admin"] {
            assert_eq!(outcome(&gate, &format!("GET {path}"), &[]), "anonymous", "{rule}: {path}");
        }
    }
}

#[test]
fn route_for_a_similar_path_keeps_the_restrictions_that_it_does_not_replace() {
    for (rule, replaced) in
        [("access = 'consumers'", "access = 'anyone'"), ("respond = { status = 403 }", "respond = false")]
    {
        let gate = gate(&format!(
            "access = 'anyone'\nroute = [{{ path_prefix = '/admin', {rule} }}, {{ path_prefix = '/admin.css', {replaced} }},
             {{ path_prefix = '/admin.json', compression = false }}, {{ path_prefix = '/Admin/ui', headers = false }}]"
        ));
        let is_open = |path| outcome(&gate, &format!("GET {path}"), &[]) == "anonymous";
        assert_eq!(["/admin.json", "/Admin/ui", "/admin.css"].map(is_open), [false, false, true], "{rule}");
    }
}

#[test]
fn route_opens_only_its_exact_paths() {
    let gate = gate("access = 'consumers'\nroute = [{ path_prefix = '/health', access = 'anyone' }]");
    for path in ["/health", "/health/db", "//%68ealth"] {
        assert_eq!(outcome(&gate, &format!("GET {path}"), &[("x-api-key", "wrong")]), "anonymous", "{path}");
    }
    for path in [
        "/Health",
        "/health.json",
        "/healthz",
        "/health;x",
        "/health%20",
        "/health/../admin",
        "/health%5c..%5cx",
    ] {
        assert_ne!(outcome(&gate, &format!("GET {path}"), &[]), "anonymous", "{path}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]

    /// A backend may ignore letter case, or a format at the end of the path. Under no such reading may an anonymous
    /// request reach a path whose longest route is not open.
    #[test]
    fn only_anyone_opens_access(
        is_open: bool,
        routes in prop::collection::btree_map("(/[ab]){1,2}", prop::option::of(any::<bool>()), 0..5),
        path in "(/[abAB](\\.x)?){1,3}",
    ) {
        let access = |is_open| if is_open { "access = 'anyone'" } else { "access = 'consumers'" };
        let route = |(prefix, rule): (&String, &Option<bool>)| {
            format!("{{ path_prefix = '{prefix}', {} }}", rule.map_or("cors = { origins = ['*'] }", access))
        };
        let gate = gate(&format!("{}\nroute = [{}]", access(is_open), routes.iter().map(route).collect::<Vec<_>>().join(",")));
        let is_open_at = |path: &str| {
            let matching = routes.iter().filter(|(prefix, _)| format!("{path}/").starts_with(&format!("{prefix}/")));
            matching.filter_map(|(_, rule)| *rule).next_back().unwrap_or(is_open)
        };
        let without_format = path.trim_end_matches(".x");
        let readings = [path.clone(), path.to_lowercase(), without_format.to_owned(), without_format.to_lowercase()];
        let is_admitted = outcome(&gate, &format!("GET {path}"), &[]) == "anonymous";
        prop_assert!(!is_admitted || readings.iter().all(|reading| is_open_at(reading)));
        prop_assert!(readings[3] != path || path.contains('.') || is_admitted == is_open_at(&path));
    }
}
