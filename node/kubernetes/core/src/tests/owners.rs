//! Who owns a host, for how long, and what a platform can decide about that.

use std::time::Duration;

use super::neighbours::{ingress, two_plans};
use super::*;
use crate::settings::{GUESTS_ANNOTATION, HOSTS_ANNOTATION};
use crate::{Memory, translate_after};

const SHOP: &str = "/ kubernetes:shop/web:http";
const BANK: &str = "/ kubernetes:bank/web:http";
const BLOG: &str = "/ kubernetes:blog/web:http";

/// `blog` has the plan of `shop`.
fn three_teams() -> Cluster {
    let mut cluster = two_plans();
    cluster.namespace("blog", json!({}));
    cluster
}

fn after(cluster: &Cluster, memory: &Memory, seconds: u64) -> Translation {
    translate_after(&cluster.resources, &cluster.settings, memory, Duration::from_secs(seconds))
}

fn recalled(translation: &Translation) -> Memory {
    let mut memory = Memory::default();
    for tenant in translation.tenants.values() {
        memory.recall(&tenant.document());
    }
    memory
}

fn served(translation: &Translation) -> Vec<String> {
    summary(&translation.tenants["a.test"].document().into())
}

fn events(translation: &Translation, ingress: &str) -> Vec<&'static str> {
    translation.reports[&(Kind::Ingress, parse(ingress))].notes().map(|note| note.reason).collect()
}

fn delete(cluster: &mut Cluster, kind: Kind, name: &str) {
    cluster.resources.set(kind, parse(name), None).unwrap();
}

/// Adds an Ingress and a Secret of this name for `a.test`.
fn add_secured(cluster: &mut Cluster, name: &str, path: &str) {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let bytes = |text: String| k8s_openapi::ByteString(text.into_bytes());
    let data = json!({"tls.crt": bytes(cert.pem()), "tls.key": bytes(signing_key.serialize_pem())});
    cluster.add(Kind::Secret, name, json!({"data": data}));
    let mut secured = ingress("a.test", &[path], &[]);
    secured["spec"]["tls"] = json!([{"hosts": ["a.test"], "secretName": parse(name).name}]);
    cluster.add(Kind::Ingress, name, secured);
}

#[test]
fn host_waits_for_its_namespace_across_a_restart_and_then_passes_on() {
    for (copy, reason, of_copy) in [("bank/copy", "PlanConflict", BANK), ("blog/copy", "Shadowed", BLOG)] {
        let mut cluster = three_teams();
        for name in ["shop/a", copy] {
            cluster.add(Kind::Ingress, name, ingress("a.test", &["/"], &[]));
        }
        cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
        let first = cluster.translate();
        assert_eq!(events(&first, "shop/a"), ["HostContested"]);
        assert_eq!(events(&first, copy), [reason]);
        delete(&mut cluster, Kind::Ingress, "shop/a");
        let vacant = after(&cluster, &recalled(&first), 5);
        assert_eq!(vacant.memory.next_deadline(), Some(Duration::from_secs(605)));
        assert_eq!(served(&after(&cluster, &vacant.memory, 604)), ["/ 404"]);
        let expired = after(&cluster, &vacant.memory, 605);
        assert_eq!(served(&expired), [of_copy]);
        assert_eq!(expired.memory.next_deadline(), None);
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[]));
        assert_eq!(served(&after(&cluster, &recalled(&vacant), 0)), [SHOP]);
    }
}

#[test]
fn guest_is_served_without_the_owner_and_cannot_close_its_paths() {
    let mut cluster = three_teams();
    let unknown = [("auth-type", "digest")];
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[]));
    cluster.add(Kind::Ingress, "blog/a", ingress("a.test", &["/blog"], &[]));
    cluster.add(Kind::Ingress, "blog/closed", ingress("a.test", &["/blog/admin", "/checkout"], &unknown));
    cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
    let first = cluster.translate();
    let blog = "/blog kubernetes:blog/web:http";
    assert_eq!(served(&first), ["/blog/admin 503", blog, SHOP]);
    let report = &first.reports[&(Kind::Ingress, parse("blog/closed"))];
    assert!(report.notes().any(|note| note.message.ends_with("another namespace go there")));
    delete(&mut cluster, Kind::Ingress, "shop/a");
    assert_eq!(served(&after(&cluster, &recalled(&first), 0)), ["/blog/admin 503", "/checkout 503", blog]);
}

