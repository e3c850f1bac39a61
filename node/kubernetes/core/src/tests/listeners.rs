//! Tests of classes and Gateways at separate listeners of the nodes.

use serde_json::{Value, json};

use super::{Cluster, listener, parse, rule, summary};
use crate::model::{Host, Kind};
use crate::{Addresses, CONTROLLER_NAME, LISTENER_ANNOTATION, Served};

fn with_office() -> Cluster {
    let mut cluster = Cluster::new();
    let addresses = Addresses::Fixed(vec!["10.0.0.1".to_owned()]);
    cluster.settings.listeners.insert("office".parse().unwrap(), addresses);
    cluster
}

fn annotated(listener: &str) -> Value {
    json!({"metadata": {"annotations": {LISTENER_ANNOTATION: listener}}})
}

/// Adds a Gateway, and the route `shop/admin` for it.
fn add_gateway(cluster: &mut Cluster, name: &str, mut gateway: Value) {
    gateway["spec"]["gatewayClassName"] = json!("graticule");
    gateway["spec"]["listeners"] = json!([listener("http", "HTTP", 80)]);
    cluster.add(Kind::Gateway, &format!("shop/{name}"), gateway);
    let spec =
        json!({"parentRefs": [{"name": name}], "hostnames": ["a.test"], "rules": [rule("/admin", "web")]});
    cluster.add(Kind::HttpRoute, "shop/admin", json!({"spec": spec}));
}

fn ingress_spec(class: &str, host: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    json!({"ingressClassName": class, "rules": [{"host": host, "http": {"paths": paths}}]})
}

fn ids(cluster: &Cluster) -> Vec<String> {
    cluster.translate().tenants.into_keys().collect()
}

fn is_warned(cluster: &Cluster, kind: Kind) -> bool {
    let translation = cluster.translate();
    translation.reports[&(kind, parse("shop/admin"))].notes().any(|note| note.reason == "NotSeparated")
}

#[test]
fn host_has_a_tenant_and_an_address_at_each_listener() {
    let mut cluster = with_office();
    cluster.route("shop/web", "a.test", &[rule("/", "web")]);
    add_gateway(&mut cluster, "inner", annotated("office"));
    assert_eq!(cluster.rules("a.test"), ["/ kubernetes:shop/web:http"]);
    assert_eq!(cluster.document("a.test").get("listener"), None);
    let translation = cluster.translate();
    let tenant = &translation.tenants["a.test__office"];
    assert_eq!(summary(&tenant.document().into()), ["/admin kubernetes:shop/web:http"]);
    assert_eq!(tenant.document()["listener"], "office");
    assert_eq!(tenant.closed_document("default")["listener"], "office");
    for (gateway, address) in [("shop/edge", "192.0.2.1"), ("shop/inner", "10.0.0.1")] {
        let status = cluster.patch(Kind::Gateway, gateway, &Value::Null, &["192.0.2.1".to_owned()]).unwrap();
        assert_eq!(status["addresses"][0]["value"], address);
    }
}

#[test]
fn gateway_that_needs_its_own_address_is_refused() {
    let asking = |key: &str, value: &str| json!({"spec": {"infrastructure": {"annotations": {key: value}}}});
    for (name, gateway, is_shared) in [
        ("envoy-internal", json!({}), false),
        ("planet", json!({}), true),
        ("internal", annotated("default"), true),
        ("second", asking("lbipam.cilium.io/ips", "10.0.0.2"), false),
        ("external", asking("lbipam.cilium.io/ips", "10.0.0.2"), true),
        ("external", asking("networking.gke.io/load-balancer-type", "Internal"), false),
        ("second", asking("external-dns.alpha.kubernetes.io/hostname", "a.test"), true),
    ] {
        let mut cluster = with_office();
        add_gateway(&mut cluster, name, gateway);
        assert_eq!(ids(&cluster).len(), usize::from(is_shared), "{name}");
    }
}

#[test]
fn gateway_has_no_unknown_listener_and_stays_at_that_of_its_class() {
    let mut cluster = with_office();
    add_gateway(&mut cluster, "inner", annotated("ofice"));
    assert!(ids(&cluster).is_empty());
    let mut class = annotated("office");
    class["spec"] = json!({"controllerName": CONTROLLER_NAME});
    cluster.add(Kind::GatewayClass, "graticule", class);
    add_gateway(&mut cluster, "inner", annotated("default"));
    assert!(ids(&cluster).is_empty());
    add_gateway(&mut cluster, "inner", json!({}));
    assert_eq!(ids(&cluster), ["a.test__office"]);
}

#[test]
fn ingress_follows_its_class_and_loses_the_shared_address() {
    let mut cluster = with_office();
    let spec = ingress_spec("internal", "a.test");
    cluster.add(Kind::Ingress, "shop/admin", json!({"spec": spec}));
    let current = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    for (mut class, expected) in
        [(json!({}), Value::Null), (annotated("office"), json!([{"ip": "10.0.0.1"}]))]
    {
        class["spec"] = json!({"controller": CONTROLLER_NAME});
        cluster.add(Kind::IngressClass, "internal", class);
        cluster.publish(&Ok(Served::default()));
        let status = cluster.patch(Kind::Ingress, "shop/admin", &current, &["192.0.2.1".to_owned()]).unwrap();
        assert_eq!(status["loadBalancer"]["ingress"], expected);
        assert_eq!(is_warned(&cluster, Kind::Ingress), expected.is_null());
        assert_eq!(cluster.document("a.test"), Value::Null);
    }
}

#[test]
fn long_host_has_a_valid_id_at_each_listener() {
    let host = Host::new(&format!("{}.test", "a".repeat(57)));
    let [one, other] = ["one", "other"].map(|name| host.tenant_id_at(name.parse().ok()));
    assert!(one != other && one != host.tenant_id() && other.len() <= 63);
}

#[test]
fn address_of_a_gateway_selects_its_listener() {
    for (mut gateway, address, expected) in [
        (json!({}), "10.0.0.1", "a.test__office"),
        (json!({}), "192.0.2.1", "a.test"),
        (json!({}), "10.0.0.2", ""),
        (annotated("office"), "192.0.2.1", ""),
    ] {
        let mut cluster = with_office();
        cluster.settings.addresses = Addresses::Fixed(vec!["192.0.2.1".to_owned()]);
        gateway["spec"] = json!({"addresses": [{"value": address}]});
        add_gateway(&mut cluster, "second", gateway);
        assert_eq!(ids(&cluster).concat(), expected, "{address}");
    }
}

#[test]
fn internal_ingress_may_ask_a_public_authorizer_but_not_the_reverse() {
    for (asking, asked, id) in [("office", "default", "a.test__office"), ("default", "office", "a.test")] {
        let mut cluster = with_office();
        let protected = json!({"nginx.ingress.kubernetes.io/auth-url": "https://login.test/check"});
        for (name, host, annotations) in [(asking, "a.test", protected), (asked, "login.test", json!({}))] {
            let mut class = annotated(name);
            class["spec"] = json!({"controller": CONTROLLER_NAME});
            cluster.add(Kind::IngressClass, name, class);
            let object = json!({"metadata": {"annotations": annotations}, "spec": ingress_spec(name, host)});
            cluster.add(Kind::Ingress, &format!("shop/{name}"), object);
        }
        let document = cluster.translate().tenants[id].document();
        assert_eq!(document["content"][0].get("ask").is_some(), asking == "office");
    }
}
