//! Deletes unreadable files of the data directory if residency may forbid their data in this region. Their contents are
//! unknown, so it judges by the tenant or host in a file's name, or else by the rules of all tenants.

use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_node_base::RegionIndex;
use graticule_node_data::{DataDirectory, Residency, Subject};
use graticule_node_policy::policy::{Policy, Tenant};
use graticule_node_state::NodeState;
use tokio::time::sleep;

/// Runs until the future is dropped.
pub(super) async fn review(data: &DataDirectory, shared: &NodeState) {
    // The documents with which a node starts may be much older than its files.
    drop(shared.readiness.outdated.subscribe().wait_for(|is_outdated| !is_outdated).await);
    let mut applied = Weak::new();
    loop {
        let policy = Arc::clone(&shared.snapshot().policy);
        let here = shared.snapshot().here.region;
        let is_new = applied.as_ptr() != Arc::as_ptr(&policy);
        applied = Arc::downgrade(&policy);
        data.review(is_new, move |residency, subject| is_forbidden(&policy, here, residency, subject)).await;
        sleep(INTERVAL).await;
    }
}

fn is_forbidden(policy: &Policy, here: RegionIndex, residency: Residency, subject: Subject<'_>) -> bool {
    let forbids = |tenant: &Arc<Tenant>| match residency {
        Residency::Anywhere => false,
        Residency::Serving => !tenant.common_regions().contains(here),
        Residency::Receiving => tenant.forbids_keys_in(here),
    };
    let owner = match subject {
        Subject::Tenant(id) => id.parse().ok().and_then(|id| policy.tenant_by_id(&id)),
        Subject::Host(host) => policy.claims.owner_of_host(host),
        Subject::AnyTenant => None,
    };
    match owner.and_then(|index| policy.tenant(index)) {
        Some(tenant) => forbids(tenant),
        // A removed tenant has no rules, and its files wait for its erasure.
        None => !matches!(subject, Subject::Tenant(_)) && policy.tenants.iter().any(forbids),
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