#[test]
fn ca_of_a_guest_never_vouches_for_clients_of_the_owner() {
    const GUEST: &str = "/blog kubernetes:blog/web:http";
    for (owner, guest, expected) in [
        ("on", "on", &[GUEST, SHOP][..]),
        ("optional", "on", &[SHOP]),
        ("on", "optional", &[SHOP]),
        ("optional", "optional", &[SHOP]),
    ] {
        let mut cluster = three_teams();
        for (namespace, path, mode) in [("shop", "/", owner), ("blog", "/blog", guest)] {
            let ca = rcgen::generate_simple_self_signed([namespace.to_owned()]).unwrap().cert.pem();
            let (secret, data) = (format!("{namespace}/ca"), k8s_openapi::ByteString(ca.into_bytes()));
            cluster.add(Kind::Secret, &secret, json!({"data": {"ca.crt": data}}));
            let annotations = [("auth-tls-secret", secret.as_str()), ("auth-tls-verify-client", mode)];
            cluster.add(Kind::Ingress, &format!("{namespace}/a"), ingress("a.test", &[path], &annotations));
        }
        cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
        let translation = cluster.translate();
        let forwarded: Vec<_> =
            served(&translation).into_iter().filter(|rule| !rule.ends_with("503")).collect();
        assert_eq!(forwarded, expected, "{owner}, {guest}");
        let document = translation.tenants["a.test"].document();
        assert_eq!(document["consumers"].as_object().unwrap().len(), expected.len(), "{owner}, {guest}");
        let is_reported = events(&translation, "blog/a").contains(&crate::ingress::CLOSED);
        assert_eq!(is_reported, expected.len() == 1, "{owner}, {guest}");
    }
}

#[test]
fn reservation_evicts_a_stranger() {
    let mut cluster = three_teams();
    add_secured(&mut cluster, "blog/a", "/blog");
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[]));
    let first = cluster.translate();
    cluster.namespace("shop", json!({"annotations": {HOSTS_ANNOTATION: "b.example, *.test"}}));
    let enforced = after(&cluster, &first.memory, 1);
    assert_eq!(served(&enforced), [SHOP], "the stranger's `tls` causes no redirect");
    let tenant = &enforced.tenants["a.test"];
    assert!(tenant.certificate.is_none() && !tenant.keeps_certificate);
    assert_eq!(events(&enforced, "blog/a"), ["HostReserved"]);
    assert_eq!(events(&enforced, "shop/a"), ["HostContested"]);
}

#[test]
fn guest_needs_the_consent_of_the_owner_and_leaves_when_that_ends() {
    let mut cluster = three_teams();
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[]));
    cluster.add(Kind::Ingress, "blog/a", ingress("a.test", &["/login"], &[]));
    cluster.add(Kind::Ingress, "blog/solver", ingress("a.test", &["/.well-known/acme-challenge/x"], &[]));
    cluster.annotate(Kind::Ingress, "blog/a", GUESTS_ANNOTATION, "*");
    let refused = cluster.translate();
    assert_eq!(served(&refused), [SHOP]);
    for name in ["blog/a", "blog/solver"] {
        assert!(events(&refused, name).contains(&"NoConsent"), "{name}");
    }
    for guests in ["*", "sso, blog"] {
        cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, guests);
        let shared = cluster.translate();
        assert!(served(&shared).join(", ").contains("/login kubernetes:blog/web:http"), "{guests}");
        cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "sso");
        let ended = after(&cluster, &recalled(&shared), 0);
        assert_eq!(served(&ended), [SHOP]);
        assert_eq!(ended.tenants["a.test"].namespaces, "shop");
    }
}

#[test]
fn wildcard_and_host_of_two_namespaces_share_no_request_without_consent() {
    let mut cluster = three_teams();
    cluster.add(Kind::Ingress, "shop/all", ingress("*.test", &["/"], &[]));
    cluster.add(Kind::Ingress, "blog/a", ingress("a.test", &["/login"], &[]));
    assert_eq!(cluster.document("a.test"), Value::Null);
    cluster.annotate(Kind::Ingress, "shop/all", GUESTS_ANNOTATION, "blog");
    assert_eq!(cluster.rules("a.test"), ["/login kubernetes:blog/web:http"]);

    let mut cluster = three_teams();
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/app"], &[]));
    cluster.add(Kind::Ingress, "blog/all", ingress("*.test", &["/"], &[]));
    assert_eq!(cluster.rules("a.test"), ["/app kubernetes:shop/web:http"]);
    cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
    assert_eq!(cluster.rules("a.test"), ["/app kubernetes:shop/web:http", BLOG]);
}

