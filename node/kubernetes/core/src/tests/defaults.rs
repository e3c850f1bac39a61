//! What the settings of the installation add to all rules, and when an Ingress gets an address.

use super::neighbours::{ingress, two_plans};
use super::*;
use crate::{NginxConfig, PoolDefaults, dry_run};

fn like_nginx(config: &Value) -> Cluster {
    let mut cluster = two_plans();
    cluster.settings.nginx_defaults = Some(config.to_string().parse().unwrap());
    cluster
}

/// Returns the first rule of `a.test` and its pool. Nodes must accept the document.
fn first_rule(cluster: &Cluster) -> (Value, Value) {
    let document = cluster.document("a.test");
    dry_run::read(document.as_object().unwrap().clone()).unwrap();
    let first = &document["content"][0];
    (first.clone(), document["named_pools"][first["pool"].as_str().unwrap_or_default()]["eu"].clone())
}

fn with_annotations(cluster: &mut Cluster, annotations: &[(&str, &str)]) -> (Value, Value) {
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/app"], annotations));
    first_rule(cluster)
}

#[test]
fn defaults_of_nginx_apply_only_to_ingresses_and_only_if_they_are_adopted() {
    let (first, pool) = with_annotations(&mut like_nginx(&json!({})), &[]);
    assert_eq!(
        first["headers"]["response"]["strict-transport-security"],
        "max-age=31536000; includeSubDomains"
    );
    assert_eq!(first["limits"]["body_bytes_max"], 1_048_576);
    assert_eq!(pool["buffer_body_bytes_max"], 1_048_576);

    let mut routed = like_nginx(&json!({}));
    routed.route("shop/a", "a.test", &[rule("/", "web")]);
    for (first, pool) in [first_rule(&routed), with_annotations(&mut two_plans(), &[])] {
        assert!(
            first["headers"].is_null()
                && first["limits"].is_null()
                && pool["buffer_body_bytes_max"].is_null()
        );
    }
}

#[test]
fn annotation_comes_before_the_config_map() {
    let config = json!({"hsts": false, "hide-headers": "Server", "whitelist-source-range": "10.0.0.0/8"});
    let mut cluster = like_nginx(&config);
    let (first, _) = with_annotations(&mut cluster, &[]);
    assert_eq!(
        first["headers"],
        json!({"request": {"proxy": false, "x-scheme": {"template": "{scheme}"}}, "response": {"server": false}})
    );
    assert_eq!(first["networks"]["allow"], json!(["10.0.0.0/8"]));
    let own = [
        ("allowlist-source-range", "192.0.2.0/24"),
        ("proxy-body-size", "0"),
        ("proxy-request-buffering", "off"),
    ];
    let (first, pool) = with_annotations(&mut cluster, &own);
    assert_eq!(first["networks"]["allow"], json!(["192.0.2.0/24"]));
    assert!(first["limits"].is_null() && pool["buffer_body_bytes_max"].is_null());
}

#[test]
fn global_authorizer_applies_unless_an_ingress_declines_or_replaces_it() {
    let mut cluster = like_nginx(&json!({"global-auth-url": "http://web.shop.svc/all"}));
    for (annotation, expected) in [
        (("enable-global-auth", "true"), Some("/all")),
        (("auth-signin", "https://sso.test"), Some("/all")),
        (("auth-url", "http://web.shop.svc/own"), Some("/own")),
        (("enable-global-auth", "false"), None),
    ] {
        let (first, pool) = with_annotations(&mut cluster, &[annotation]);
        assert_eq!((first["ask"]["path"].as_str(), pool.is_object()), (expected, true), "{annotation:?}");
    }
}

#[test]
fn sign_in_without_an_authorizer_closes_paths_unless_the_config_map_is_known() {
    for (config, is_served) in [(json!({}), false), (json!({"hsts": false}), true)] {
        let (_, pool) = with_annotations(&mut like_nginx(&config), &[("auth-signin", "https://sso.test")]);
        assert_eq!(pool.is_object(), is_served);
    }
}

#[test]
fn blocked_user_agents_are_refused_first() {
    let (first, _) =
        with_annotations(&mut like_nginx(&json!({"block-user-agents": "a.b, ~*c,'~d e',"})), &[]);
    assert_eq!(first["header"], json!([{"name": "user-agent", "regex": r"(?i:^a\.b$)|(?i:c)|(?:d e)"}]));
    assert_eq!(first["respond"]["status"], 403);
    assert!(r#"{"block-referers": "~(?!a)"}"#.parse::<NginxConfig>().is_err());
}

#[test]
fn path_without_its_final_slash_is_redirected() {
    let mut cluster = like_nginx(&json!({}));
    cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &["/app/"], &[]));
    let (first, _) = first_rule(&cluster);
    assert_eq!(json!([first["path"], first["respond"]["redirect"]["path"]]), json!(["/app", "/app/"]));
}

