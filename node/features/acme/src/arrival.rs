//! Tells whether the keys of a tenant have reached this node, before other regions delete theirs.

use std::sync::Arc;

use graticule_node_policy::policy::TenantId;

use super::handle::Acme;
use super::uploads::Uploads;

/// Returns whether this node lacks a key of the tenant that it may have, and that is not known to be lost.
pub async fn awaits_keys(acme: Option<&Arc<Acme>>, uploads: &Arc<Uploads>, tenant: &TenantId) -> bool {
    let id = tenant.to_string();
    if uploads.get(&id).is_some() && !uploads.with_lost_keys().contains(&id) && !uploads.has(id, 0).await {
        return true;
    }
    let Some(acme) = acme else { return false };
    let tenant = tenant.clone();
    let checking = acme.with(move |state, now| {
        let inventory = &state.inventory;
        inventory.hosts().wanted.iter().any(|(name, host)| {
            host.tenant == tenant
                && host.regions.contains(inventory.region())
                && !inventory.is_covered(name, now)
                && inventory
                    .get(name)
                    .is_some_and(|record| record.valid(now).is_some() && record.key.is_none())
        })
    });
    checking.await.unwrap_or(true)
}
