//! Tests of the translation, from manifests to documents and statuses.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::model::{Host, Kind, Name};
use crate::{
    CONTROLLER_NAME, Failure, PLAN_LABEL, PublishResults, REGIONS_ANNOTATION, Resources, Salvage, Served,
    Settings, Statuses, Translation, translate,
};

mod defaults;
mod deleted_routes;
mod listeners;
mod neighbours;
mod owners;
mod preview;
mod protections;
mod shapes;

/// The namespace `shop` with the Service `web`, and a Gateway `edge` that admits all namespaces.
struct Cluster {
    resources: Resources,
    settings: Settings,
    publish_results: PublishResults,
    created: u32,
}

impl Cluster {
    fn new() -> Self {
        let settings = Settings { region: "eu".to_owned(), ..Settings::default() };
        let mut cluster = Self {
            resources: Resources::default(),
            settings,
            publish_results: PublishResults::default(),
            created: 0,
        };
        cluster.add(Kind::GatewayClass, "graticule", json!({"spec": {"controllerName": CONTROLLER_NAME}}));
        cluster.namespace("shop", json!({}));
        cluster.listeners(&[listener("http", "HTTP", 80)]);
        cluster
    }

    fn add(&mut self, kind: Kind, name: &str, mut object: Value) {
        let name = parse(name);
        self.created += 1;
        let metadata = &mut object["metadata"];
        metadata["name"] = json!(name.name);
        metadata["namespace"] = json!(name.namespace);
        metadata["generation"] = json!(1);
        metadata["creationTimestamp"] = json!(format!("2030-01-01T00:00:{:02}Z", self.created));
        self.resources.set(kind, name, Some(object)).unwrap();
    }

    fn namespace(&mut self, name: &str, metadata: Value) {
        self.add(Kind::Namespace, name, Value::from_iter([("metadata", metadata)]));
        let ports = json!([{"name": "http", "port": 80, "targetPort": 8080}]);
        self.add(Kind::Service, &format!("{name}/web"), json!({"spec": {"ports": ports}}));
    }

    fn listeners(&mut self, listeners: &[Value]) {
        self.add(
            Kind::Gateway,
            "shop/edge",
            json!({"spec": {"gatewayClassName": "graticule", "listeners": listeners}}),
        );
    }

    fn route(&mut self, name: &str, host: &str, rules: &[Value]) {
        let hosts: Vec<_> = host.split_terminator(',').collect();
        let parents = json!([{"namespace": "shop", "name": "edge"}]);
        self.add(
            Kind::HttpRoute,
            name,
            json!({"spec": {"parentRefs": parents, "hostnames": hosts, "rules": rules}}),
        );
    }

    /// Sets an annotation of an Ingress or a route, which keeps its age.
    fn annotate(&mut self, kind: Kind, name: &str, key: &str, value: &str) {
        let metadata = match self.resources.routes.get_mut(&kind) {
            Some(routes) => &mut routes.get_mut(&parse(name)).unwrap().metadata,
            None => &mut self.resources.ingresses.get_mut(&parse(name)).unwrap().metadata,
        };
        metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
    }

    fn translate(&self) -> Translation {
        translate(&self.resources, &self.settings)
    }

    fn document(&self, host: &str) -> Value {
        let translation = self.translate();
        translation
            .tenants
            .get(&Host::new(host).tenant_id())
            .map_or(Value::Null, |tenant| tenant.document().into())
    }

    /// Returns the path of each rule, with its backend or status.
    fn rules(&self, host: &str) -> Vec<String> {
        summary(&self.document(host))
    }

    fn publish(&mut self, result: &Result<Served, Failure>) {
        for tenant in self.translate().tenants.into_values() {
            self.publish_results.record(tenant, result.clone());
        }
    }

    fn patch(&self, kind: Kind, name: &str, current: &Value, addresses: &[String]) -> Option<Value> {
        let now = format!("2030-01-02T00:00:{:02}Z", self.created);
        let translation = &self.translate();
        let statuses = Statuses {
            translation,
            publish_results: &self.publish_results,
            controller_name: CONTROLLER_NAME,
            addresses,
            now: &now,
        };
        statuses.patch(&(kind, parse(name)), Some(1), current)
    }

    /// Returns the reasons of `Accepted` and `ResolvedRefs`, after all tenants are published.
    fn reasons(&mut self, route: &str) -> [Value; 2] {
        self.publish(&Ok(Served::default()));
        let status = self.patch(Kind::HttpRoute, route, &Value::Null, &[]).unwrap();
        [0, 1].map(|index| status["parents"][0]["conditions"][index]["reason"].clone())
    }
}

fn parse(name: &str) -> Name {
    name.split_once('/').map_or(Name::new("", name), |(namespace, name)| Name::new(namespace, name))
}

