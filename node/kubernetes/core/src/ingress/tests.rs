//! Ingresses with the rules and notes that they become.

use serde_json::{Value, json};

use super::*;
use crate::model::{Action, Kind, PathMatch, Pool, Rule, Scheme};

/// Returns an Ingress of the default class with paths of `a.example` that lead to the Service of its name.
fn ingress(name: &str, annotations: &[(&str, &str)], paths: &[&str]) -> Value {
    let annotations: Value = annotations
        .iter()
        .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), *value))
        .collect();
    let backend = json!({ "service": { "name": name, "port": { "number": 80 } } });
    let path = |path: &&str| {
        let kind = if path.contains(['(', '$', '*', '[']) { "ImplementationSpecific" } else { "Prefix" };
        json!({ "path": path, "pathType": kind, "backend": backend })
    };
    json!({
        "metadata": { "namespace": "shop", "name": name, "annotations": annotations },
        "spec": { "rules": [{ "host": "a.example", "http": { "paths": paths.iter().map(path).collect::<Value>() } }] },
    })
}

fn translated(ingresses: &[Value]) -> Routing {
    let settings = Settings::default();
    let mut resources = Resources::default();
    resources.is_partial = true;
    let class = json!({
        "metadata": { "annotations": { "ingressclass.kubernetes.io/is-default-class": "true" } },
        "spec": { "controller": settings.controller_name },
    });
    resources.set(Kind::IngressClass, Name::new("", "ours"), Some(class)).unwrap();
    for ingress in ingresses {
        let [namespace, name] = ["namespace", "name"].map(|key| ingress["metadata"][key].as_str().unwrap());
        resources.set(Kind::Ingress, Name::new(namespace, name), Some(ingress.clone())).unwrap();
    }
    let mut routing = Routing::default();
    translate(&resources, &settings, &mut routing);
    routing
}

fn pool(rule: &Rule) -> &Pool {
    let Action::Forward(shares) = &rule.action else { panic!("{rule:?}") };
    shares[0].pool.as_ref().unwrap()
}

/// Returns each rule as its path, `=` before an exact one, with its rewrite or 503.
fn described(routing: &Routing) -> String {
    let describe = |rule: &Rule| {
        let path = match &rule.condition.path {
            PathMatch::Exact(path) => format!("={path}"),
            PathMatch::Prefix(path) => path.clone(),
            PathMatch::Rest => "rest".to_owned(),
        };
        let path = rule.condition.path_regex.clone().unwrap_or(path);
        match (&rule.action, rule.policies.get("rewrite")) {
            (Action::Close(status), _) => format!("{path} {status}"),
            (_, Some(rewrite)) => format!("{path} {}", rewrite.to_string().replace(['"', '{', '}'], "")),
            (_, None) => path,
        }
    };
    routing.rules.iter().map(describe).collect::<Vec<_>>().join(", ")
}

#[test]
fn field_of_the_class_comes_before_the_annotation_and_both_before_the_default() {
    for (field, annotation, is_served) in [
        (None, None, true),
        (Some("ours"), Some("nginx"), true),
        (Some("nginx"), Some("ours"), false),
        (None, Some("ours"), true),
        (None, Some("nginx"), false),
    ] {
        let mut web = ingress("web", &[], &["/"]);
        web["spec"]["ingressClassName"] = field.into();
        if let Some(class) = annotation {
            web["metadata"]["annotations"]["kubernetes.io/ingress.class"] = class.into();
        }
        assert_eq!(translated(&[web]).rules.len(), usize::from(is_served), "{field:?} {annotation:?}");
    }
}

