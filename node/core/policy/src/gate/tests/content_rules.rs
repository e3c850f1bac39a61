//! Tests the matches and policies of content rules, alone and together with those of tenants and routes.

use http::uri::Authority;

use super::*;
use crate::document::changes::Effect::{self, Narrows, Neutral, Opens};
use crate::document::changes::{changes, widens, widens_or_opens};
use crate::document::testing::{Example, assert_accepted, assert_limit, assert_rejected, lines};
use crate::policy::RequestLimits;

/// Returns the gate of a tenant with these keys and rules. Those that neither respond nor split use the unnamed pool.
fn with_rules(keys: &str, rules: &[&str]) -> Arc<Gate> {
    gate_with_files(&document(keys, rules), &[])
}

fn document(keys: &str, rules: &[&str]) -> String {
    let rule = |rule: &&str| {
        let has_target = rule.contains("respond") || rule.contains("split");
        format!("{{ {rule}{} }}", if has_target { "" } else { ", pool = 'default'" })
    };
    format!("{keys}\ncontent = [{}]", rules.iter().map(rule).collect::<Vec<_>>().join(", "))
}

fn request<'a>(target: &'a str, headers: &'a Headers) -> Content<'a> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Content { method: &http::Method::GET, path, query, headers }
}

fn location(rule: &str, url: &str) -> String {
    let gate = with_rules("", &[rule]);
    let uri: http::Uri = url.parse().unwrap();
    let headers = Headers::new();
    let rule = gate.match_request(&request(uri.path(), &headers)).rule.unwrap();
    let is_secure = uri.scheme_str() == Some("https");
    let url =
        RequestUrl { is_secure, authority: uri.authority().unwrap(), target: uri.path_and_query().unwrap() };
    text(&own_response(&gate, Answer::RuleRespond(rule), url, &headers).headers, "location")
        .unwrap()
        .to_owned()
}

#[test]
fn firewall_of_a_rule_covers_other_spellings_and_weakens_no_inherited_one() {
    let firewall = |keys: &str, rule: &str, path: &str| {
        let gate = with_rules(keys, &[&format!("path_prefix = '/a', {rule}"), "path_prefix = '/'"]);
        let matched = gate.match_request(&request(path, &Headers::new()));
        let found = gate.waf(&matched).map(|waf| (waf.blocks, waf.skip_rules.len()));
        assert!(gate.has_waf() && gate.is_guarded(&matched) == found.is_some());
        found
    };
    let tuned = "waf.skip_rules = [942100]";
    assert_eq!(
        ["/a/b", "/A", "/b"].map(|path| firewall("", tuned, path)),
        [Some((true, 1)), Some((true, 1)), None]
    );
    for rule in [tuned, "waf.mode = 'detect'"] {
        assert_eq!(firewall("waf = true", rule, "/a"), Some((true, 0)));
    }
    assert_rejected(&document("waf = true", &["path = '/a', waf = false"]), "cannot turn `waf` off");
}

#[test]
fn all_matches_of_a_rule_must_apply() {
    let gate = with_rules(
        "",
        &[
            "path = '/one', scheme = 'https', header = [{ name = 'a', value = 'x y' }, { name = 'B', value = '2' }], \
           query = [{ name = 'p', value = '1' }, { name = 'q', value = 'a%20b' }], respond.status = 204",
        ],
    );
    let all = [("x-forwarded-proto", "https"), ("a", "x y"), ("b", "2")];
    let matches = |target, headers| gate.match_request(&request(target, &lines(headers))).rule.is_some();
    assert!(matches("/one?q=a+b&p=1", &all[..]));
    for target in ["/one/?q=a+b&p=1", "/One?q=a+b&p=1", "/one/x?q=a+b&p=1", "/one?p=1", "/one?q=A+b&p=1"] {
        assert!(!matches(target, &all[..]), "{target}");
    }
    assert!(!matches("/one?q=a+b&p=1", &all[1..]) && !matches("/one?q=a+b&p=1", &all[..2]));
}

