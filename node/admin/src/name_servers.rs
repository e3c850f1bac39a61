//! Reports the problems of the fleet's DNS zone: faults of this node's name server, of the other ones, and of the delegation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_api::Finding;
use graticule_node_base::RegionSet;
use graticule_node_diagnosis::local::{self, NameServerFault};
use graticule_node_dns::{NameServer, check_zone, describe_zone};
use graticule_node_dns_core::Standing;
use graticule_node_policy::policy::{Receiving, Tenant};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{AdminState, Observer};

/// The problem that the last check of the delegation has found.
#[derive(Debug, Clone, Default)]
pub struct DelegationCheck(watch::Sender<Option<Finding>>);

/// Takes a while with many tenants: call this on the background thread.
pub(super) fn findings(state: &AdminState) -> impl Iterator<Item = Finding> {
    let own = fault(&state.domains.name_server)
        .map(|fault| local::name_server(state.peers.node.as_str(), state.peers.region.as_str(), fault));
    own.into_iter().chain(state.delegation.as_ref().and_then(|check| check.0.borrow().clone()))
}

fn fault(state: &NameServer) -> Option<NameServerFault> {
    if !state.is_enabled.load(Ordering::Relaxed) {
        return None;
    }
    let authority = state.authority.load();
    let served = authority.served.as_ref()?;
    if !authority.is_ready {
        return Some(NameServerFault::NotReady);
    }
    if served.edges().iter().all(|edge| edge.standing == Standing::Unreachable) {
        return Some(NameServerFault::NoNodes);
    }
    let policy = &served.zone.policy;
    let public: RegionSet =
        served.edges().iter().filter_map(|edge| policy.fleet.region_by_name(&edge.region)).collect();
    let lacks_addresses = |tenant: &&Arc<Tenant>| {
        let regions = Receiving::of(tenant).map(Receiving::key_regions);
        tenant.has_dns_name()
            && tenant.is_sealed()
            && regions.is_some_and(|regions| !regions.is_empty() && regions.intersection(public).is_empty())
    };
    let tenants: Vec<_> =
        policy.tenants.iter().filter(lacks_addresses).map(|tenant| tenant.id.to_string()).collect();
    (!tenants.is_empty()).then_some(NameServerFault::NoAddresses(tenants))
}

/// Checks the delegation and all name servers until the future is dropped.
pub(super) async fn check_delegation(observer: &Observer, DelegationCheck(found): &DelegationCheck) {
    observer.own_lists.until_findings_are_read().await;
    loop {
        let policy = Arc::clone(&observer.shared.snapshot().policy);
        let describe = move || describe_zone(&policy, |_, _| false, |_| false);
        let mut zone = observer.background.run(describe).await.ok().flatten();
        if let Some(zone) = &mut zone {
            Box::pin(check_zone(&observer.world, zone)).await;
        }
        found.send_replace(zone.and_then(|zone| local::delegation(&zone.name, &zone.problems)));
        sleep(CHECK_INTERVAL).await;
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(15);