fn listener(name: &str, protocol: &str, port: u16) -> Value {
    json!({"name": name, "protocol": protocol, "port": port, "allowedRoutes": {"namespaces": {"from": "All"}}})
}

fn rule(prefix: &str, service: &str) -> Value {
    let mut backend = json!({"name": parse(service).name, "port": 80});
    if service.contains('/') {
        backend["namespace"] = json!(parse(service).namespace);
    }
    json!({"matches": [{"path": {"type": "PathPrefix", "value": prefix}}], "backendRefs": [backend]})
}

fn summary(document: &Value) -> Vec<String> {
    let line = |rule: &Value| {
        let path =
            ["path_regex", "path", "path_prefix"].into_iter().find_map(|key| rule[key].as_str()).unwrap();
        match rule["pool"].as_str() {
            Some(pool) => {
                format!("{path} {}", document["named_pools"][pool]["eu"]["backends"][0].as_str().unwrap())
            }
            None => format!("{path} {}", rule["respond"]["status"]),
        }
    };
    document["content"].as_array().into_iter().flatten().map(line).collect()
}

#[test]
fn backend_names_the_port_of_the_service_and_never_its_number() {
    let mut cluster = Cluster::new();
    cluster.add(Kind::Service, "shop/plain", json!({"spec": {"ports": [{"port": 80, "targetPort": 3000}]}}));
    cluster.route("shop/a", "a.test", &[rule("/", "web"), rule("/plain/", "plain")]);
    assert_eq!(cluster.rules("a.test"), ["/plain kubernetes:shop/plain", "/ kubernetes:shop/web:http"]);
}

#[test]
fn external_name_is_refused_by_default() {
    let mut cluster = Cluster::new();
    cluster.add(
        Kind::Service,
        "shop/out",
        json!({"spec": {"type": "ExternalName", "externalName": "b.test"}}),
    );
    cluster.route("shop/a", "a.test", &[rule("/", "out")]);
    assert_eq!(cluster.rules("a.test"), ["/ 500"]);
    assert_eq!(cluster.reasons("shop/a"), ["Accepted", "RefNotPermitted"]);
    cluster.settings.allow_external_names = true;
    assert_eq!(cluster.rules("a.test"), ["/ b.test:80"]);
}

#[test]
fn service_of_another_namespace_needs_a_grant_and_the_same_plan() {
    let mut cluster = Cluster::new();
    cluster.namespace("bank", json!({}));
    cluster.route("shop/a", "a.test", &[rule("/", "bank/web")]);
    assert_eq!(cluster.rules("a.test"), ["/ 500"]);
    let from = json!([{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "shop"}]);
    cluster.add(
        Kind::ReferenceGrant,
        "bank/shop",
        json!({"spec": {"from": from, "to": [{"group": "", "kind": "Service"}]}}),
    );
    assert_eq!(cluster.rules("a.test"), ["/ kubernetes:bank/web:http"]);
    cluster.namespace("bank", json!({"labels": {PLAN_LABEL: "private"}}));
    assert_eq!(cluster.rules("a.test"), ["/ 500"]);
}

#[test]
fn rules_of_a_wildcard_follow_those_of_the_host() {
    let mut cluster = Cluster::new();
    cluster.route("shop/all", "*.test", &[rule("/long/path", "missing")]);
    cluster.route("shop/a", "a.test", &[rule("/a", "web")]);
    assert_eq!(cluster.rules("a.test"), ["/a kubernetes:shop/web:http", "/long/path 500"]);
    assert_eq!(cluster.rules("*.test"), ["/long/path 500"]);
}

#[test]
fn route_gets_the_hosts_of_each_listener_that_matches_whatever_the_others_do() {
    let mut cluster = Cluster::new();
    cluster.listeners(&[("apex", "a.test"), ("below", "*.a.test")].map(|(name, host)| {
        let mut listener = listener(name, "HTTP", 80);
        listener["hostname"] = json!(host);
        listener
    }));
    cluster.route("shop/all", "", &[rule("/all", "web")]);
    let parents = ["apex", "below"].map(|section| json!({"name": "edge", "sectionName": section}));
    let spec = json!({"parentRefs": parents, "hostnames": ["b.a.test"], "rules": [rule("/b", "web")]});
    cluster.add(Kind::HttpRoute, "shop/b", json!({"spec": spec}));
    for host in ["a.test", "*.a.test"] {
        assert_eq!(cluster.rules(host), ["/all kubernetes:shop/web:http"]);
    }
    assert_eq!(cluster.rules("b.a.test"), ["/b kubernetes:shop/web:http", "/all kubernetes:shop/web:http"]);
    cluster.publish(&Ok(Served::default()));
    let status = cluster.patch(Kind::HttpRoute, "shop/b", &Value::Null, &[]).unwrap();
    let reasons = [0, 1].map(|parent| status["parents"][parent]["conditions"][0]["reason"].clone());
    assert_eq!(reasons, ["NoMatchingListenerHostname", "Accepted"]);
}

