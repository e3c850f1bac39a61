//! A small fleet and tenants in it, for tests.

use std::sync::Arc;

use super::{Diagnostic, FleetDocument, LoadedDocuments, Source, check_fleet, load};

/// Regions of five countries; two of them in `set:EU`, one labelled.
pub(crate) const FLEET: &str = r#"
version = 3
mesh = "test"
revoked = ["eu-1"]
[regions]
ch = { country = "CH", latitude = 47.4, longitude = 8.5 }
de = { country = "DE", latitude = 50.1, longitude = 8.7, labels = ["sovereign"] }
fr = { country = "FR", latitude = 48.9, longitude = 2.4 }
gb = { country = "GB", latitude = 51.5, longitude = -0.1 }
us = { country = "US", latitude = 39.0, longitude = -77.5 }
[sets]
EU = ["DE", "FR"]
NEAR = ["CH", "GB"]
"#;

/// Returns a tenant's document with the host `<id>.example`, the rules `residency`, and a pool in every
/// region.
pub(crate) fn tenant(id: &str, residency: &str) -> Source {
    tenant_known_by(id, &format!("host = \"{id}.example\""), residency)
}

/// Returns a tenant's document with the match `recognised`, the rules `residency`, and a pool in every
/// region.
pub(crate) fn tenant_known_by(id: &str, recognised: &str, residency: &str) -> Source {
    let pools =
        ["ch", "de", "fr", "gb", "us"].map(|region| format!("{region} = {{ backends = [\"10.0.0.1:80\"] }}"));
    let text = format!(
        "version = 1\nid = \"{id}\"\n[[match]]\n{recognised}\n[residency]\n{residency}\n[pools]\n{}\n",
        pools.join("\n")
    );
    Source::new(format!("tenants/{id}.toml"), text)
}

/// Returns the fleet document.
pub(crate) fn fleet_source() -> Source {
    Source::new("fleet.toml", FLEET)
}

/// Returns the parsed fleet document.
pub(crate) fn fleet() -> Arc<FleetDocument> {
    check_fleet(&fleet_source()).0.unwrap()
}

/// Loads the tenants' documents in the test fleet.
pub(crate) fn loaded(tenants: &[Source]) -> LoadedDocuments {
    load(&fleet_source(), tenants).unwrap_or_else(|found| panic!("{}", shown(&found)))
}

/// Returns the errors of the tenants' documents in the test fleet.
pub(crate) fn errors(tenants: &[Source]) -> String {
    shown(&load(&fleet_source(), tenants).expect_err("an error"))
}

/// Formats diagnostics as an operator sees them.
pub(crate) fn shown(diagnostics: &[Diagnostic]) -> String {
    diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// Returns a tenant's document whose first line has the inline table `budgets`.
pub(crate) fn tenant_with_budgets(id: &str, budgets: &str) -> Source {
    let mut source = tenant(id, "allow = [\"any\"]");
    source.text = format!("budgets = {{ {budgets} }}\n{}", String::from_utf8_lossy(&source.text)).into();
    source
}

/// Returns a policy whose only tenant has these budgets.
pub(crate) fn policy_with_budgets(budgets: &str) -> crate::Policy {
    loaded(&[tenant_with_budgets("a", budgets)]).policy
}
