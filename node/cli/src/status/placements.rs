//! Says where the primaries of tenants are, and which are held.

use graticule_node_api::tenants::{PlacementResource, PlacementSummary, TenantCall, TenantRoute};

use crate::client::{Caller, call_tenants};

/// Returns `None` if no tenant has a primary, or the node cannot tell.
pub(super) async fn ask(admin: Caller<'_>) -> Option<PlacementSummary> {
    let call = TenantCall::<PlacementSummary>::new(TenantRoute::ListPlacements, &[]);
    call_tenants(admin, &call).await.ok()?.ok().filter(|summary| !summary.primaries.is_empty())
}

pub(super) fn summary(summary: &PlacementSummary) -> String {
    let counts: Vec<_> =
        summary.primaries.iter().map(|(region, count)| format!("{count} in {region}")).collect();
    let mut lines = vec![format!("primaries: {}", counts.join(", "))];
    lines.extend(summary.holds.iter().map(described_placement));
    lines.join("\n")
}

pub(crate) fn described_placement(placement: &PlacementResource) -> String {
    let PlacementResource { tenant, region, pool, epoch, state } = placement;
    let cell = pool.as_ref().map(|pool| format!(", cell {pool}")).unwrap_or_default();
    let state = match state.as_str() {
        "open" => "writes pass",
        "draining" => "new writes wait, and earlier ones are finishing",
        "held" => "writes are held, and none is in flight",
        "expired" => "its hold has expired, and writes pass",
        other => other,
    };
    format!("{tenant}: primary {region}{cell}, epoch {epoch}; {state}")
}