#[test]
fn redirect_keeps_the_parts_that_it_does_not_name() {
    for (parts, url, expected) in [
        ("scheme = 'https'", "http://a.example:8080/old/x?q", "https://a.example/old/x?q"),
        ("host = 'b.example'", "http://a.example:8080/old", "http://b.example:8080/old"),
        ("host = 'b.example'", "https://a.example:443/old/", "https://b.example/old/"),
        ("port = 80", "http://a.example:8080/old", "http://a.example/old"),
        ("port = 80", "https://a.example/old", "https://a.example:80/old"),
        ("scheme = 'https', port = 8443", "http://[::1]/old", "https://[::1]:8443/old"),
        ("path = '/new/'", "http://a.example/old/x?q", "http://a.example/new/?q"),
        ("prefix = '/new/'", "http://a.example/old/x?q", "http://a.example/new/x?q"),
        ("trailing_slash = true", "http://a.example/old/x?q", "http://a.example/old/x/?q"),
        ("trailing_slash = false", "http://a.example/old/x%2f/?q/", "http://a.example/old/x?q/"),
        ("prefix = '/', trailing_slash = false", "http://a.example/old/", "http://a.example/"),
        ("prefix = '/'", "http://a.example/old", "http://a.example/"),
    ] {
        assert_eq!(
            location(&format!("path_prefix = '/old', respond.redirect = {{ {parts} }}"), url),
            expected
        );
    }
}

#[test]
fn rule_changes_the_request_but_not_what_the_tenant_sets() {
    let gate = with_rules(
        "headers.request.x-plan = 'free'\nroute = [{ path_prefix = '/a', rewrite = '/route' }]",
        &[
            "path = '/a/whole', rewrite = { path = '/index', host = 'b.example:81' }",
            "path_prefix = '/a/b', rewrite = '/v2'",
            "path_prefix = '/a', headers.request = { x-plan = 'gold', x-more.append = '2', x-gone = false }",
        ],
    );
    let sent = |target: &'static str| {
        let mut headers = lines(&[("x-more", "1"), ("x-gone", "1")]);
        let routes = gate.match_request(&request(target, &headers));
        let mut authority = Authority::from_static("a.example");
        let mut target = PathAndQuery::from_static(target);
        let rule = gate.rule(&routes).unwrap();
        prepare_with_rule(gate.route(routes.exact), rule, &mut authority, &mut target, &mut headers);
        (format!("{authority}{target}"), headers)
    };
    assert_eq!(sent("/a/whole?q").0, "b.example:81/index?q");
    assert_eq!(sent("/a/b/c%2Fd?q").0, "a.example/v2/c%2Fd?q");
    let (url, headers) = sent("/a/c");
    assert_eq!(url, "a.example/route/c");
    assert_eq!((text(&headers, "x-plan"), text(&headers, "x-gone")), (Some("free"), None));
    assert_eq!(headers.get_all("x-more").collect::<Vec<_>>(), [b"1", b"2"]);
}

#[test]
fn restrictions_of_rules_add_to_the_others() {
    let gate = with_rules(
        &format!(
            "{CONSUMERS}access = 'anyone'\nroute = [{{ path_prefix = '/internal', access = 'consumers' }}]"
        ),
        &[
            "path_prefix = '/internal', access = 'anyone'",
            "path_prefix = '/door', rewrite = '/internal'",
            "path_prefix = '/admin', access = 'consumers'",
            "path = '/office', networks.allow = ['10.0.0.0/8']",
            "path_prefix = '/closed', respond.status = 503",
            "path_prefix = '/broken', respond.status = 500",
            "path_prefix = '/admin.css'",
            "path_prefix = '/'",
        ],
    );
    for (paths, expected) in [
        ("/internal /door/x /admin/x /Admin /admin.json", "consumer-unknown: missing"),
        ("/office /office/ /OFFICE", "network-not-permitted"),
        ("/closed /Closed", "503"),
        ("/broken", "500"),
        ("/ /office/x /Broken /admin.css", "anonymous"),
        ("/admin;v=1 /x/../admin", "bad-request"),
    ] {
        for path in paths.split(' ') {
            assert_eq!(outcome(&gate, &format!("GET {path}"), &[]), expected, "{path}");
        }
    }
    assert_eq!(outcome(&gate, "GET /admin", &[("x-api-key", "app-key")]), "app");
}