#[test]
fn route_without_a_host_claims_all_paths() {
    let mut cluster = Cluster::new();
    cluster.route("shop/a", "", &[rule("/", "web")]);
    assert_eq!(cluster.document("")["match"], json!([{"path_prefix": "/"}]));
}

#[test]
fn oldest_route_decides_the_plan_and_others_are_refused() {
    let mut cluster = Cluster::new();
    cluster.namespace("bank", json!({"labels": {PLAN_LABEL: "private"}}));
    cluster.route("bank/a", "a.test,*.b.test", &[rule("/", "web")]);
    cluster.route("shop/a", "a.test,c.b.test", &[rule("/", "web"), rule("/shop", "web")]);
    for host in ["a.test", "*.b.test"] {
        assert_eq!(cluster.document(host)["plan"], "private");
        assert_eq!(cluster.document(host)["within_plan"], true);
    }
    assert_eq!(cluster.rules("a.test"), ["/ kubernetes:bank/web:http"]);
    assert_eq!(cluster.document("c.b.test"), Value::Null);
    assert_eq!(cluster.reasons("shop/a")[0], "PlanConflict");
    assert_eq!(cluster.reasons("bank/a")[0], "Accepted");
}

#[test]
fn route_gets_no_plan_before_its_namespace_is_seen() {
    let mut cluster = Cluster::new();
    cluster.route("late/a", "a.test", &[rule("/", "web")]);
    assert!(cluster.translate().tenants.is_empty());
}

