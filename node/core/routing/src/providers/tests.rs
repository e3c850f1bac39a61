//! Tests of the selection of providers.

use graticule_node_policy::document::testing::{PROVIDERS, load_models};

use super::*;

/// Returns the providers that are tried, in their order.
fn tried(residency: &str, client: ClientCountry) -> String {
    let keys = format!(
        "residency = {{ {residency} }}\naccess = 'anyone'\nroute = [{{ path_prefix = '/v1', model_api = true }}]
        models.chat.targets = ['world/m', 'us/m', 'eu/m', 'de/m', 'private/m']"
    );
    let policy = load_models(PROVIDERS, &keys).unwrap().policy;
    let tenant = &policy.tenants[0];
    let targets = ProviderRules::of(&policy.fleet, tenant, "/v1", client)
        .targets(&tenant.models.as_ref().unwrap()["chat"]);
    targets.iter().map(|permitted| permitted.provider.name.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_country_of_a_provider_must_be_permitted() {
    for (residency, expected) in [
        ("allow = ['any']", "world us eu de"),
        ("allow = ['any'], deny = ['country:GB']", "us eu de"),
        ("allow = ['any'], deny = ['country:FR']", "us de"),
        ("allow = ['set:EU']", "eu de"),
        ("allow = ['country:DE']", "de"),
        ("allow = ['country:DE', 'country:FR']", "eu de"),
        ("allow = ['country:CH']", ""),
        ("allow = ['label:sovereign']", "de"),
        ("allow = ['set:EU'], deny = ['label:sovereign']", "eu"),
        ("allow = ['country:CH', 'label:no-retention']", "us"),
    ] {
        assert_eq!(tried(residency, ClientCountry::NotAsked), expected, "{residency}");
    }
}

#[test]
fn fallback_tiers_come_before_the_order_of_targets() {
    let residency = "allow = ['country:DE'], fallback = [['set:EU'], ['any']]";
    assert_eq!(tried(residency, ClientCountry::NotAsked), "de eu world us");
}

#[test]
fn rules_of_the_clients_country_apply() {
    let residency = "allow = ['any'], home = 'de', unknown = 'home', client = [{ when = ['set:EU'], allow = ['set:EU'] }]";
    let from = |country: &str| ClientCountry::Known(country.parse().unwrap());
    assert_eq!(tried(residency, from("FR")), "eu de");
    assert_eq!(tried(residency, from("US")), "world us eu de");
    assert_eq!(tried(residency, ClientCountry::Unknown), "de");
    assert_eq!(tried(residency, ClientCountry::NotAsked), "");
}