#[test]
fn listener_consents_only_if_it_selects_the_guest_for_that_host() {
    let selected = json!({"from": "Selector", "selector": {}});
    for (host, namespaces, count) in
        [("a.test", selected.clone(), 2), ("*.test", selected, 1), ("a.test", json!({"from": "All"}), 1)]
    {
        let mut cluster = three_teams();
        let mut http = listener("http", "HTTP", 80);
        http["hostname"] = json!(host);
        http["allowedRoutes"]["namespaces"] = namespaces;
        cluster.listeners(&[http]);
        cluster.route("shop/a", "a.test", &[rule("/", "web")]);
        cluster.route("blog/a", "a.test", &[rule("/login", "web")]);
        assert_eq!(cluster.rules("a.test").len(), count, "{host}");
    }
}

#[test]
fn gateway_of_a_stranger_consents_to_nothing() {
    let mut cluster = three_teams();
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    let listeners = json!([{"name": "http", "protocol": "HTTP", "port": 80, "hostname": "a.test"}]);
    let spec = json!({"gatewayClassName": "graticule", "listeners": listeners});
    cluster.add(Kind::Gateway, "blog/own", json!({"spec": spec}));
    let spec = json!({"parentRefs": [{"name": "own"}], "rules": [rule("/login", "web")]});
    cluster.add(Kind::HttpRoute, "blog/a", json!({"spec": spec}));
    assert_eq!(cluster.rules("a.test"), [SHOP]);
}

#[test]
fn wildcard_of_a_stranger_gets_nothing_of_a_reserved_host() {
    let mut cluster = three_teams();
    cluster.namespace(
        "bank",
        json!({"labels": {PLAN_LABEL: "private"}, "annotations": {HOSTS_ANNOTATION: "a.test"}}),
    );
    cluster.route("blog/all", "*.test", &[rule("/", "web")]);
    assert_eq!(cluster.rules("a.test"), ["/ 404"]);
    cluster.route("bank/a", "a.test", &[rule("/", "web")]);
    assert_eq!(cluster.rules("a.test"), [BANK]);
}

#[test]
fn listener_with_tls_decides_which_ingresses_may_have_its_hosts() {
    let mut cluster = three_teams();
    let mut http = listener("http", "HTTP", 80);
    http["hostname"] = json!("*.test");
    cluster
        .listeners(&[http, json!({"name": "https", "protocol": "HTTPS", "port": 443, "hostname": "*.test"})]);
    for name in ["blog/a", "shop/a"] {
        cluster.add(Kind::Ingress, name, ingress("a.test", &["/"], &[]));
    }
    assert_eq!(cluster.rules("a.test"), [SHOP]);
    assert_eq!(events(&cluster.translate(), "blog/a"), ["NotAllowedByListeners"]);
    cluster.namespace("blog", json!({"annotations": {HOSTS_ANNOTATION: "a.test"}}));
    assert_eq!(cluster.rules("a.test"), [BLOG]);
}

#[test]
fn shared_redirect_applies_to_every_plan_and_decides_none() {
    for hosts in ["", "*.test", "a.test"] {
        let mut cluster = three_teams();
        let filter = json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}});
        cluster.route("shop/redirect", hosts, &[json!({"filters": [filter]})]);
        cluster.route("bank/a", "a.test", &[rule("/a", "web")]);
        assert_eq!(cluster.document("a.test")["plan"], "private");
        assert_eq!(cluster.rules("a.test"), ["/a kubernetes:bank/web:http", "/ 302"], "{hosts}");
    }
}

#[test]
fn ingress_without_a_host_serves_only_unknown_hosts() {
    let mut cluster = three_teams();
    cluster.add(Kind::Ingress, "blog/all", ingress("", &["/"], &[]));
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/a"], &[]));
    cluster.add(Kind::Ingress, "bank/b", ingress("b.test", &["/"], &[]));
    assert_eq!(cluster.rules(""), [BLOG]);
    assert_eq!(cluster.rules("a.test"), ["/a kubernetes:shop/web:http"]);
    assert_eq!(cluster.rules("b.test"), [BANK]);
    cluster.settings.allow_any_host = true;
    let first = cluster.translate();
    assert_eq!(served(&first)[1], BLOG);

    let mut released = Memory::default();
    for tenant in first.tenants.values() {
        let mut document = tenant.document();
        document.remove("metadata");
        released.recall(&document);
    }
    for (id, tenant) in after(&cluster, &released, 0).tenants {
        assert_eq!(tenant.document(), first.tenants[&id].document(), "an upgrade changes no rule");
    }
}

