//! DNS-01 through a challenge name that a customer has delegated to the fleet's zone.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::RegionName;
use graticule_node_acme_core::Record;
use graticule_node_control::peers::Mesh;
use graticule_node_dns_core::{Answer, Call, Challenge};
use graticule_node_policy::policy::{DnsZone, HostPattern, TenantId};
use graticule_node_runtime::task;
use graticule_node_runtime::world::follow_aliases;
use tokio::time::{Instant, sleep, timeout};

use super::handle::Acme;

/// Returns the tenant to whose challenge name that of `host` leads, if this tenant matches the host.
pub(super) async fn delegate_of(acme: &Acme, host: &str) -> Option<TenantId> {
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
    let challenge = Challenge { tenant: id, value: String::new() };
    (is_claimed && challenge.is_permitted(policy, &acme.region)).then_some(challenge.tenant)
}

/// Returns the tenant whose challenge name the next order uses; `None` for another kind of challenge.
pub(super) async fn choose(acme: &Arc<Acme>, record: &Record) -> Option<TenantId> {
    let host = record.host.clone();
    let delegate = delegate_of(acme, &host).await;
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

/// Makes all name servers answer a challenge. Returns whether there is one that does.
pub(super) async fn publish(mesh: &Mesh, region: &RegionName, challenge: Challenge) -> bool {
    let is_published = call_all(mesh, region, &Call::Publish(challenge), DOCUMENT_WAIT_MAX).await;
    if is_published {
        sleep(CACHE_TIME).await;
    }
    is_published
}

/// Removes a challenge without waiting. If that fails, it expires.
pub(super) fn withdraw(mesh: Rc<Mesh>, region: RegionName, challenge: Challenge) {
    task::spawn_detached("challenge withdrawal", async move {
        call_all(&mesh, &region, &Call::Withdraw(challenge), Duration::ZERO).await;
    });
}

/// Returns whether some node has carried out the call. Refused calls are repeated for `patience`.
async fn call_all(mesh: &Mesh, region: &RegionName, call: &Call, patience: Duration) -> bool {
    let deadline = Instant::now() + patience;
    let peers: BTreeSet<_> = mesh.links().all().iter().map(|link| link.peer.node.clone()).collect();
    let calls = peers.iter().map(Some).chain([None]).map(async |peer| {
        loop {
            let answer = match peer {
                Some(peer) => mesh.links().to(peer)?.call_about_dns(call).await?,
                None => mesh.answer_about_dns(region, call),
            };
            if !matches!(answer, Answer::Refused) || Instant::now() >= deadline {
                return Some(answer);
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
    join_all(calls).await.iter().any(|answer| matches!(answer, Some(Answer::Done)))
}

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a name server may take to get the tenant's document.
const DOCUMENT_WAIT_MAX: Duration = Duration::from_secs(30);
/// The CA's resolver may have just asked for another host of the tenant. Unbound keeps a TTL of 1 s for up to 2 s.
const CACHE_TIME: Duration = Duration::from_millis(2_100);
