//! What the chart's values mean for `fleet.toml` and the plans. Keys that the values do not name stay as they are.

use anyhow::Context;
use toml::{Table, Value, toml};

use super::settings::{Cluster, InvalidSettings, Settings};
use super::store::{Store, files};

/// Creates the `ConfigMap` with which the nodes start before they have a history, unless it exists. Returns the name of
/// the mesh.
pub(super) async fn create_first(settings: &Settings, store: &Store) -> anyhow::Result<String> {
    let name = settings.config_maps.get(".").context("no ConfigMap is named for fleet.toml")?;
    if let Some(text) = store.config_map(name).await?.get(FLEET) {
        let mesh = text.parse::<Table>().ok().and_then(|fleet| Some(fleet.get("mesh")?.as_str()?.to_owned()));
        let invalid =
            || InvalidSettings(format!("{FLEET} in the ConfigMap {name} is invalid; run `graticule check`"));
        return Ok(mesh.ok_or_else(invalid)?);
    }
    let mesh = settings.mesh.as_str();
    let mut fleet = toml! {
        version = 1
        mesh = mesh
    };
    add_region(&mut fleet, &settings.cluster);
    store.create_config_map(name, files([(FLEET, &toml::to_string(&fleet)?)])).await?;
    Ok(settings.mesh.clone())
}

/// Adds the region of a cluster, and the signer of its controller. Without a `key`, the signer keeps its own.
pub(super) fn add_cluster(fleet: &mut Table, settings: &Settings, cluster: &Cluster, key: Option<String>) {
    add_region(fleet, cluster);
    let listed = signer(fleet, cluster).and_then(|signer| signer.get("plans")?.as_array());
    // A plan that the values no longer have may still have tenants.
    let mut plans = listed.cloned().unwrap_or_default();
    for plan in settings.plans.keys().map(|name| Value::from(name.as_str())) {
        if !plans.contains(&plan) {
            plans.push(plan);
        }
    }
    // A signer of 0.4.0 gains the claim only from the values, because an upgrade must not need the root key.
    let any_host = Value::from("any-host");
    let may_claim_any_host = signer(fleet, cluster).is_none_or(|signer| {
        signer.get("may_claim").and_then(Value::as_array).is_some_and(|claims| claims.contains(&any_host))
    });
    let mut signer = settings.signer.clone();
    if may_claim_any_host
        && let Some(Value::Array(claims)) = signer.get_mut("may_claim")
        && !claims.contains(&any_host)
    {
        claims.push(any_host);
    }
    signer.insert("plans".to_owned(), plans.into());
    signer.extend(key.map(|key| ("key".to_owned(), key.into())));
    merge(fleet, nested("signers", cluster.signer(), signer));
}

pub(super) fn signer<'f>(fleet: &'f Table, cluster: &Cluster) -> Option<&'f Value> {
    fleet.get("signers")?.get(cluster.signer())
}

/// Sets the keys of `changes`, also in nested tables.
pub(super) fn merge(table: &mut Table, changes: Table) {
    for (key, change) in changes {
        match (table.get_mut(&key), change) {
            (Some(Value::Table(inner)), Value::Table(changes)) => merge(inner, changes),
            (_, value) => drop(table.insert(key, value)),
        }
    }
}

/// Returns whether a document has the keys of `wanted` and no others, whatever its version is.
pub(super) fn is_same(text: &str, wanted: &Table) -> bool {
    let without_version = |mut table: Table| {
        table.remove("version");
        table
    };
    text.parse().ok().map(without_version) == Some(without_version(wanted.clone()))
}

/// A new region without a location gets a country that no rule of residency names.
fn add_region(fleet: &mut Table, cluster: &Cluster) {
    if fleet.get("regions").and_then(|regions| regions.get(&cluster.region)).is_none() {
        let unknown = toml! {
            country = "ZZ"
            latitude = 0
            longitude = 0
        };
        merge(fleet, nested("regions", cluster.region.clone(), unknown));
    }
    merge(fleet, nested("regions", cluster.region.clone(), cluster.location.clone()));
}

fn nested(section: &str, name: String, table: Table) -> Table {
    Table::from_iter([(section.to_owned(), Table::from_iter([(name, table.into())]).into())])
}

pub(super) const FLEET: &str = "fleet.toml";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings(location: &serde_json::Value) -> Settings {
        let written = json!({
            "namespace": "edge", "mesh": "m", "adminPort": 9901, "meshSecret": "s", "configMaps": {}, "root": [],
            "cluster": {"name": "n", "region": "eu", "replicas": 3, "location": location},
            "plans": {"default": {}}, "signer": {"may_route": true}, "fleet": {}, "invited": [],
        });
        serde_json::from_value(written).unwrap()
    }

    #[test]
    fn cluster_keeps_its_location_key_and_earlier_plans() {
        let mut fleet = toml! {
            regions.eu = { country = "DE", latitude = 50, longitude = 8 }
            signers.controller-eu = { key = "old", plans = ["gold"] }
        };
        let settings = settings(&json!({"latitude": 51}));
        add_cluster(&mut fleet, &settings, &settings.cluster, None);
        let expected = "version = 7\nregions.eu = { country = 'DE', latitude = 51, longitude = 8 }\n\
                        signers.controller-eu = { key = 'old', plans = ['gold', 'default'], may_route = true }";
        assert!(is_same(expected, &fleet), "{fleet:?}");
        assert!(!is_same(&format!("{expected}\nrevoked = []"), &fleet));
    }

    #[test]
    fn only_a_new_signer_gains_the_claim_of_any_host() {
        let mut settings = settings(&json!({}));
        settings.signer.insert("may_claim".to_owned(), Value::Array(Vec::new()));
        for (text, claims) in [("", 1), ("signers.controller-eu.may_claim = []", 0)] {
            let mut fleet: Table = text.parse().unwrap();
            for _ in 0..2 {
                add_cluster(&mut fleet, &settings, &settings.cluster, None);
                assert_eq!(fleet["signers"]["controller-eu"]["may_claim"].as_array().unwrap().len(), claims);
            }
        }
    }

    #[test]
    fn region_without_a_location_is_in_no_real_country() {
        let mut fleet = Table::new();
        let settings = settings(&json!({}));
        add_cluster(&mut fleet, &settings, &settings.cluster, Some("new".to_owned()));
        assert_eq!(fleet["regions"]["eu"]["country"].as_str(), Some("ZZ"));
        assert_eq!(fleet["signers"]["controller-eu"]["key"].as_str(), Some("new"));
    }
}
