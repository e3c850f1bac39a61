//! Probes the firewall engines of a node, and finds the tenants that it cannot serve without one.

use std::sync::Arc;

use graticule_node_config::config::NodeConfig;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Background};
use graticule_node_runtime::world::{Net, World};
use graticule_node_state::NodeState;
use graticule_node_waf_core::{EngineQueue, Tally};

use crate::{AffectedTenants, Firewall};

pub(super) fn configure(firewall: &Firewall, net: Arc<dyn Net>, config: &NodeConfig, workers: usize) {
    let requests_max = config.waf.requests_max.map_or(workers, usize::from);
    let queue =
        EngineQueue::new(config.waf.engines.iter().copied(), requests_max, config.waf.queue_max.into());
    firewall.configure(net, queue, Tally::new(config.metrics.tenants_max as usize));
}

/// Keeps [`Firewall::affected`] current. Never ends.
pub(super) async fn run(shared: Arc<NodeState>, world: World, background: Arc<Background>) {
    let firewall = &shared.firewall;
    let watch = |address| task::spawn("firewall probes", Arc::clone(firewall).watch(world.clone(), address));
    let _probes: Vec<_> = firewall.engines().iter().map(|engine| watch(engine.address)).collect();
    let mut published = shared.published();
    // The digest of the documents for which there is no engine.
    let mut known = None;
    loop {
        let current = firewall.outage().map(|_| shared.snapshot().policy.digest);
        if current != known {
            known = current;
            let state = Arc::clone(&shared);
            let update = move || {
                let new = current.map(|_| affected(&state.snapshot())).unwrap_or_default();
                (**state.firewall.affected.load() != new)
                    .then(|| state.firewall.affected.store(Arc::new(new)))
            };
            if background.run(update).await.flatten().is_some() {
                shared.republish();
            }
        }
        tokio::select! {
            biased;
            () = firewall.health_changed.notified() => {}
            _ = published.changed() => {}
        }
    }
}

fn affected(snapshot: &Snapshot) -> AffectedTenants {
    let mut affected = AffectedTenants::default();
    for tenant in &snapshot.policy.tenants {
        if let Some(gate) = &tenant.gate
            && gate.all_routes().any(|route| route.waf.is_some())
            && tenant.served_in().contains(snapshot.here.region)
        {
            affected.all.push(tenant.id.clone());
            if gate.always_needs_waf_engine() {
                affected.unserved.push(tenant.id.clone());
            }
        }
    }
    affected
}