#[test]
fn expression_without_letters_stays_one_if_a_prefix_would_differ() {
    for (path, annotation) in [("/.+", ("use-regex", "true")), ("/(.*)", ("rewrite-target", "/$1"))] {
        let mut cluster = like_nginx(&json!({}));
        cluster.add(Kind::Ingress, "shop/a", ingress("a.test", &[path], &[annotation]));
        assert_eq!(first_rule(&cluster).0["path_regex"], format!("(?i)^{path}"));
    }
}

#[test]
fn paths_become_expressions_while_the_host_has_room() {
    let mut cluster = like_nginx(&json!({}));
    assert_eq!(with_annotations(&mut cluster, &[("use-regex", "true")]).0["path_regex"], "(?i)^/app");
    assert_eq!(with_annotations(&mut cluster, &[("rewrite-target", "/app")]).0["path_prefix"], "/app");
    let many: Vec<_> = (0..30).map(|number| format!("/{number}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    cluster.add(Kind::Ingress, "shop/many", ingress("a.test", &many, &[]));
    assert_eq!(with_annotations(&mut cluster, &[("use-regex", "true")]).0["path_prefix"], "/app");
    let restricted = [("use-regex", "true"), ("whitelist-source-range", "10.0.0.1")];
    assert_eq!(with_annotations(&mut cluster, &restricted).0["path_regex"], "(?i)^/app");
}

#[test]
fn pool_gets_the_defaults_that_it_lacks_and_can_have() {
    let mut cluster = like_nginx(&json!({}));
    let defaults = json!({"connect_timeout": "2s", "response_timeout": "9s", "slow_start": "5s", "header_case": "preserve"});
    cluster.settings.pool_defaults = defaults.to_string().parse().unwrap();
    let own = [("backend-protocol", "GRPC"), ("affinity", "cookie"), ("proxy-read-timeout", "30")];
    let (_, pool) = with_annotations(&mut cluster, &own);
    let keys = ["connect_timeout", "response_timeout", "slow_start", "header_case", "buffer_body_bytes_max"];
    assert_eq!(json!(keys.map(|key| &pool[key])), json!(["2s", "30s", null, null, null]));

    let mut patient = rule("/longer", "web");
    patient["timeouts"] = json!({"request": "30s"});
    cluster.route("shop/a", "a.test", &[patient]);
    let (_, pool) = first_rule(&cluster);
    assert_eq!(json!(keys.map(|key| &pool[key])), json!(["2s", null, "5s", "preserve", null]));
}

#[test]
fn invalid_defaults_are_refused() {
    for table in [json!([]), json!({"backends": []}), json!({"idle_timeout": 5}), json!({"retry": null})] {
        assert!(table.to_string().parse::<PoolDefaults>().is_err(), "{table}");
    }
    for key in ["block-cidrs", "http-snippet", "hsts-max-age", "hide-headers"] {
        let error = json!({key: "not valid"}).to_string().parse::<NginxConfig>().unwrap_err();
        assert!(error.to_string().contains(key), "{error}");
    }
}

#[test]
fn labels_name_the_service_of_each_pool() {
    let mut cluster = like_nginx(&json!({}));
    cluster.settings.request_labels = true;
    let (first, _) = with_annotations(&mut cluster, &[]);
    assert_eq!(first["labels"], json!({"namespace": "shop", "ingress": "a", "service": "web"}));

    cluster.add(Kind::Service, "shop/next", json!({"spec": {"ports": [{"port": 80}]}}));
    let mut canary = ingress("a.test", &["/app"], &[("canary", "true"), ("canary-weight", "10")]);
    canary["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = json!("next");
    cluster.add(Kind::Ingress, "shop/canary", canary);
    let (first, _) = first_rule(&cluster);
    let services: Value = first["split"]
        .as_object()
        .unwrap()
        .keys()
        .map(|pool| first["labels"]["services"][pool].clone())
        .collect();
    assert_eq!(services, json!(["next", "web"]));
}

#[test]
fn ingress_whose_paths_are_all_closed_gets_no_address() {
    let mut cluster = two_plans();
    for (value, has_address) in [("true", false), ("false", true)] {
        with_annotations(&mut cluster, &[("enable-modsecurity", value)]);
        cluster.publish(&Ok(Served::default()));
        let patch = cluster.patch(Kind::Ingress, "shop/a", &Value::Null, &["192.0.2.1".to_owned()]);
        assert_eq!(patch.is_some(), has_address);
    }
}
