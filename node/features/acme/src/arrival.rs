//! Tells the tenant API whether the TLS keys of a moving tenant have reached this node, before the old regions delete theirs.

use std::sync::Arc;

use super::handle::Acme;
use super::uploads::Uploads;

/// Returns whether this node lacks a key of the selected tenants that it may have, and that is not known to be lost.
pub async fn awaits_keys(
    acme: Option<&Arc<Acme>>,
    uploads: &Arc<Uploads>,
    is_selected: impl Fn(&str) -> bool + Send + 'static,
) -> bool {
    let mut tenants = uploads.with_existing_keys();
    tenants.retain(|tenant| is_selected(tenant));
    for tenant in tenants {
        if !uploads.has(tenant, 0).await {
            return true;
        }
    }
    let Some(acme) = acme else { return false };
    let checking = acme.with(move |state, now| {
        let inventory = &state.inventory;
        inventory.hosts().wanted.iter().any(|(name, host)| {
            is_selected(host.tenant.as_str())
                && host.regions.contains(inventory.region())
                && !inventory.is_covered(name, now)
                && inventory
                    .get(name)
                    .is_some_and(|record| record.valid(now).is_some() && record.key.is_none())
        })
    });
    checking.await.unwrap_or(true)
}
