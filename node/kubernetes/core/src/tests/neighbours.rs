//! What the resources of one team can do to the hosts and paths of another.

use super::*;

/// Returns a cluster with a default class of Ingresses, and the namespace `bank` with another plan than `shop`.
pub(super) fn two_plans() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.namespace("bank", json!({"labels": {PLAN_LABEL: "private"}}));
    let annotations = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    let class = json!({"metadata": {"annotations": annotations}, "spec": {"controller": CONTROLLER_NAME}});
    cluster.add(Kind::IngressClass, "ours", class);
    cluster
}

pub(super) fn ingress(host: &str, paths: &[&str], annotations: &[(&str, &str)]) -> Value {
    let annotations: Value = annotations
        .iter()
        .map(|(key, value)| (format!("nginx.ingress.kubernetes.io/{key}"), *value))
        .collect();
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths: Value =
        paths.iter().map(|path| json!({"path": path, "pathType": "Prefix", "backend": backend})).collect();
    json!({"metadata": {"annotations": annotations}, "spec": {"rules": [{"host": host, "http": {"paths": paths}}]}})
}

#[test]
fn authorizer_with_another_plan_needs_a_grant() {
    let mut cluster = two_plans();
    cluster.add(Kind::Ingress, "bank/in", ingress("in.test", &["/"], &[]));
    cluster.add(
        Kind::Ingress,
        "shop/a",
        ingress("a.test", &["/"], &[("auth-url", "https://in.test/accounts")]),
    );
    assert_eq!(cluster.rules("a.test"), ["/ 503"]);
    let from = json!([{"group": "networking.k8s.io", "kind": "Ingress", "namespace": "shop"}]);
    let grant = json!({"spec": {"from": from, "to": [{"group": "", "kind": "Service"}]}});
    cluster.add(Kind::ReferenceGrant, "bank/shop", grant);
    assert_eq!(cluster.rules("a.test"), ["/ kubernetes:shop/web:http"]);
}

#[test]
fn refused_ingress_neither_becomes_an_authorizer_nor_displaces_a_path() {
    let mut cluster = two_plans();
    cluster.add(
        Kind::Ingress,
        "bank/a",
        ingress("a.test", &["/"], &[("auth-url", "https://$host/sso/auth")]),
    );
    cluster.add(Kind::Ingress, "shop/stranger", ingress("a.test", &["/sso", "/sso/auth"], &[]));
    cluster.add(Kind::Ingress, "bank/sso", ingress("a.test", &["/sso"], &[]));
    assert_eq!(cluster.rules("a.test"), ["/sso kubernetes:bank/web:http", "/ kubernetes:bank/web:http"]);
    assert!(!cluster.document("a.test").to_string().contains("shop/web"));
}

#[test]
fn route_with_another_plan_cannot_take_all_challenges() {
    let mut cluster = two_plans();
    cluster.route("bank/a", "a.test", &[rule("/", "web")]);
    cluster.route("shop/a", "a.test", &[rule("/.well-known/acme-challenge/", "web")]);
    assert_eq!(cluster.reasons("shop/a")[0], "PlanConflict");
}

#[test]
fn refused_route_supplies_no_certificate() {
    let mut cluster = two_plans();
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["*.test".to_owned()]).unwrap();
    let bytes = |text: String| k8s_openapi::ByteString(text.into_bytes());
    let data = json!({"tls.crt": bytes(cert.pem()), "tls.key": bytes(signing_key.serialize_pem())});
    cluster.add(Kind::Secret, "shop/tls", json!({"data": data}));
    let mut https = listener("https", "HTTPS", 443);
    https["tls"] = json!({"certificateRefs": [{"name": "tls"}]});
    cluster.listeners(&[https]);
    cluster.add(Kind::Ingress, "bank/a", ingress("a.test", &["/"], &[]));
    cluster.add(Kind::Ingress, "shop/b", ingress("b.test", &["/"], &[]));
    cluster.route("shop/a", "a.test,c.test", &[rule("/", "web")]);
    cluster.route("shop/hostless", "", &[rule("/", "web")]);
    let tenants = cluster.translate().tenants;
    assert_eq!(
        ["a.test", "b.test", "c.test"].map(|id| tenants[id].certificate.is_some()),
        [false, false, true]
    );
}

#[test]
fn restricted_path_that_does_not_fit_is_closed() {
    let mut cluster = two_plans();
    let many: Vec<_> = (0..999).map(|number| format!("/p{number}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    cluster.add(Kind::Ingress, "shop/open", ingress("a.test", &["/"], &[]));
    cluster.add(Kind::Ingress, "bank/stranger", ingress("a.test", &many, &[]));
    cluster.add(Kind::Ingress, "shop/many", ingress("a.test", &many, &[]));
    let staff = ingress("a.test", &["/admin"], &[("whitelist-source-range", "10.0.0.1")]);
    cluster.add(Kind::Ingress, "shop/staff", staff);
    let rules = cluster.rules("a.test");
    assert_eq!(rules[0], "/admin 503");
    assert_eq!(rules.iter().filter(|rule| rule.ends_with("shop/web:http")).count(), 1_000);
}

#[test]
fn canary_gets_an_address_once_it_is_served_and_only_in_the_namespace_of_its_main_ingress() {
    let mut cluster = two_plans();
    cluster.add(Kind::Ingress, "shop/main", ingress("a.test", &["/"], &[]));
    cluster.publish(&Ok(Served::default()));
    for name in ["shop/new", "bank/new"] {
        let annotations = [("canary", "true"), ("canary-by-header", "x-new")];
        cluster.add(Kind::Ingress, name, ingress("a.test", &["/"], &annotations));
    }
    let status = |cluster: &Cluster, name: &str| {
        cluster.patch(Kind::Ingress, name, &Value::Null, &["192.0.2.1".to_owned()])
    };
    assert_eq!(status(&cluster, "shop/new"), None);
    cluster.publish(&Ok(Served::default()));
    assert_eq!(status(&cluster, "shop/new").unwrap()["loadBalancer"]["ingress"][0]["ip"], "192.0.2.1");
    assert_eq!(status(&cluster, "bank/new"), None);
}