#[test]
fn certificate_outlasts_its_secret_before_that_of_a_guest_is_used() {
    let mut cluster = three_teams();
    add_secured(&mut cluster, "shop/a", "/");
    add_secured(&mut cluster, "blog/a", "/blog");
    cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
    let first = cluster.translate();
    delete(&mut cluster, Kind::Secret, "shop/a");
    let missing = after(&cluster, &first.memory, 0);
    let expired = after(&cluster, &missing.memory, 600);
    assert_eq!(
        [first, missing, expired].map(|one| one.tenants["a.test"].keeps_certificate),
        [false, true, false]
    );
}

#[test]
fn only_a_solver_of_the_team_or_its_gateway_skips_the_plan() {
    let solver = "cm-acme-http-solver-a";
    for (namespace, service, kind, is_exempt) in [
        ("bank", solver, "Exact", true),
        ("shop", solver, "Exact", true),
        ("blog", solver, "Exact", false),
        ("bank", solver, "PathPrefix", false),
        ("bank", "web", "Exact", false),
    ] {
        let mut cluster = three_teams();
        cluster.add(
            Kind::Service,
            &format!("{namespace}/{solver}"),
            json!({"spec": {"ports": [{"port": 80}]}}),
        );
        cluster.route("bank/a", "a.test", &[rule("/", "web")]);
        let mut challenge = rule("/.well-known/acme-challenge/x", service);
        challenge["matches"][0]["path"]["type"] = json!(kind);
        cluster.route(&format!("{namespace}/solver"), "a.test", &[challenge]);
        let document = cluster.document("a.test");
        assert_eq!(
            document["content"][0].get("acme_challenge").is_some(),
            is_exempt,
            "{namespace} {service} {kind}"
        );
        assert!(!document.to_string().contains("blog"));
    }
}

#[test]
fn shared_redirect_outlasts_an_ingress_without_a_host() {
    let mut cluster = three_teams();
    let filter = json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}});
    cluster.route("shop/redirect", "", &[json!({"filters": [filter]})]);
    cluster.route("blog/a", "a.test", &[rule("/a", "web")]);
    cluster.add(Kind::Ingress, "bank/all", ingress("", &["/"], &[]));
    assert_eq!(cluster.rules("a.test"), ["/a kubernetes:blog/web:http", "/ 302"]);
}

#[test]
fn recreated_route_for_one_scheme_comes_before_a_guest_for_both() {
    let mut cluster = three_teams();
    cluster.listeners(&[listener("https", "HTTPS", 443)]);
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    cluster.add(Kind::Ingress, "blog/a", ingress("a.test", &["/"], &[]));
    cluster.annotate(Kind::HttpRoute, "shop/a", GUESTS_ANNOTATION, "blog");
    let first = cluster.translate();
    assert_eq!(events(&first, "blog/a"), ["Shadowed"]);
    cluster.route("shop/a", "a.test", &[rule("/", "web")]);
    cluster.annotate(Kind::HttpRoute, "shop/a", GUESTS_ANNOTATION, "blog");
    let recreated = after(&cluster, &first.memory, 1);
    assert_eq!(served(&recreated), [BLOG, SHOP]);
    assert_eq!(recreated.tenants["a.test"].document()["content"][0]["scheme"], "http");
}

#[test]
fn snippets_of_a_guest_respond_only_for_its_own_paths() {
    let blog = "/blog kubernetes:blog/web:http";
    for (annotation, snippet, expected) in [
        ("server-snippet", "return 403;", &["/blog 403", SHOP][..]),
        ("server-snippet", "location ~ php$ { return 403; }", &["php$ 403", blog, SHOP][..]),
        ("server-snippet", "location /blog/a { return 403; }", &["^/blog/a 403", blog, SHOP][..]),
        ("configuration-snippet", "return 403;", &["/blog 403", SHOP][..]),
    ] {
        let mut cluster = three_teams();
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/"], &[]));
        cluster.annotate(Kind::Ingress, "shop/a", GUESTS_ANNOTATION, "blog");
        for (name, path) in [("blog/copy", "/"), ("blog/a", "/blog")] {
            cluster.add(Kind::Ingress, name, ingress("a.test", &[path], &[(annotation, snippet)]));
        }
        assert_eq!(cluster.rules("a.test"), expected, "{annotation}: {snippet}");
        assert_eq!(cluster.document("a.test")["content"][0]["path_prefix"], "/blog");
    }
}
