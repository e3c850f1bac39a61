//! What a check finds in files.

use super::neighbours::ingress;
use super::*;
use crate::{Preview, PreviewInput};

fn files(nginx_defaults: Option<&str>) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.resources = Resources::default();
    cluster.resources.is_partial = true;
    cluster.settings.nginx_defaults = nginx_defaults.map(|text| text.parse().unwrap());
    cluster
}

/// Asserts that the findings about `shop/a` contain a text, or that there are none if it is empty. Returns the remarks.
#[track_caller]
fn assert_finds(Cluster { resources, settings, .. }: Cluster, kind: Kind, expected: &str) -> String {
    let preview = Preview::of(PreviewInput { resources, settings, ..PreviewInput::default() });
    let findings = &preview.subjects[&(kind, parse("shop/a"))].findings;
    let text: String = findings.iter().map(|finding| finding.message.as_str()).collect();
    assert!(text.contains(expected) && text.is_empty() == expected.is_empty(), "`{expected}` in `{text}`");
    preview.remarks.into_iter().collect()
}

#[test]
fn ingress_is_the_same_only_with_the_configuration_of_nginx() {
    let networks = r#"{"whitelist-source-range": "10.0.0.0/8"}"#;
    for (data, adopted, expected) in [
        ("{}", None, "HSTS, request buffering, `proxy-body-size`, the case and order of paths"),
        ("{}", Some("{}"), ""),
        (networks, Some("{}"), "`whitelist-source-range`"),
        (networks, Some(networks), ""),
        ("{}", Some(networks), "`whitelist-source-range`"),
        (r#"{"block-cidrs": "10.0.0.0/8"}"#, Some("{}"), "may restrict access"),
        (r#"{"worker-processes": "2", "enable-modsecurity": "false"}"#, Some("{}"), ""),
    ] {
        let mut cluster = files(adopted);
        let data: Value = data.parse().unwrap();
        cluster.add(Kind::ConfigMap, "edge/ingress-nginx-controller", json!({"data": data}));
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/app"], &[("use-regex", "true")]));
        assert_finds(cluster, Kind::Ingress, expected);
    }
}

#[test]
fn modsecurity_gets_a_remark_about_the_engine() {
    for (name, value, expected) in [
        ("enable-owasp-core-rules", "true", true),
        ("modsecurity-snippet", "SecRuleEngine On", true),
        ("enable-modsecurity", "false", false),
    ] {
        let mut cluster = files(None);
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[(name, value)]));
        let Cluster { resources, settings, .. } = cluster;
        let preview = Preview::of(PreviewInput { resources, settings, ..PreviewInput::default() });
        assert_eq!(preview.remarks.iter().any(|remark| remark.contains("`waf.enabled`")), expected, "{name}");
    }
}

#[test]
fn annotation_that_nginx_ignores_is_no_finding() {
    for (class, key, expected) in [
        ("nginx", "nginx.ingress.kubernetes.io/secure-backends", ""),
        ("nginx", "ingress.kubernetes.io/ssl-redirect", ""),
        ("nginx", "traefik.ingress.kubernetes.io/router.entrypoints", ""),
        ("traefik", "traefik.ingress.kubernetes.io/router.entrypoints", "reads it"),
        ("nginx", "traefik.ingress.kubernetes.io/router.middlewares", "503"),
        ("nginx", "nginx.ingress.kubernetes.io/default-backend", "not supported"),
    ] {
        let mut cluster = files(Some("{}"));
        let mut web = ingress("a.test", &["/"], &[]);
        web["metadata"]["annotations"][key] = json!("a");
        web["spec"]["ingressClassName"] = json!(class);
        cluster.add(Kind::Ingress, "shop/a", web);
        assert_finds(cluster, Kind::Ingress, expected);
    }
}

#[test]
fn secret_that_was_not_read_is_assumed_to_be_usable() {
    for annotations in [
        [("auth-type", "basic"), ("auth-secret", "users")],
        [("auth-tls-verify-client", "on"), ("auth-tls-secret", "shop/ca")],
    ] {
        let mut cluster = files(Some("{}"));
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &annotations));
        assert_finds(cluster, Kind::Ingress, "");
    }
}

#[test]
fn snippet_that_only_resembles_nginx_is_a_finding() {
    for (snippet, expected) in [
        ("if ($request_uri ~ ^/admin) { return 403; }", ""),
        ("if ($request_uri ~ /etc/passwd) { return 403; }", "without its query"),
        ("if ($arg_debug) { return 403; }", "the case of its name"),
        ("more_clear_input_headers X-User;", "the authorizer gets"),
        ("location /a { expires 1h; return 204; }", "`expires` is ignored"),
        ("location /a { return 200 <p>; }", "plain text"),
        ("location /a { default_type text/html; return 200 <p>; }", ""),
    ] {
        let mut cluster = files(Some("{}"));
        let annotations = [("auth-url", "http://web.shop.svc"), ("configuration-snippet", snippet)];
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &annotations));
        assert_finds(cluster, Kind::Ingress, expected);
    }
}

#[test]
fn exact_path_among_expressions_and_host_that_tls_omits_are_findings() {
    for expected in ["matches only itself", "a.test gets neither"] {
        let mut cluster = files(Some("{}"));
        let mut web = ingress("a.test", &["/"], &[("use-regex", "true")]);
        web["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!("Exact");
        web["spec"]["tls"] = json!([{"hosts": ["b.test"]}]);
        cluster.add(Kind::Ingress, "shop/a", web);
        assert_finds(cluster, Kind::Ingress, expected);
    }
}

#[test]
fn parameters_of_a_foreign_gateway_are_a_remark() {
    let mut cluster = files(None);
    let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80}]);
    let spec =
        json!({"gatewayClassName": "other", "listeners": listeners, "infrastructure": {"parametersRef": {}}});
    cluster.add(Kind::Gateway, "shop/edge", json!({"spec": spec}));
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    assert!(assert_finds(cluster, Kind::HttpRoute, "").contains("remove its `parametersRef`"));
}

#[test]
fn internal_class_is_checked_at_a_listener_of_its_own() {
    let mut cluster = files(Some("{}"));
    for (name, class) in [("shop/older", "nginx"), ("shop/a", "nginx-internal")] {
        let mut web = ingress("a.test", &["/"], &[]);
        web["spec"]["ingressClassName"] = json!(class);
        cluster.add(Kind::Ingress, name, web);
    }
    assert!(
        assert_finds(cluster, Kind::Ingress, "")
            .contains("nginx-internal is served only once it has a listener")
    );
}

#[test]
fn route_is_checked_without_its_gateway_and_as_nodes_would_read_it() {
    let managed = json!({"set": [{"name": "content-length", "value": "1"}]});
    for (key, value, expected) in [
        ("filters", json!([]), ""),
        ("filters", json!([{"type": "ExtensionRef"}]), "ExtensionRef is not supported"),
        (
            "filters",
            json!([{"type": "RequestHeaderModifier", "requestHeaderModifier": managed}]),
            "the nodes refuse",
        ),
        ("sessionPersistence", json!({}), "`sessionPersistence` is ignored"),
    ] {
        let mut cluster = files(None);
        let mut only = rule("/", "web");
        only[key] = value;
        cluster.route("shop/a", "a.test", &[only]);
        assert!(assert_finds(cluster, Kind::HttpRoute, expected).contains("shop/edge was not read"));
    }
}