#[test]
fn restriction_by_regex_covers_other_spellings() {
    let gate = with_rules(
        "",
        &[
            r"path_regex = '\.css$'",
            r"path_regex = '^/repos/[^/]+/keys$|\.php$', respond.status = 403",
            "path_prefix = '/repos'",
        ],
    );
    for (paths, expected) in [
        ("/repos/a/keys //repos/a/%6Beys /Repos/a/KEYS /repos/a/keys/ /repos/a/keys.tar.gz", "403"),
        ("/repos./a/keys%20 /a.php /a.PHP. /a.php.txt", "403"),
        ("/ /repos/a /repos/a/keys2 /repos/a/b/keys /a.phpx /a.css", "anonymous"),
        ("/repos/a/keys;.css /repos/a/x/../keys", "bad-request"),
    ] {
        for path in paths.split(' ') {
            assert_eq!(outcome(&gate, &format!("GET {path}"), &[]), expected, "{path}");
        }
    }
}

#[test]
fn encoded_slash_neither_escapes_a_restriction_nor_enters_an_exception() {
    let gate = with_rules(
        "",
        &[
            "path_regex = '/health$'",
            "path_regex = '^/repos/[^/]+/keys', respond.status = 403",
            "path_prefix = '/staff', respond.status = 403",
        ],
    );
    let is_ambiguous = |sent: &str| {
        let (read, headers) = (path::read(sent).unwrap(), Headers::new());
        let content = request(&read.path, &headers);
        gate.has_ambiguous_slash(sent, &content, &gate.match_request(&content))
    };
    assert_eq!(["/repos/a%2fb/keys", "/staff/a%2Fhealth"].map(is_ambiguous), [true; 2]);
    assert_eq!(["/repos/a%2Fb/tags", "/staff/a%2Fb", "/repos/a%20b/keys"].map(is_ambiguous), [false; 3]);
}

#[test]
fn regex_matches_any_line_of_a_header_and_a_missing_one_as_empty() {
    let gate = with_rules("", &["header = { name = 'a', regex = '(?i)bot$|^$' }, respond.status = 403"]);
    let matches = |values: &[&str]| {
        let headers: Headers = values.iter().map(|value| ("a", *value)).collect();
        gate.match_request(&request("/", &headers)).rule.is_some()
    };
    assert!(matches(&["A-Bot "]) && matches(&["browser", "bot"]) && matches(&[]));
    assert!(!matches(&["bottle"]));
}

#[test]
fn regex_matches_the_decoded_value_of_a_parameter() {
    let gate = with_rules("", &["query = { name = 'a', regex = '^(b c)?$' }, respond.status = 403"]);
    let matches = |target: &str| gate.match_request(&request(target, &Headers::new())).rule.is_some();
    assert_eq!(["/?a=1&%61=%62+c", "/?a", "/?b=1", "/?a=1"].map(matches), [true, true, true, false]);
}

#[test]
fn regex_that_matches_no_path_is_a_warning() {
    let messages = |regex: &str| {
        let rule = format!("path_prefix = '/a', path_regex = '{regex}'");
        Example::new(&document("", &[&rule])).messages()
    };
    for regex in [r"~* \.php$", r"\\.php$", r"b\?c=", "^a", "^/b"] {
        assert_eq!(messages(regex), "this expression matches no ordinary path", "{regex}");
    }
    assert_eq!([r"\.php$", "^/a$", "b%20c"].map(messages), [""; 3]);
}

