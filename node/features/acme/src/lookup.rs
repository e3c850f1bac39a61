//! Looks up where the records of a host lead, and which tenant they name.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_acme_core::{Lookup, stable_hash};
use graticule_node_policy::policy::{DnsZone, HostPattern, Policy, Tenant, TenantId};
use graticule_node_runtime::world::{NameRecord, follow_aliases};
use tokio::time::timeout;

use super::dns01::{self, ChallengeZone};
use super::handle::Acme;

/// The resolver has not answered.
pub(super) struct NoAnswer;

pub(super) async fn look_up(acme: &Acme, zone: &dyn ChallengeZone, host: &str, tenant: &TenantId) -> Lookup {
    let (delegate, caa, other_tenant) = tokio::join!(
        dns01::delegate_of(acme, zone, host),
        timeout(CAA_TIMEOUT, caa_digest(acme, host)),
        other_tenant(acme, host, tenant)
    );
    Lookup {
        addresses: if delegate.is_some() { Vec::new() } else { addresses(acme, host).await },
        is_delegated: delegate.is_some(),
        caa: caa.ok().flatten(),
        other_tenant: other_tenant.ok().flatten(),
    }
}

/// Returns whether the host has addresses, and all are the fleet's.
pub(super) async fn leads_only_to_fleet(acme: &Arc<Acme>, host: &str) -> bool {
    let found = addresses(acme, host).await;
    let checking = acme
        .with(move |state, _| !found.is_empty() && found.iter().all(|address| state.queue.is_own(address)));
    checking.await.unwrap_or(false)
}

/// Returns an error if the CNAME of the host names a tenant without a claim to it. If it names none, that of its
/// challenge name decides.
pub(super) async fn other_tenant(acme: &Acme, host: &str, id: &TenantId) -> Result<Option<String>, NoAnswer> {
    let policy = Arc::clone(&acme.shared.snapshot().policy);
    let (Some(tenant), Ok(pattern)) = (find(&policy, id), host.parse::<HostPattern>()) else {
        return Ok(None);
    };
    let zone = policy.fleet.dns.as_ref();
    if zone.is_none() && tenant.plan.is_none() {
        return Ok(None);
    }
    let resolver = &*acme.world.names;
    let following = follow_aliases(resolver, host.to_owned(), |target| tenant_named(&policy, target));
    let owner = timeout(LOOKUP_TIMEOUT, following).await.map_err(|_| NoAnswer)?.map_err(|_| NoAnswer)?;
    let (record, is_permitted) = if let Some(owner) = owner {
        let is_permitted = find(&policy, &owner).is_some_and(|owner| shares(owner, tenant, &pattern));
        (host.to_owned(), is_permitted)
    } else {
        let name = DnsZone::challenge_name(host);
        let following = follow_aliases(resolver, name.clone(), |target| zone?.tenant_of_challenge(target));
        let Ok(Ok(Some(owner))) = timeout(LOOKUP_TIMEOUT, following).await else { return Ok(None) };
        // A wildcard and its apex have one challenge name.
        let is_permitted =
            find(&policy, &owner).is_some_and(|owner| hosts(owner).any(|own| own.name() == pattern.name()));
        (name, is_permitted)
    };
    let target = zone.and_then(|zone| zone.name_of(id)).map(|name| {
        format!("; point it at {}", if record == host { name } else { DnsZone::challenge_name(&name) })
    });
    Ok((!is_permitted).then(|| {
        format!(
            "the CNAME of {record} names another tenant, so no certificate is ordered{}",
            target.unwrap_or_default()
        )
    }))
}

/// Returns a digest of the CAA records that apply (RFC 8659, section 3), which is 0 without any. `None` if a lookup fails.
async fn caa_digest(acme: &Acme, host: &str) -> Option<u64> {
    let mut name = host.trim_start_matches("*.");
    while let Some((_, parent)) = name.split_once('.') {
        let records = acme.world.names.targets(name, NameRecord::Caa).await.ok()?;
        if !records.is_empty() {
            return Some(stable_hash(records.join("\n")));
        }
        name = parent;
    }
    Some(0)
}

async fn addresses(acme: &Acme, host: &str) -> Vec<IpAddr> {
    if host.starts_with("*.") {
        return Vec::new();
    }
    let found = timeout(LOOKUP_TIMEOUT, acme.world.names.lookup(host)).await;
    found.into_iter().flatten().flat_map(|found| found.addresses).take(ADDRESSES_MAX).collect()
}

/// Returns the tenant whose own name this is, in the fleet's zone or from its plan. One in the zone need not exist.
fn tenant_named(policy: &Policy, name: &str) -> Option<TenantId> {
    let (label, parent) = name.split_once('.')?;
    let id: TenantId = label.parse().ok()?;
    let is_in_zone = policy.fleet.dns.as_ref().is_some_and(|zone| zone.name == parent);
    let is_claimed =
        |tenant: &Tenant| tenant.plan.is_some() && hosts(tenant).any(|host| host.to_string() == name);
    (is_in_zone || find(policy, &id).is_some_and(is_claimed)).then_some(id)
}

/// Returns whether `tenant` may have a host whose records name `owner`: that one matches it too, or it is the tenant's
/// own name on a platform whose DNS wildcard leads to a tenant of the operator.
fn shares(owner: &Tenant, tenant: &Tenant, host: &HostPattern) -> bool {
    let name = host.name();
    let covers = |claimed: &HostPattern| {
        let is_below = name.strip_suffix(claimed.name()).is_some_and(|rest| rest.ends_with('.'));
        claimed == host || is_below && matches!(claimed, HostPattern::Wildcard(_))
    };
    let is_own_name = tenant.plan.is_some() && name.split('.').next() == Some(tenant.id.as_str());
    hosts(owner).any(covers) || is_own_name && owner.plan.is_none()
}

fn find<'p>(policy: &'p Policy, id: &TenantId) -> Option<&'p Tenant> {
    Some(policy.tenant(policy.tenant_by_id(id)?)?.as_ref())
}

fn hosts(tenant: &Tenant) -> impl Iterator<Item = &HostPattern> {
    tenant.claims.iter().filter_map(|claim| claim.host.as_ref())
}

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// These records only serve to notice a correction, so they must not delay an order.
const CAA_TIMEOUT: Duration = Duration::from_secs(2);
const ADDRESSES_MAX: usize = 16;
