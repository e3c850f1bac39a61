//! Snippets, client certificates, aliases and regular expressions, with the documents that they become.

use super::neighbours::{ingress, two_plans};
use super::*;

/// Returns a cluster whose Ingress `shop/a` serves `/` of `a.test`.
fn annotated(annotations: &[(&str, &str)]) -> Cluster {
    let mut cluster = two_plans();
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], annotations));
    cluster
}

fn first_rule(snippet: &str) -> Value {
    annotated(&[("configuration-snippet", snippet)]).document("a.test")["content"][0].clone()
}

#[test]
fn snippet_changes_headers() {
    let rule = first_rule(
        r#"more_set_headers "A: x; {y}" 'Server: '; # deny all;
        add_header B 1; add_header B 2 always;
        proxy_hide_header C; add_header C "3";
        proxy_set_header Upgrade $http_upgrade;
        proxy_set_header Origin "";
        proxy_set_header D ${service_name}.$namespace:$service_port;
        proxy_set_header E "$ingress_name $request_uri";"#,
    );
    assert_eq!(
        rule["headers"]["response"],
        json!({"a": "x; {y}", "server": false, "b": {"append": "1, 2"}, "c": "3"})
    );
    assert_eq!(
        rule["headers"]["request"],
        json!({"origin": false, "d": "web.shop:80", "e": {"template": "a {uri}"}})
    );
}

