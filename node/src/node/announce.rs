//! The state that this node publishes: to the mesh by gossip, and to each peer in probes.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_gossip::Gossip;
use graticule_gossip_core::{Announcement, Generation, MeshAddress};
use graticule_node_control::peers::Tracking;
use graticule_node_core::Snapshot;
use graticule_node_core::document::DocumentFormat;
use graticule_node_core::mesh::{Exceptions, Report};
use graticule_node_link::node_state::NodeState;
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
        ..Announcement::new(own.node.clone(), own.region.clone(), generation, mesh)
    }
}

/// Returns the report for probes, to which the load is added when a probe is sent, and the exceptions
/// for peers.
pub(super) fn report(snapshot: &Snapshot, draining: bool) -> (Report, Exceptions) {
    let exceptions = exceptions(snapshot);
    let report = Report {
        load: 0.0,
        draining,
        fleet_version: snapshot.policy.fleet.version.0,
        policy_digest: snapshot.policy.digest.0,
        exceptions: exceptions.digest(),
    };
    (report, exceptions)
}

/// Returns the tenants that have pools in this region, but no available backend in any of them.
fn exceptions(snapshot: &Snapshot) -> Exceptions {
    let mut failed = snapshot.pools.exhausted().filter_map(|at| Some(snapshot.policy.tenant(at)?.id.clone()));
    let tenants = failed.by_ref().take(Exceptions::TENANTS_MAX).collect();
    Exceptions { tenants, many: failed.next().is_some() }
}

/// Updates announcement and report after changes. Gossip stops when the future is dropped.
pub(super) async fn run(
    shared: Arc<NodeState>,
    gossip: Gossip,
    mut announcement: Announcement,
    tracking: Rc<Tracking>,
) {
    let mut published = shared.published();
    let mut known = shared.snapshot();
    while published.changed().await.is_ok() {
        let snapshot = shared.snapshot();
        let draining = shared.drain.is_draining();
        let refused = shared.reloads.documents();
        let same_policy = Arc::ptr_eq(&snapshot.policy, &known.policy);
        let same_pools = Arc::ptr_eq(&snapshot.pools, &known.pools);
        let orders = shared.orders_certificates.load(Ordering::Relaxed);
        let same_state = draining == announcement.draining && orders == announcement.orders_certificates;
        if same_policy && same_pools && same_state && refused == announcement.refused {
            continue;
        }
        let (report, exceptions) = report(&snapshot, draining);
        tracking.set_report(report, exceptions);
        (announcement.draining, announcement.refused) = (draining, refused);
        announcement.orders_certificates = orders;
        announcement.fleet_version = snapshot.policy.fleet.version.0;
        announcement.policy_digest = snapshot.policy.digest.to_string();
        gossip.announce(announcement.clone());
        known = snapshot;
    }
}