#[test]
fn challenge_passes_redirects_and_needs_no_plan() {
    let mut cluster = Cluster::new();
    cluster.namespace("bank", json!({"labels": {PLAN_LABEL: "private"}}));
    let redirect = json!({"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]});
    cluster.route("shop/solver", "a.test", &[rule("/.well-known/acme-challenge/x", "web")]);
    cluster.route("bank/a", "a.test", &[redirect]);
    assert_eq!(cluster.document("a.test")["plan"], "private");
    assert_eq!(cluster.rules("a.test"), ["/.well-known/acme-challenge/x kubernetes:shop/web:http", "/ 302"]);
}

#[test]
fn clusters_agree_whatever_their_region_and_the_order_of_creation() {
    let [one, other] = [("eu", ["a", "b"]), ("us", ["b", "a"])].map(|(region, names)| {
        let mut cluster = Cluster::new();
        cluster.settings.region = region.to_owned();
        cluster.namespace("shop", json!({"annotations": {REGIONS_ANNOTATION: "us, eu"}}));
        for name in names {
            cluster.route(&format!("shop/{name}"), "a.test", &[rule(&format!("/{name}"), "web")]);
        }
        cluster.document("a.test")
    });
    assert_eq!(summary(&one).len(), 2);
    assert_eq!(one, other);
}

#[test]
fn unsupported_rule_is_closed_and_leaves_the_others() {
    let mut cluster = Cluster::new();
    let mut protected = rule("/admin", "web");
    protected["filters"] = json!([{"type": "ExternalAuth"}]);
    let mut pattern = rule("/api/v(?!0)", "web");
    pattern["matches"][0]["path"]["type"] = json!("RegularExpression");
    cluster.route("shop/a", "a.test", &[protected, pattern]);
    cluster.route("shop/b", "a.test", &[rule("/", "web")]);
    assert_eq!(cluster.rules("a.test"), ["/admin 500", "/api 500", "/ kubernetes:shop/web:http"]);
    assert_eq!(cluster.reasons("shop/a")[0], "UnsupportedValue");
    assert_eq!(cluster.reasons("shop/b")[0], "Accepted");
}

#[test]
fn salvage_closes_only_the_rules_that_are_refused() {
    let mut cluster = Cluster::new();
    let mut header = rule("/header", "web");
    header["matches"][0]["headers"] = json!([{"name": "bad", "value": "1"}]);
    let mut filter = rule("/filter", "web");
    filter["filters"] =
        json!([{"type": "RequestHeaderModifier", "requestHeaderModifier": {"remove": ["bad"]}}]);
    cluster.route("shop/a", "a.test", &[header, rule("/bad", "web"), filter]);
    cluster.route("shop/b", "a.test", &[rule("/", "web")]);
    let tenant = Arc::clone(&cluster.translate().tenants["a.test"]);
    let mut salvage = Salvage::new(&tenant);
    while let Some(document) = salvage.trial() {
        let text = document["content"].to_string();
        salvage.conclude((text.contains("\"bad\"") || text.contains("/bad")).then(|| "bad".to_owned()));
    }
    assert_eq!(
        summary(&salvage.document().into()),
        ["/filter 500", "/header 500", "/ kubernetes:shop/web:http"]
    );
    assert_eq!(
        salvage.into_refusals().keys().map(ToString::to_string).collect::<Vec<_>>(),
        ["HTTPRoute shop/a"]
    );
}

#[test]
fn listener_without_its_secret_blocks_no_other() {
    let mut cluster = Cluster::new();
    let mut https = listener("https", "HTTPS", 443);
    https["tls"] = json!({"certificateRefs": [{"name": "tls"}]});
    cluster.listeners(&[https, listener("http", "HTTP", 80)]);
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["*.test".to_owned()]).unwrap();
    let bytes = |text: String| k8s_openapi::ByteString(text.into_bytes());
    let (certificate, key) = (bytes(cert.pem()), bytes(signing_key.serialize_pem()));
    let other_key = bytes(rcgen::KeyPair::generate().unwrap().serialize_pem());
    for (data, is_valid) in [
        (json!({"tls.key": key}), false),
        (json!({"tls.crt": certificate, "tls.key": other_key}), false),
        (json!({"tls.crt": certificate, "tls.key": key}), true),
    ] {
        cluster.add(Kind::Secret, "shop/tls", json!({"data": data}));
        assert_eq!(cluster.reasons("shop/a"), ["Accepted", "ResolvedRefs"]);
        assert_eq!(cluster.translate().tenants["a.test"].certificate.is_some(), is_valid);
    }
}

#[test]
fn route_of_a_wildcard_listener_cannot_take_the_host_of_another() {
    let mut cluster = Cluster::new();
    cluster.namespace("guest", json!({}));
    let own = json!({"name": "own", "protocol": "HTTP", "port": 80, "hostname": "admin.test"});
    cluster.listeners(&[own, listener("http", "HTTP", 80)]);
    cluster.route("guest/a", "admin.test", &[rule("/", "web")]);
    assert!(cluster.translate().tenants.is_empty());
}

#[test]
fn route_is_accepted_only_when_the_nodes_use_it() {
    let mut cluster = Cluster::new();
    let accepted = |cluster: &Cluster| {
        let status = cluster.patch(Kind::HttpRoute, "shop/a", &Value::Null, &[])?;
        Some(status["parents"][0]["conditions"][0]["status"].as_str()?.to_owned())
    };
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    assert_eq!(accepted(&cluster), None);
    cluster.publish(&Err(Failure::Pending("no majority".to_owned())));
    assert_eq!(accepted(&cluster).unwrap(), "Unknown");
    cluster.publish(&Ok(Served::default()));
    cluster.route("shop/busy", "a.test", &[rule("/busy", "web")]);
    assert_eq!(accepted(&cluster).unwrap(), "True", "a change of another route delays nothing");
    cluster.route("shop/a", "a.test", &[rule("/new", "web")]);
    assert_eq!(accepted(&cluster), None);
    cluster.publish(&Err(Failure::RolledBack("errors".to_owned())));
    assert_eq!(accepted(&cluster).unwrap(), "False");
}

#[test]
fn status_is_written_once_and_keeps_the_entries_of_other_controllers() {
    let mut cluster = Cluster::new();
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    cluster.publish(&Ok(Served::default()));
    let foreign =
        json!({"parents": [{"controllerName": "other.test/controller", "parentRef": {"name": "x"}}]});
    let status = cluster.patch(Kind::HttpRoute, "shop/a", &foreign, &[]).unwrap();
    assert_eq!(status["parents"][0], foreign["parents"][0]);
    cluster.created += 1;
    assert_eq!(cluster.patch(Kind::HttpRoute, "shop/a", &status, &[]), None);
    cluster.add(Kind::Gateway, "shop/edge", json!({"spec": {"gatewayClassName": "other"}}));
    assert!(cluster.translate().tenants.is_empty());
    assert_eq!(cluster.patch(Kind::HttpRoute, "shop/a", &status, &[]), Some(foreign));
}

#[test]
fn gateway_keeps_its_addresses_while_none_is_known() {
    let cluster = Cluster::new();
    let status = cluster.patch(Kind::Gateway, "shop/edge", &Value::Null, &["192.0.2.1".to_owned()]).unwrap();
    assert_eq!(status["addresses"], json!([{"type": "IPAddress", "value": "192.0.2.1"}]));
    assert_eq!(cluster.patch(Kind::Gateway, "shop/edge", &status, &[]), None);
}

#[test]
fn long_hosts_get_short_ids_that_differ() {
    let [one, other] = ["a", "b"].map(|end| Host::new(&format!("{}.{end}.test", "x".repeat(60))).tenant_id());
    assert!(one != other && one.len() <= 63, "{one}");
}
