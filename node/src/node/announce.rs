//! The state that this node publishes: to the mesh by gossip, and to each peer in probes.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_gossip::Gossip;
use graticule_gossip_core::{Announcement, Generation, MeshAddress};
use graticule_node_admin::ApiAccess;
use graticule_node_control::peers::Tracking;
use graticule_node_mesh::mesh::{Exceptions, Report};
use graticule_node_policy::document::DocumentFormat;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::NodeState;
use graticule_node_tls::identity::PeerIdentity;

/// Returns the first announcement for gossip.
pub(super) fn announcement(
    snapshot: &Snapshot,
    own: &PeerIdentity,
    generation: Generation,
    mesh: MeshAddress,
) -> Announcement {
    Announcement {
        software: env!("CARGO_PKG_VERSION").to_owned(),
        fleet_version: snapshot.policy.fleet.version.0,
        policy_digest: snapshot.policy.digest.to_string(),
        draining: false,
        document_format: DocumentFormat::CURRENT.0,
        shares_buckets: true,
        ..Announcement::new(own.node.clone(), own.region.clone(), generation, mesh)
    }
}

/// Returns the report for probes, to which the load is added when a probe is sent, and the exceptions
/// for peers.
pub(super) fn report(
    snapshot: &Snapshot,
    also_unserved: &[TenantId],
    draining: bool,
) -> (Report, Exceptions) {
    let exceptions = exceptions(snapshot, also_unserved);
    let report = Report {
        load: 0.0,
        draining,
        fleet_version: snapshot.policy.fleet.version.0,
        policy_digest: snapshot.policy.digest.0,
        exceptions: exceptions.digest(),
    };
    (report, exceptions)
}

/// Returns the tenants that have pools in this region, but no available backend in any of them, and those in
/// `also_unserved`, which have no firewall engine or are left to peers.
fn exceptions(snapshot: &Snapshot, also_unserved: &[TenantId]) -> Exceptions {
    let failed = snapshot.pools.exhausted().filter_map(|at| Some(snapshot.policy.tenant(at)?.id.clone()));
    // One more than fits shows that there are many.
    let enough = Exceptions::TENANTS_MAX + 1;
    Exceptions::new(failed.take(enough).chain(also_unserved.iter().take(enough).cloned()))
}

/// Updates announcement and report after changes. Gossip stops when the future is dropped.
pub(super) async fn run(
    shared: Arc<NodeState>,
    gossip: Gossip,
    mut announcement: Announcement,
    tracking: Rc<Tracking>,
    access: Arc<ApiAccess>,
) {
    let mut published = shared.published();
    // The firewall may have found its exceptions before this task began.
    published.mark_changed();
    let mut known = shared.snapshot();
    let mut also_unserved: Vec<TenantId> = Vec::new();
    while published.changed().await.is_ok() {
        let snapshot = shared.snapshot();
        let draining = shared.drain.is_draining();
        let refused = shared.reloads.documents();
        let same_policy = Arc::ptr_eq(&snapshot.policy, &known.policy);
        let same_pools = Arc::ptr_eq(&snapshot.pools, &known.pools);
        let orders = shared.orders_certificates.load(Ordering::Relaxed);
        let is_dial_only = shared.is_dial_only.load(Ordering::Relaxed);
        let has_tokens = access.has_tokens();
        let same_state = draining == announcement.draining
            && orders == announcement.orders_certificates
            && is_dial_only == announcement.is_dial_only
            && has_tokens == announcement.has_tokens;
        let affected = shared.firewall.affected.load_full();
        let unserved = affected.unserved.get(..=Exceptions::TENANTS_MAX).unwrap_or(&affected.unserved);
        let unserved = [unserved, shared.readiness.left_to_peers.load().as_slice()].concat();
        let same_exceptions = same_pools && also_unserved == unserved;
        if same_policy && same_exceptions && same_state && refused == announcement.refused {
            continue;
        }
        also_unserved = unserved;
        let (report, exceptions) = report(&snapshot, &also_unserved, draining);
        tracking.set_report(report, exceptions);
        (announcement.draining, announcement.refused) = (draining, refused);
        announcement.orders_certificates = orders;
        announcement.is_dial_only = is_dial_only;
        announcement.has_tokens = has_tokens;
        announcement.fleet_version = snapshot.policy.fleet.version.0;
        announcement.policy_digest = snapshot.policy.digest.to_string();
        gossip.announce(announcement.clone());
        known = snapshot;
    }
}
