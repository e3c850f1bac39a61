//! Paths that backends interpret in several ways, and requests without a host.

use graticule_node_http::path::read;
use graticule_node_policy::policy::{ContentCondition, ContentRule, TenantMatch, TenantMatcher};

use super::*;

/// Returns a tenant that permits region 1 only for paths below `/eu`, and regions 0 and 1 for all
/// others.
fn with_route() -> Tenant {
    let mut tenant = document("shop", &[&[0, 1]]);
    let residency = Residency { permission: permission(&[&[1]]), ..tenant.residency.clone() };
    tenant.routes = [Route { path_prefix: PathPrefix::new("/eu").unwrap(), residency }].into_iter().collect();
    tenant
}

fn decide_path(snapshot: &Snapshot, host: &str, path: &str) -> Decision {
    let headers = Headers::new();
    let readings = read(path).unwrap();
    let request =
        Request { path: &readings.path, alternatives: &readings.alternatives, ..request(host, &headers) };
    decide(snapshot, &request).decision
}

#[test]
fn ambiguous_path_is_routed_if_all_readings_select_the_same_rules() {
    let snapshot = fleet_with(with_route(), 0);
    for path in [
        "/signin;to=%2Ftrack",
        "/a;b=1/c",
        "/a%5Cb",
        "/proxy/https%3A%2F%2Fa.example%2Fb%3Bc=1%2Fd",
        "/a;b=%2Feu",
    ] {
        assert_eq!(decide_path(&snapshot, "shop.example", path), LOCAL, "{path}");
    }
    for path in ["/eu/a;b=1", "/eu/a%5Cb", "/eu/;b=%2Fc"] {
        assert_eq!(decide_path(&snapshot, "shop.example", path), relay(1), "{path}");
    }
}

#[test]
fn ambiguous_path_cannot_bypass_residency_rules() {
    let snapshot = fleet_with(with_route(), 0);
    let refused = Decision::Refuse(Reason::BadRequest);
    for path in
        ["/eu;v=1/a", "/eu%3Bv/a", "/;x/eu", "/;x=%2Feu", "/eu%5Ca", "/%5Ceu", "/eu;x=%2Fa", "/;x=%2Fa/eu"]
    {
        assert_eq!(decide_path(&snapshot, "shop.example", path), refused, "{path}");
    }
}

#[test]
fn ambiguous_path_is_accepted_if_routes_have_equal_rules() {
    let mut tenant = with_route();
    let route = Route { residency: tenant.residency.clone(), ..tenant.routes[0].clone() };
    tenant.routes = [route].into_iter().collect();
    assert_eq!(decide_path(&fleet_with(tenant, 0), "shop.example", "/eu;v=1/a"), LOCAL);
}

#[test]
fn ambiguous_path_is_refused_if_readings_select_different_pools() {
    let mut tenant = document("shop", &[&[0]]);
    tenant.content = [ContentRule {
        primary: None,
        name: None,
        condition: ContentCondition { path_prefix: PathPrefix::new("/api"), ..ContentCondition::default() },
        split: TrafficSplit::all_to(PoolIndex(1)),
    }]
    .into_iter()
    .collect();
    let snapshot = fleet_with(tenant, 0);
    assert_eq!(decide_path(&snapshot, "shop.example", "/api;v=1"), Decision::Refuse(Reason::BadRequest));
    assert_eq!(decide_path(&snapshot, "shop.example", "/apis;v=1"), LOCAL);
}

#[test]
fn serving_node_refuses_path_whose_readings_select_different_rules() {
    let shop = tenant_id("shop");
    let snapshot = fleet_with(with_route(), 1);
    let serve_path = |path| {
        let readings = read(path).unwrap();
        let relayed = relayed(&shop, ClientCountry::NotAsked);
        let content = Content { path: &readings.path, ..relayed.content };
        serve(&snapshot, &RelayedRequest { content, alternatives: &readings.alternatives, ..relayed })
    };
    for path in ["/a;b=%2Fc", "/eu/a;b", "/eu"] {
        assert_eq!(serve_path(path), Ok((TENANT, PoolIndex::UNNAMED)), "{path}");
    }
    assert_eq!(serve_path("/eu;v=1"), Err(Reason::PolicySkew));
}

#[test]
fn client_address_is_recorded_only_if_every_reading_permits_it() {
    let shop = tenant_id("shop");
    let snapshot = fleet_with(with_route(), 0);
    let recorded = |path| recorded(&snapshot, &shop, &read(path).unwrap(), ClientCountry::NotAsked);
    assert_eq!(recorded("/a;b"), Some(AddressMask::Network));
    assert_eq!(recorded("/;x=%2Feu"), None);
    assert_eq!(recorded("/;x=%2Fa/eu"), None, "some backends interpret it as /eu");
}

#[test]
fn request_without_host_matches_only_tenants_claimed_without_host() {
    let mut policy = policy(1, vec![document("shop", &[&[0]])]);
    assert_eq!(decide_path(&snapshot(policy.clone(), 0), "", "/a"), Decision::Refuse(Reason::BadRequest));
    let claim = TenantMatch {
        host: None,
        path_prefix: PathPrefix::new("/a"),
        header: None,
        credential: None,
        port: None,
        is_portal: false,
        listener: None,
    };
    policy.claims = TenantMatcher::build([(TENANT, [claim])]).unwrap();
    assert_eq!(decide_path(&snapshot(policy, 0), "", "/a"), LOCAL);
}