#[test]
fn regular_expressions_are_translated_or_close_what_they_can_match() {
    for (path, target, expected) in [
        ("/a(/|$)(.*)", "/$2", "/a prefix:/"),
        ("/a(/|$)(.*)", "/v2/$2", "=/a path:/v2/, /a prefix:/v2"),
        ("/a(/|$)(.*)", "/v2$1$2", "/a prefix:/v2"),
        ("/a/(.*)", "/$1", "/a prefix:/"),
        ("^/a\\.b/?(.*)$", "/$1", "/a.b prefix:/"),
        ("/(.*)", "/$1", "/"),
        ("/()(.*)", "/app/$2", "/ prefix:/app"),
        ("/a(/.*)", "$1", "/a prefix:/"),
        ("/a", "/", "/a path:/"),
        ("/", "/", "/"),
        ("/a", "/$2", "/a path:/"),
        ("/a$", "/b", "=/a path:/b"),
        ("/(a|b)/.*", "", "/a, /b"),
        ("/(a|b)/(.*)", "/$2$3", "(?i)^/(a|b)/(.*) path:/$2"),
        ("/a(/|$)(.*)", "/$1", "(?i)^/a(/|$)(.*) path:/$1"),
        ("/a/(.*)", "/index.php?p=$1", "(?i)^/a/(.*) path:/index.php?p=$1"),
        ("/api/v[0-9]+/x", "", "(?i)^/api/v[0-9]+/x"),
        ("/(a|b)/(.*)", "/$host", "/a 503, /b 503"),
        ("/api/v(?!0)/x", "", "/api 503"),
        ("/api/?(?!a)", "", "/ 503"),
        ("/api/(?!a)|/b", "", "/ 503"),
        ("/a/b//c", "", "/a/b 503"),
    ] {
        let routing =
            translated(&[ingress("web", &[("use-regex", "true"), ("rewrite-target", target)], &[path])]);
        assert_eq!(described(&routing), expected, "{path} to {target}");
    }
}

#[test]
fn annotation_closes_paths_only_if_it_may_restrict_access() {
    for (name, value, reason) in [
        ("configuration-snippet", "auth_basic on;", Some("PathsClosed")),
        ("configuration-snippet", "expires 1h;", Some("DifferentBehaviour")),
        ("upstream-vhost", "$http_x_target", Some("PathsClosed")),
        ("auth-type", "digest", Some("PathsClosed")),
        ("auth-signin", "https://sso.example", Some("PathsClosed")),
        ("auth-url", "https://sso.example/check", Some("PathsClosed")),
        ("auth-url", "http://auth.other.svc/check", Some("PathsClosed")),
        ("auth-url", "http://sso.shop.svc/api/authz/auth-request?a=b", None),
        ("auth-url", "http://sso.shop.svc/outpost.goauthentik.io/auth/nginx", None),
        ("auth-url", "http://sso.shop.svc/api/authz/forward-auth", None),
        ("enable-modsecurity", "true", Some("PathsClosed")),
        ("whitelist-source-range", "10.0.0.0/8; 10.1.0.0/33", Some("PathsClosed")),
        ("whitelist-source-range", "", Some("PathsClosed")),
        ("whitelist-source-ranges", "10.0.0.0/8", Some("PathsClosed")),
        ("custom-http-errors", "404", Some("IgnoredAnnotation")),
        ("proxy-body-size", "large", Some("IgnoredAnnotation")),
        ("enable-modsecurity", "false", None),
        ("enable-global-auth", "false", None),
        ("proxy-buffer-size", "8k", None),
        ("cors-allow-origin", "*", None),
    ] {
        let routing =
            translated(&[ingress("web", &[(name, value)], &["/a"]), ingress("other", &[], &["/b"])]);
        assert_eq!(routing.notes.iter().map(|note| note.reason).max(), reason, "{name}");
        assert_eq!(
            described(&routing),
            if reason == Some("PathsClosed") { "/b, /a 503" } else { "/b, /a" },
            "{name}"
        );
    }
}