#[test]
fn mistakes_in_regular_expressions_are_reported() {
    for (rule, expected) in [
        ("path = '/a', path_regex = 'a'", "`path` and `path_regex`"),
        ("path_regex = 'a(b'", "unclosed group, at character 2"),
        ("path_regex = '^/(?!api)'", "look-around"),
        ("path_regex = '\u{e4}'", "visible ASCII"),
        ("path_regex = '(?iu)a'", "not Unicode"),
        ("path_regex = 'a|(?u:b)'", "not Unicode"),
        (r"path_regex = '\<script'", "differ between dialects"),
        ("path_regex = 'a.{40}$'", "too complex"),
        ("path_regex = 'a{1000}{1000}{1000}'", "too complex"),
        ("header = { name = 'a', value = 'b', regex = 'b' }", "only one of"),
    ] {
        assert_rejected(&document("", &[rule]), expected);
    }
    assert_limit("content = [..]", "{ path_regex = '^/#$', pool = 'default' }", 64);
}

#[test]
fn only_the_exact_challenge_skips_inherited_networks_and_authentication() {
    use crate::document::testing::{AUTHORIZER, CONSUMERS};

    let path = "/.well-known/acme-challenge/a-Z_9";
    let rule = format!("path = '{path}', methods = ['GET'], acme_challenge = true");
    let get = format!("GET {path}");
    let private = "networks.allow = ['10.0.0.0/8']";
    let rewriting = format!("{private}\nroute = [{{ path_prefix = '/.well-known', rewrite = '/a' }}]");
    for gate in [with_rules(&rewriting, &[&rule]), with_rules("", &[&format!("{rule}, {private}")])] {
        assert_eq!(outcome(&gate, &get, &[]), "network-not-permitted");
    }
    for keys in [private.to_owned(), format!("{CONSUMERS}access = 'consumers'")] {
        let gate = crate::document::testing::gate(&document(&keys, &[&rule]));
        assert_eq!(outcome(&gate, &get, &[]), "anonymous");
        for line in
            [format!("POST {path}"), format!("{get}/a"), format!("{get}0"), format!("GET /a/..{path}")]
        {
            assert_ne!(outcome(&gate, &line, &[]), "anonymous", "{line}");
        }
    }
    let asking = format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/' }}");
    let gate = crate::document::testing::gate(&document(&asking, &[&rule]));
    let asks = |path| gate.ask(&gate.match_request(&request(path, &Headers::new()))).is_some();
    assert_eq!([path, "/"].map(asks), [false, true]);
    for wider in [
        rule.replace("path =", "path_prefix ="),
        rule.replace("a-Z_9", "a/b"),
        rule.replace("'GET'", "'GET', 'PUT'"),
        format!("{rule}, rewrite.path = '/a'"),
    ] {
        assert_rejected(&document("", &[&wider]), "more than one challenge");
    }
}

#[test]
fn lower_limit_counts() {
    let gate = with_rules("", &["limits = { body_bytes_max = 100, request_timeout = '1s' }"]);
    let routes = gate.match_request(&request("/", &Headers::new()));
    let limits = gate.limits(&routes, RequestLimits { body_bytes_max: Some(10), request_timeout: None });
    assert_eq!(
        (limits.body_bytes_max, limits.request_timeout),
        (Some(10), Some(std::time::Duration::from_secs(1)))
    );
}

#[test]
fn preflight_is_answered_by_the_rule_of_the_method_that_it_announces() {
    let cors = "origins = ['https://**.b.example'], methods = ['PUT', 'GET'], headers = ['X-A']";
    let gate = with_rules("", &[&format!("methods = ['PUT'], cors = {{ {cors} }}")]);
    let answer = |origin| {
        let headers = [("origin", origin), ("access-control-request-method", "PUT")];
        let Passage::Answered(response) = pass(&gate, "OPTIONS /", &headers) else { panic!("no answer") };
        ["methods", "headers"].map(|name| {
            text(&response.headers, &format!("access-control-allow-{name}")).unwrap_or("-").to_owned()
        })
    };
    assert_eq!(answer("https://x.y.b.example"), ["PUT, GET", "x-a"]);
    for origin in ["https://b.example", "https://xb.example", "http://x.b.example", "https://x/.b.example"] {
        assert_eq!(answer(origin), ["-", "-"], "{origin}");
    }
}

