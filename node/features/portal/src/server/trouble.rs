//! Reports to the operator why portals do not work at this node: the fleet's portal secret is missing, or no reachable node can
//! sign the changes that forms make.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::Finding;
use graticule_node_atomics::Moment;
use graticule_node_diagnosis::local;
use graticule_node_policy::policy::TenantId;
use parking_lot::{Mutex, MutexGuard};

use super::PortalServer;
use crate::secrets::{NoFleetSecret, has_fleet_secret};

/// The tenants for whose last form no signer was found, with the time of that search.
#[derive(Debug, Default)]
pub(super) struct Unsigned(Mutex<BTreeMap<TenantId, Moment>>);

impl Unsigned {
    pub(super) fn record(&self, tenant: &TenantId, has_signer: bool, now: Moment) {
        let mut tenants = self.recent(now);
        if has_signer {
            tenants.remove(tenant);
        } else if tenants.len() < TENANTS_MAX {
            tenants.insert(tenant.clone(), now);
        }
    }

    fn recent(&self, now: Moment) -> MutexGuard<'_, BTreeMap<TenantId, Moment>> {
        let mut tenants = self.0.lock();
        tenants.retain(|_, failed| now.since(*failed) < MEMORY);
        tenants
    }
}

/// Reads a file if this node has a portal to serve: call this on the background thread.
pub(crate) fn finding(server: &PortalServer) -> Option<Finding> {
    let snapshot = server.shared.snapshot();
    let tenants = snapshot.policy.tenants.iter();
    let mut portals =
        tenants.filter(|tenant| tenant.portal_regions().contains(snapshot.here.region)).peekable();
    portals.peek()?;
    let (cause, tenants): (_, Vec<_>) = if has_fleet_secret(&server.secrets) {
        let unsigned = server.unsigned.recent(server.world.clock.now()).clone();
        (NO_SIGNER.to_owned(), portals.filter(|tenant| unsigned.contains_key(&tenant.id)).collect())
    } else {
        (NoFleetSecret.to_string(), portals.collect())
    };
    let tenants: Vec<_> = tenants.iter().map(|tenant| tenant.id.to_string()).collect();
    (!tenants.is_empty())
        .then(|| local::portal(server.peers.node.as_str(), server.peers.region.as_str(), cause, tenants))
}

const NO_SIGNER: &str = "forms are refused: it reaches no node in the tenant's regions that has `admin.signing_key` and the \
    same file `fleet/portal`";
const MEMORY: Duration = Duration::from_mins(10);
const TENANTS_MAX: usize = 100;
