//! Tests the stages that `graticule why` shows for a request.

use serde_json::json;

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;

use super::*;
use crate::document::testing::{AUTHORIZER, CONSUMERS, Example, gate};
use crate::gate::{explain_access, explain_stages};
use crate::policy::Content;

/// Returns an anonymous `GET` request from an unknown address.
fn anonymous(target: &PathAndQuery) -> Hypothesis<'_> {
    Hypothesis {
        method: &Method::GET,
        target,
        client: None,
        whereabouts: None,
        feeds: crate::rules::FeedLists::NONE,
        consumer: None,
        scopes: &[],
        claims: &[],
    }
}

fn stages(gate: &Gate, target: &str, client: &str) -> Vec<Stage> {
    let target: PathAndQuery = target.parse().unwrap();
    let request = Hypothesis { client: client.parse().ok(), ..anonymous(&target) };
    explain_stages(gate, &gate.match_routes(target.path()), &request)
}

/// Returns the name, route and result of each stage.
fn verdicts(gate: &Gate, target: &str, client: &str) -> Vec<String> {
    let verdict =
        |stage: Stage| format!("{} {} {}", stage.name, stage.route.as_deref().unwrap_or("-"), stage.result);
    stages(gate, target, client).into_iter().map(verdict).collect()
}

#[test]
fn stages_have_the_documented_order_also_after_a_refusal() {
    let keys = format!(
        "{AUTHORIZER}{CONSUMERS}compression = true
        cors.origins = ['*']
        headers = {{ response.a = '1', request.b = '1' }}
        error_pages.5xx = 'a.html'
        route = [{{ path_prefix = '/a', rewrite = '/b' }}]
        ask = {{ pool = 'auth', path = '/' }}
        access = 'consumers'
        respond.status = 503
        redirect_host = 'a.example'
        networks.allow = ['10.0.0.0/8']"
    );
    let gate = Example::new(&keys).file("a.html", "a").gate();
    let names: Vec<_> = stages(&gate, "/a", "192.0.2.1").iter().map(|stage| stage.name).collect();
    assert_eq!(names[..5], ["network", "redirect_host", "respond", "access", "ask"]);
    assert_eq!(
        names[5..],
        ["headers.request", "rewrite", "error_pages", "headers.response", "cors", "compression"]
    );
}

#[test]
fn exempt_challenge_has_no_stage_for_networks() {
    let path = "/.well-known/acme-challenge/a-Z_9";
    let rule = format!("path = '{path}', methods = ['GET'], acme_challenge = true, pool = 'default'");
    let gate = gate(&format!("networks.allow = ['10.0.0.0/8']\ncontent = [{{ {rule} }}]"));
    for (path, expected) in [(path, false), ("/", true)] {
        let content = Content { method: &Method::GET, path, query: "", headers: &Headers::new() };
        let target = PathAndQuery::from_static(path);
        let stages = explain_stages(&gate, &gate.match_request(&content), &anonymous(&target));
        assert_eq!(stages.iter().any(|stage| stage.name == "network"), expected, "{path}");
    }
}

#[test]
fn root_route_is_not_the_tenant() {
    let gate = gate("compression = true\nroute = [{ path_prefix = '/', respond.status = 404 }]");
    assert_eq!(verdicts(&gate, "/a", ""), ["respond / responds", "compression - applies"]);
}

#[test]
fn redirect_shows_what_it_keeps_of_the_target() {
    let gate = gate("route = [{ path_prefix = '/old', respond.redirect = 'https://b.example' }]");
    assert_eq!(stages(&gate, "/old/a?b", "")[0].detail, "status 307, to https://b.example/a?b");
}

#[test]
fn stage_names_the_route_in_which_its_table_is_written() {
    let gate = gate(
        "compression = true
        route = [{ path_prefix = '/a', cors.origins = ['*'] }, { path_prefix = '/a/b', headers.request.a = '1' }]",
    );
    assert_eq!(
        verdicts(&gate, "/a/b/c", ""),
        ["headers.request /a/b applies", "cors /a applies", "compression - applies"]
    );
}

#[test]
fn similar_route_adds_its_restrictions_and_inherited_tables_appear_once() {
    let gate = gate(&format!(
        "{CONSUMERS}access = 'anyone'\nnetworks.deny = ['::1']
        route = [{{ path_prefix = '/admin', access = 'consumers', cors.origins = ['*'] }}]"
    ));
    assert_eq!(
        verdicts(&gate, "/Admin", "192.0.2.1"),
        ["network - passes", "access - passes", "access /admin refuses"]
    );
}

#[test]
fn response_of_a_similar_route_is_shown_only_if_it_restricts() {
    let gate = gate(
        "route = [{ path_prefix = '/a', respond.status = 200 }, { path_prefix = '/b', respond.status = 403 }]",
    );
    assert_eq!(verdicts(&gate, "/a", ""), ["respond /a responds"]);
    assert!(verdicts(&gate, "/A", "").is_empty());
    assert_eq!(verdicts(&gate, "/B", ""), ["respond /b responds"]);
}

#[test]
fn excepted_client_passes_the_response() {
    let gate = gate("respond = { status = 503, except = ['10.0.0.0/8'] }");
    assert_eq!(verdicts(&gate, "/", "10.0.0.1"), ["respond - passes"]);
    assert_eq!(verdicts(&gate, "/", ""), ["respond - responds"]);
}

#[test]
fn refusal_by_networks_names_its_cause() {
    let keys = "networks.allow = ['10.0.0.0/8']\nnetworks.deny = ['10.0.0.1', 'file:bad.txt']";
    let gate = Example::new(keys).file("bad.txt", "# scanners\n\n10.0.0.2").gate();
    for (client, cause) in
        [("10.0.0.1", "line 2"), ("10.0.0.2", "bad.txt:3"), ("192.0.2.1", "not in `allow`"), ("", "unknown")]
    {
        let stage = stages(&gate, "/", client).remove(0);
        assert!(stage.result == "refuses" && stage.detail.contains(cause), "{client}: {stage:?}");
    }
}

#[test]
fn values_of_headers_are_not_revealed() {
    let gate = gate("headers.request = { authorization = 'Bearer secret', cookie = false }");
    assert_eq!(stages(&gate, "/", "")[0].detail, "sets authorization, removes cookie");
}

#[test]
fn rewrite_shows_the_target_of_the_backend() {
    let gate = gate("route = [{ path_prefix = '/api', rewrite = '/v2' }]");
    assert!(stages(&gate, "/api/orders?page=2", "")[0].detail.ends_with(" /v2/orders?page=2"));
}

#[test]
fn access_is_explained_with_the_assumed_consumer_scopes_and_claims() {
    let gate = gate(&format!("{CONSUMERS}access = {{ scopes = ['read'], claims.plan = 'gold' }}"));
    let reason = |request: Hypothesis<'_>| explain_access(&gate, &gate.match_routes("/"), &request);
    let target = PathAndQuery::from_static("/");
    let scopes = ["read".into()];
    let claims = [("plan".into(), json!("gold"))];
    let complete = Hypothesis {
        consumer: gate.consumers.named("staff"),
        scopes: &scopes,
        claims: &claims,
        ..anonymous(&target)
    };
    assert_eq!(reason(complete), None);
    assert_eq!(reason(Hypothesis { scopes: &[], ..complete }), Some(Reason::ConsumerNotPermitted));
    assert_eq!(reason(Hypothesis { claims: &[], ..complete }), Some(Reason::ConsumerNotPermitted));
    assert_eq!(reason(Hypothesis { consumer: None, ..complete }), Some(Reason::ConsumerUnknown));
}