#[test]
fn serving_node_follows_the_edge_only_if_it_has_the_same_rules() {
    let rules = ["header = { name = 'x-a', value = '1' }", "networks.allow = ['10.0.0.0/8']"];
    let edge = with_rules("", &rules);
    let mut relayed = Headers::new();
    let selected = edge.match_request(&request("/", &lines(&[("x-a", "1")])));
    edge.attest_rule(&selected, &mut relayed);
    assert_eq!(edge.match_request(&request("/", &relayed)), selected);
    assert!(!edge.has_other_rules_than_edge(&relayed));

    let other = with_rules("", &rules[1..]);
    assert!(other.has_other_rules_than_edge(&relayed));
    let routes = other.match_request(&request("/", &relayed));
    let screened = ["10.0.0.1", "192.0.2.1"].map(|client| {
        screen_unattested(&other, &routes, client.parse().ok(), crate::policy::FeedLists::NONE)
    });
    assert_eq!(screened, [Ok(false), Err(Reason::PolicySkew)]);
}

#[test]
fn lifting_a_restriction_of_a_rule_needs_no_stages_but_is_no_rollback() {
    let loaded = |keys: &str, rules: &[&str]| load(&document(keys, rules), &[]).unwrap();
    let effects = |before, after| changes(before, after).iter().map(|change| change.effect).min();
    let closed = "name = 'a', path_prefix = '/a', networks.allow = ['10.0.0.0/8']";
    let open = loaded("", &["name = 'a', path_prefix = '/a'"]);
    let strict = [
        loaded("", &[closed]),
        loaded("budgets.a = { rate = '1/s', rule = 'a' }", &["name = 'a', path_prefix = '/a'"]),
    ];
    for strict in &strict {
        assert_eq!([effects(&open, strict), effects(strict, &open)], [Some(Narrows), Some(Opens)]);
        assert!(!widens(strict, &open) && widens_or_opens(strict, &open));
    }
    let others: [(&[&str], Effect); 3] = [
        (&["path_prefix = '/a/public'", closed], Opens),
        (&["path_prefix = '/b', rewrite = '/'", closed], Neutral),
        (&[closed, "path_prefix = '/a', rewrite = '/'"], Neutral),
    ];
    let others = others.map(|(rules, effect)| (loaded("", rules), effect));
    for (after, expected) in &others {
        assert_eq!(effects(&strict[0], after), Some(*expected));
    }
}

#[test]
fn mistakes_in_rules_are_reported() {
    for (rule, expected) in [
        ("path = '/a', path_prefix = '/a'", "`path` and `path_prefix`"),
        ("respond.status = 500, pool = 'default'", "reach no pool"),
        ("respond = { status = 503, except = ['10.0.0.0/8'] }", "sends requests nowhere"),
        ("fail.weight = 1", "share of a `split`"),
        ("ask = false", "cannot turn `ask` off"),
        ("headers.request = false", "cannot turn `headers` off"),
        ("rewrite = {}", "changes no part"),
        ("rewrite = { prefix = '/a', path = '/b' }", "only one of"),
        ("rewrite.host = 'user@a.example'", "expected a host"),
        ("respond.redirect.host = 'a.example:1'", "without a port"),
        ("header = []", "at least one item"),
    ] {
        assert_rejected(&document("", &[rule]), expected);
    }
    assert_rejected("budgets.a = { rate = '1/s', rule = 'none' }", "unknown rule `none`");
    assert_accepted(&document("", &["split.default = 1, fail = { weight = 1, status = 503 }"]));
    assert_limit("content = [{ pool = 'default', header = [..] }]", "{ name = 'x-#', value = 'a' }", 16);
}