#[test]
fn modsecurity_with_the_core_rule_set_becomes_the_firewall_of_its_own_paths() {
    let include = "Include /etc/nginx/owasp-modsecurity-crs/nginx-modsecurity.conf";
    let tuned = format!(
        "{include}\n# Mine\nSecRuleEngine On\nSecRuleRemoveById 942100 \"941000-941999\"\nSecAuditLog /dev/stdout"
    );
    for (is_enabled, has_rules, snippet, expected) in [
        ("true", "true", "", Some(json!({"mode": "detect"}))),
        ("true", "true", "SecRuleEngine On", Some(json!({"mode": "block"}))),
        (
            "",
            "true",
            "secruleengine on\nSecRequestBodyAccess Off",
            Some(json!({"mode": "block", "body": false})),
        ),
        ("true", "", &tuned, Some(json!({"mode": "block", "skip_rules": [942_100, "941000-941999"]}))),
        ("true", "true", "SecRuleEngine Off", Some(Value::Null)),
        ("false", "true", "SecRule ARGS \"x\" \"id:1,deny\"", Some(Value::Null)),
        ("true", "true", "SecRuleEngine On\nSecRule ARGS \"x\" \"id:1,deny\"", None),
        ("true", "true", "SecRuleRemoveById all", None),
        ("true", "true", "Include /etc/nginx/own.conf", None),
        ("true", "", "SecRuleEngine On", None),
        ("yes", "true", "", None),
    ] {
        let annotations = [
            ("enable-modsecurity", is_enabled),
            ("enable-owasp-core-rules", has_rules),
            ("modsecurity-snippet", snippet),
        ];
        let routing = translated(&[ingress("web", &annotations, &["/a"]), ingress("other", &[], &["/b"])]);
        let firewall =
            |rule: &Rule| (!rule.is_closed()).then(|| rule.policies.get("waf").cloned().unwrap_or_default());
        assert_eq!(
            routing.rules.iter().map(firewall).collect::<Vec<_>>(),
            [Some(Value::Null), expected],
            "{snippet}"
        );
    }
    let unreadable = [("ssl-passthrough", "true"), ("enable-owasp-core-rules", "true")];
    assert_eq!(described(&translated(&[ingress("web", &unreadable, &["/"])])), "/ 503");
}

#[test]
fn restricted_path_that_cannot_be_translated_is_not_served_by_an_open_ingress() {
    let pattern = |annotations: &[(&str, &str)]| {
        described(&translated(&[
            ingress("open", &[], &["/"]),
            ingress("staff", annotations, &["/[ab]dmin(?!x)"]),
        ]))
    };
    assert_eq!(pattern(&[("use-regex", "true")]), "/, / 503");
    assert_eq!(pattern(&[("use-regex", "true"), ("whitelist-source-range", "10.0.0.1")]), "/ 503, / 503");
}

#[test]
fn restricted_expression_closes_the_shorter_paths_that_it_may_take_requests_from() {
    for (pattern, open, is_closed) in [
        ("/.*/admin", "/api", true),
        ("/api/v[0-9]+/admin", "/api/v1", true),
        ("/api/v[0-9]+/admin", "/api/docs", false),
        ("/api/v[0-9]+/admin", "/shop", false),
        ("/.*/admin", "/longer/than/it", false),
    ] {
        let annotations = [("use-regex", "true"), ("whitelist-source-range", "10.0.0.1")];
        let routing = translated(&[
            ingress("open", &[], &[open]),
            ingress("staff", &annotations, &[&format!("{pattern}(?!x)")]),
        ]);
        assert_eq!(routing.rules[0].action == Action::Close(503), is_closed, "{pattern} and {open}");
    }
}

#[test]
fn narrower_path_warns_of_the_restrictions_that_others_lose() {
    for (restriction, is_warned) in [("whitelist-source-range", true), ("limit-whitelist", false)] {
        let annotations = [("use-regex", "true"), (restriction, "10.0.0.1")];
        let routing = translated(&[ingress("staff", &annotations, &["/admin.*"])]);
        assert_eq!(routing.notes[0].message.contains("lose its restrictions"), is_warned);
    }
}

