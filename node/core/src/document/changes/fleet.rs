//! Compares fleet documents.

use graticule_geo::CountrySet;

use super::Effect;
use super::differences::Difference;
use super::part::{Part, value};
use crate::document::FleetDocument;
use crate::policy::{Fleet, Region, Signer};

/// Returns the differences between two fleet documents.
///
/// Labels and sets of countries permit nothing by themselves: they count where a tenant's rules use them.
/// A region does, because its nodes may receive requests, and its country decides whose law applies there.
pub(super) fn differences([before, after]: [&FleetDocument; 2]) -> Vec<Difference> {
    let mut found = description(before).differences(&description(after));
    let [old, new] = [before, after].map(|document| &document.fleet().revoked);
    for node in new.difference(old) {
        found.add(Effect::Narrows, &format!("node {node}"), "revoked");
    }
    for node in old.difference(new) {
        found.add(Effect::Widens, &format!("node {node}"), "no longer revoked");
    }
    found.sentences().collect()
}

fn description(document: &FleetDocument) -> Part {
    let Fleet { version: _, mesh, regions, revoked: _, signers } = document.fleet();
    Part::default()
        .with("mesh", value(mesh).permission())
        .with_all(regions.iter().map(|at| (format!("region {}", at.name), region(at))))
        .with_all(
            document.sets().iter().map(|(name, set)| (format!("set {}", name.as_str()), countries(set))),
        )
        .with_all(signers.iter().map(|at| (format!("signer {}", at.name), signer(at))))
}

fn signer(signer: &Signer) -> Part {
    let Signer { name: _, key, tenants, retired } = signer;
    let tenants = tenants.as_ref().map_or_else(
        || vec!["all tenants".to_owned()],
        |tenants| tenants.iter().map(|tenant| format!("tenant {tenant}")).collect(),
    );
    Part::default()
        .with("key", value(key))
        .with("retired", value(retired))
        .with_all(tenants.into_iter().map(|tenant| (tenant, Part::default())))
}

fn region(region: &Region) -> Part {
    let Region { name: _, country, coordinates, labels } = region;
    Part::default()
        .permission()
        .with("country", value(country).permission())
        .with("latitude", value(&coordinates.latitude()))
        .with("longitude", value(&coordinates.longitude()))
        .with_all(labels.iter().map(|label| (format!("label {}", label.as_str()), Part::default())))
}

fn countries(set: &CountrySet) -> Part {
    Part::default().with_all(set.iter().map(|country| (country.to_string(), Part::default())))
}
