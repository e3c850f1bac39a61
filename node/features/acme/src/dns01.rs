//! DNS-01 through a challenge name that a customer has delegated to the fleet's zone.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use graticule_node_acme_core::Record;
use graticule_node_policy::policy::{DnsZone, HostPattern, Policy, TenantId};
use graticule_node_runtime::world::follow_aliases;
use tokio::time::timeout;

use super::handle::Acme;

/// The name servers that answer challenges for this node.
pub trait ChallengeZone {
    /// Returns whether they accept the challenges of `tenant` from this node.
    fn accepts(&self, policy: &Policy, tenant: &TenantId) -> bool;

    /// Makes all of them answer a challenge. Returns whether there is one that does.
    fn publish(&self, tenant: TenantId, value: String) -> LocalBoxFuture<'_, bool>;

    /// Removes a challenge without waiting. If that fails, it expires.
    fn withdraw(&self, tenant: TenantId, value: String);
}

/// Returns the tenant to whose challenge name that of `host` leads, if this tenant matches the host.
pub(super) async fn delegate_of(acme: &Acme, servers: &dyn ChallengeZone, host: &str) -> Option<TenantId> {
    let zone = acme.shared.snapshot().policy.fleet.dns.clone()?;
    let name = DnsZone::challenge_name(host);
    let recognize = |name: &str| zone.tenant_of_challenge(name);
    let id = match recognize(&name) {
        Some(id) => id,
        None => timeout(LOOKUP_TIMEOUT, follow_aliases(&*acme.world.names, name, recognize))
            .await
            .ok()?
            .ok()??,
    };
    let pattern: HostPattern = host.parse().ok()?;
    let policy = &acme.shared.snapshot().policy;
    let tenant = policy.tenant(policy.tenant_by_id(&id)?)?;
    // A wildcard and its apex have one challenge name, even if they belong to different tenants.
    let is_claimed = tenant
        .claims
        .iter()
        .filter_map(|claim| claim.host.as_ref())
        .any(|claimed| claimed.name() == pattern.name());
    (is_claimed && servers.accepts(policy, &id)).then_some(id)
}

/// Returns the tenant whose challenge name the next order uses; `None` for another kind of challenge.
pub(super) async fn choose(
    acme: &Arc<Acme>,
    servers: &dyn ChallengeZone,
    record: &Record,
) -> Option<TenantId> {
    let host = record.host.clone();
    let delegate = delegate_of(acme, servers, &host).await;
    if host.starts_with("*.") {
        // There is no other way, and the CA's resolver may see more than ours.
        let owner =
            acme.with(move |state, _| Some(state.inventory.hosts().wanted.get(&host)?.tenant.clone()));
        return delegate.or(owner.await?);
    }
    // After a failure, the other two kinds get a turn each, if they can succeed.
    if delegate.is_some()
        && !record.progress.failures.is_multiple_of(3)
        && let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, acme.world.names.lookup(&host)).await
        && acme
            .with(move |state, _| state.addresses.values().flatten().any(|own| found.addresses.contains(own)))
            .await?
    {
        return None;
    }
    delegate
}

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