#[test]
fn snippet_denies_and_responds() {
    for (snippet, pointer, expected) in [
        (
            "deny 10.0.0.1; allow 10.0.0.0/8; deny all;",
            "/networks",
            json!({"allow": ["10.0.0.0/8"], "deny": ["10.0.0.1/32"]}),
        ),
        ("deny all; allow 10.0.0.1;", "/networks/allow/0", json!("0.0.0.0/32")),
        (r"return 200 'ok\n';", "/respond", json!({"status": 200, "body": "ok\n"})),
        ("location /a.b {deny all; return 404;}", "/path_regex", json!(r"^/a\.b")),
        (r#"if ($http_user_agent ~* "a|b") { return 403; }"#, "/header/0/regex", json!("(?i)a|b")),
        ("if ( $request_method = TRACE ) { return 405; }", "/methods/0", json!("TRACE")),
        ("rewrite ^(/app)$ $1/ redirect;", "/respond/redirect", json!({"path": "/app/"})),
        ("rewrite ^/(.*)$ $scheme://b.test/$1 permanent;", "/respond/redirect", json!({"host": "b.test"})),
    ] {
        assert_eq!(first_rule(snippet).pointer(pointer), Some(&expected), "{snippet}");
    }
}

#[test]
fn snippet_that_is_not_understood_closes_its_paths() {
    for snippet in [
        "deny all",
        "add_header A 'b;",
        "add_header A b; }",
        ";",
        "if () { return 403; }",
        "auth_basic on;",
        "allow 10.0.0.1; deny 10.0.0.0/8;",
        "proxy_set_header X-User $remote_user;",
        "proxy_set_header X-Forwarded-User '';",
        "more_clear_input_headers 'X-Auth-*';",
        "more_clear_input_headers Upgrade;",
        "limit_except GET { deny all; }",
        "location /a { allow ::1; deny all; proxy_pass http://b; }",
        "if ($http_x_key != secret) { return 403; }",
        "if ($request_uri ~ /a.*debug=) { return 403; }",
        "access_by_lua_block { ngx.exit(403) }",
        "rewrite ^/admin /denied break;",
    ] {
        assert_eq!(first_rule(snippet), json!({"path_prefix": "/", "respond": {"status": 503}}), "{snippet}");
    }
}

#[test]
fn locations_of_a_server_are_ordered_as_in_nginx() {
    let snippet =
        "location /admin { return 403; } location ~ php$ { return 404; } location = /x { return 204; }";
    let mut cluster = annotated(&[("server-snippet", snippet)]);
    cluster.add(Kind::Ingress, "shop/b", ingress("a.test", &["/admin/open"], &[]));
    assert_eq!(
        cluster.rules("a.test").join(", "),
        format!("^/x$ 204, php$ 404, /admin/open {WEB}, ^/admin 403, / {WEB}")
    );
}

#[test]
fn backends_are_not_served_without_a_restriction_that_nodes_refuse() {
    let translation = annotated(&[("server-snippet", "location /admin { deny all; }")]).translate();
    let mut salvage = Salvage::new(&translation.tenants["a.test"]);
    while let Some(trial) = salvage.trial() {
        salvage.conclude(Value::from(trial).to_string().contains("path_regex").then(String::new));
    }
    assert_eq!(summary(&salvage.document().into()), ["/ 503"]);
}

#[test]
fn client_certificates_protect_the_other_ingresses_of_the_namespace() {
    let mut cluster = annotated(&[("auth-tls-secret", "shop/ca")]);
    let snippet = ("configuration-snippet", "proxy_set_header X-Dn $ssl_client_s_dn;");
    cluster.add(Kind::Ingress, "shop/b", ingress("a.test", &["/b"], &[snippet]));
    assert_eq!(cluster.rules("a.test"), ["/b 503", "/ 503"]);
    cluster.resources.is_partial = true;
    let document = cluster.document("a.test");
    let name = document["content"][0]["access"]["consumers"][0].as_str().unwrap();
    assert_eq!(document["consumers"][name]["certificate_headers"]["x-dn"], "subject");
    assert_eq!(document["content"][0]["headers"]["request"], json!({}));
}

#[test]
fn depth_limits_the_intermediates() {
    for (depth, expected) in [("", 1), ("0", 1), ("2", 2), ("100", 5)] {
        let mut cluster = annotated(&[("auth-tls-secret", "shop/ca"), ("auth-tls-verify-depth", depth)]);
        cluster.resources.is_partial = true;
        let document = cluster.document("a.test");
        let name = document["content"][0]["access"]["consumers"][0].as_str().unwrap();
        assert_eq!(document["consumers"][name]["intermediates_max"], expected);
    }
}

#[test]
fn client_cannot_claim_a_certificate_where_verification_is_off() {
    let cluster = annotated(&[("auth-tls-secret", "shop/ca"), ("auth-tls-verify-client", "off")]);
    assert_eq!(cluster.document("a.test")["content"][0]["headers"]["request"]["ssl-client-verify"], "NONE");
}

#[test]
fn solver_comes_before_the_locations_of_a_server() {
    let mut cluster = annotated(&[("server-snippet", "location ~ /[.] { deny all; }")]);
    cluster.resources.is_partial = true;
    let mut solver = ingress("a.test", &["/.well-known/acme-challenge/token"], &[]);
    solver["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] =
        json!("cm-acme-http-solver-x");
    cluster.add(Kind::Ingress, "shop/solver", solver);
    assert_eq!(cluster.document("a.test")["content"][0]["acme_challenge"], true);
}

#[test]
fn snippet_of_oauth2_proxy_renames_headers() {
    let snippet = r#"auth_request_set $user $upstream_http_x_auth_request_user;
        proxy_set_header X-User $user;
        auth_request_set $part $upstream_cookie_id_1;
        access_by_lua_block {
          if ngx.var.part ~= "" then ngx.header["Set-Cookie"] = "id_1=" .. ngx.var.part .. ngx.var.auth_cookie:match("(; .*)") end
        }"#;
    let cluster = annotated(&[("auth-url", "http://web.shop.svc/auth"), ("configuration-snippet", snippet)]);
    assert_eq!(
        cluster.document("a.test")["content"][0]["ask"]["renamed"],
        json!({"x-user": "x-auth-request-user"})
    );
    assert_eq!(first_rule(snippet)["headers"]["request"], json!({"x-user": false}));
}

#[test]
fn authorizer_of_another_namespace_needs_no_grant_if_its_path_is_public() {
    let mut cluster = annotated(&[("auth-url", "http://web.sso.svc/outpost/auth")]);
    cluster.namespace("sso", json!({}));
    for (path, snippet, expected) in
        [("/other", "", "503"), ("/outpost", "deny all;", "503"), ("/outpost", "", WEB)]
    {
        cluster.add(Kind::Ingress, "sso/web", ingress("sso.test", &[path], &[("server-snippet", snippet)]));
        assert_eq!(cluster.rules("a.test"), [format!("/ {expected}")]);
    }
}

#[test]
fn alias_has_all_paths_of_its_host_unless_it_has_its_own() {
    let mut cluster = annotated(&[
        ("server-alias", "b.test, c.test"),
        ("from-to-www-redirect", "true"),
        ("configuration-snippet", "if ($host != a.test) { return 410; }"),
    ]);
    cluster.add(Kind::Ingress, "shop/b", ingress("a.test", &["/b"], &[]));
    cluster.add(Kind::Ingress, "shop/c", ingress("c.test", &["/c"], &[]));
    assert_eq!(cluster.rules("a.test").join(", "), format!("/b {WEB}, / {WEB}"));
    assert_eq!(cluster.rules("b.test").join(", "), format!("/b {WEB}, / 410"));
    assert_eq!(cluster.rules("c.test"), [format!("/c {WEB}")]);
    assert_eq!(
        cluster.document("www.a.test")["content"][0]["respond"]["redirect"],
        json!({"host": "a.test"})
    );
}

#[test]
fn longest_expression_comes_first() {
    let mut cluster = annotated(&[("use-regex", "true")]);
    cluster.add(Kind::Ingress, "shop/b", ingress("a.test", &["/.*[.]js", "/a(/|$)(.*)"], &[]));
    assert_eq!(cluster.rules("a.test").join(", "), format!("/a {WEB}, (?i)^/.*[.]js {WEB}, / {WEB}"));
}

#[test]
fn expressions_of_a_route_match_whole_values() {
    let mut cluster = Cluster::new();
    let mut pattern = rule("/v[0-9]+", "web");
    pattern["matches"][0]["path"]["type"] = json!("RegularExpression");
    pattern["matches"][0]["headers"] = json!([{"type": "RegularExpression", "name": "A", "value": ".*"}]);
    cluster.route("shop/a", "a.test", &[rule("/", "web"), pattern]);
    assert_eq!(cluster.rules("a.test").join(", "), format!("^(?:/v[0-9]+)$ {WEB}, / {WEB}"));
    assert_eq!(
        cluster.document("a.test")["content"][0]["header"],
        json!([{"name": "a", "regex": "."}, {"name": "a", "regex": "^(?:.*)$"}])
    );
}

const WEB: &str = "kubernetes:shop/web:http";