#[test]
fn challenge_passes_the_redirect_and_the_password_of_its_own_ingress() {
    let annotations = [("auth-type", "basic"), ("auth-secret", "users"), ("backend-protocol", "HTTPS")];
    let mut web = ingress("web", &annotations, &["/", "/.well-known/acme-challenge/token"]);
    web["spec"]["tls"] = json!([{ "hosts": ["a.example"], "secretName": "missing" }]);
    web["spec"]["rules"][0]["http"]["paths"][1]["backend"]["service"]["name"] =
        "cm-acme-http-solver-x".into();
    let routing = translated(&[web]);
    let [redirect, main, challenge] = &routing.rules[..] else { panic!("{routing:?}") };
    assert_eq!(redirect.condition.scheme, Some(Scheme::Http));
    assert!(main.policies.contains_key("access"));
    assert_eq!(pool(main).settings["tls"], json!({ "name": "web.shop.svc", "verify": false }));
    assert!(
        challenge.condition.scheme.is_none()
            && challenge.policies.is_empty()
            && pool(challenge).settings.is_empty()
    );
}

#[test]
fn canary_has_the_restrictions_of_its_main_ingress_and_gets_nothing_if_it_has_more() {
    let main = ingress("web", &[("whitelist-source-range", "10.1.2.3/8")], &["/"]);
    let selection = [("canary", "true"), ("canary-by-header", "X-New"), ("canary-weight", "10")];
    let routing = translated(&[main.clone(), ingress("new", &selection, &["/"])]);
    let backends: Vec<_> = routing.rules.iter().map(|rule| pool(rule).backend.as_str()).collect();
    assert_eq!(backends, ["kubernetes:shop/new", "kubernetes:shop/web", "kubernetes:shop/web"]);
    assert!(routing.rules.iter().all(|rule| rule.policies["networks"] == json!({ "allow": ["10.0.0.0/8"] })));

    let stricter = ingress("new", &[&selection[..], &[("auth-type", "basic")]].concat(), &["/"]);
    let mut foreign = ingress("new", &selection, &["/"]);
    foreign["metadata"]["namespace"] = "other".into();
    for canary in [stricter, foreign] {
        let routing = translated(&[main.clone(), canary]);
        assert_eq!((routing.rules.len(), routing.notes[0].reason), (1, "NotServed"));
    }
}

#[test]
fn authorizer_at_the_own_host_is_the_backend_of_that_path() {
    for (written, sign_in) in [
        ("https://$host/oauth2/start?rd=$escaped_request_uri", "/oauth2/start?rd="),
        ("https://sso.example/start?rd=https%3A%2F%2F$host$request_uri", "https://sso.example/start?rd="),
        ("https://a.example/start?rd=$escaped_request_uri", "/start?rd="),
        ("https://sso.example?a=b", "https://sso.example/?a=b&rd="),
        ("https://sso.example?rm=$request_method", "https://sso.example/?rm=GET&rd="),
    ] {
        let annotations = [("auth-url", "https://$host/oauth2/auth"), ("auth-signin", written)];
        let web = ingress("app", &annotations, &["/"]);
        assert_eq!(described(&translated(std::slice::from_ref(&web))), "/ 503");
        let routing = translated(&[web, ingress("proxy", &[], &["/oauth2"])]);
        let rule = &routing.rules[0];
        assert_eq!(rule.pools[0].backend, "kubernetes:shop/proxy");
        assert_eq!(
            rule.policies["ask"],
            json!({ "pool": rule.pools[0].name(), "path": "/oauth2/auth", "headers": [], "sign_in": sign_in })
        );
    }
}

#[test]
fn redirect_keeps_the_path_only_with_request_uri() {
    for (url, redirect) in [
        ("https://b.example", json!({ "scheme": "https", "host": "b.example", "path": "/" })),
        (
            "https://b.example:8443$request_uri",
            json!({ "scheme": "https", "host": "b.example", "port": 8443 }),
        ),
        ("$scheme://$host/old$request_uri", json!({ "prefix": "/old/a" })),
        ("https://b.example/?from=a", json!("https://b.example/?from=a")),
    ] {
        let routing = translated(&[ingress("web", &[("permanent-redirect", url)], &["/a"])]);
        assert_eq!(routing.rules[0].action, Action::Respond(json!({ "status": 301, "redirect": redirect })));
    }
}
