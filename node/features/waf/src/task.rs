//! Probes the firewall engines of a node, and finds the tenants that lack one, or skip rules that none has.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_config::config::NodeConfig;
use graticule_node_policy::policy::{RuleRange, Tenant, TenantId};
use graticule_node_routing::collector::CollectorLocation;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Background};
use graticule_node_runtime::world::{Net, World};
use graticule_node_waf_core::{EngineQueue, Tally};
use tokio::sync::watch;

use crate::{AffectedTenants, Firewall};

pub fn configure(firewall: &Firewall, net: Arc<dyn Net>, config: &NodeConfig, workers: usize) {
    let requests_max = config.waf.requests_max.map_or(workers, usize::from);
    let queue =
        EngineQueue::new(config.waf.engines.iter().copied(), requests_max, config.waf.queue_max.into());
    let location = match &config.waf.region {
        Some(region) => CollectorLocation::Region(region.clone()),
        None if config.waf.remote_engine().is_some() => CollectorLocation::Unknown,
        None => CollectorLocation::Local,
    };
    firewall.configure(net, location, queue, Tally::new(config.metrics.tenants_max as usize));
}

/// Returns the tenants with a firewall whose rules keep some requests of this region from its engines. Takes a while with
/// many tenants.
pub fn tenants_forbidding_engines(firewall: &Firewall, snapshot: &Snapshot) -> Vec<TenantId> {
    let (location, fleet) = (firewall.location(), &snapshot.policy.fleet);
    if *location == CollectorLocation::Local {
        return Vec::new();
    }
    let forbidding = snapshot.policy.tenants.iter().filter(|tenant| {
        needs_engine(snapshot, tenant) && !location.permits_all_in(fleet, tenant, snapshot.here.region)
    });
    forbidding.map(|tenant| tenant.id.clone()).collect()
}

/// Keeps [`Firewall::affected`] current for the `newest` snapshot, which changes with `published`. Never ends.
pub async fn run(
    firewall: &Arc<Firewall>,
    world: World,
    background: Arc<Background>,
    newest: impl Fn() -> Arc<Snapshot> + Clone + Send + 'static,
    mut published: watch::Receiver<u64>,
    on_change: impl Fn(),
) {
    let watch = |address| task::spawn("firewall probes", Arc::clone(firewall).watch(world.clone(), address));
    let _probes: Vec<_> = firewall.engines().iter().map(|engine| watch(engine.address)).collect();
    // The digest of the documents for which there is no engine.
    let mut known = None;
    // The documents and the engines' rules that were compared last, and what was found.
    let mut compared = None;
    let mut warned = BTreeSet::new();
    loop {
        let pair = firewall.known_rules().map(|rules| (newest().policy.digest, rules));
        if pair != compared
            && let Some((_, rules)) = pair.clone()
        {
            compared = pair;
            let newest = newest.clone();
            let unknown = background.run(move || unknown_rules(&newest(), &rules)).await.unwrap_or_default();
            for (tenant, rule) in unknown.difference(&warned) {
                tracing::warn!(%tenant, %rule, "skip_rules names an unknown rule, which no firewall engine has");
            }
            warned = unknown;
        }
        let current = firewall.outage().map(|_| newest().policy.digest);
        if current != known {
            known = current;
            let firewall = Arc::clone(firewall);
            let newest = newest.clone();
            let update = move || {
                let new = current.map_or_default(|_| affected(&newest()));
                (**firewall.affected.load() != new).then(|| firewall.affected.store(Arc::new(new)))
            };
            if background.run(update).await == Ok(Some(())) {
                on_change();
            }
        }
        tokio::select! {
            biased;
            () = firewall.health_changed.notified() => {}
            _ = published.changed() => {}
        }
    }
}

fn unknown_rules(snapshot: &Snapshot, known: &BTreeSet<u32>) -> BTreeSet<(TenantId, RuleRange)> {
    let mut unknown = BTreeSet::new();
    for tenant in &snapshot.policy.tenants {
        if let Some(gate) = &tenant.gate
            && gate.has_waf()
            && tenant.served_in().contains(snapshot.here.region)
        {
            let tables = gate.all_tables().filter_map(|route| route.waf.as_ref());
            let rules = tables.flat_map(|waf| waf.table.unknown_rules(known));
            let room = WARNINGS_MAX - unknown.len();
            unknown.extend(rules.take(room).map(|rule| (tenant.id.clone(), rule)));
        }
    }
    unknown
}

fn affected(snapshot: &Snapshot) -> AffectedTenants {
    let mut affected = AffectedTenants::default();
    for tenant in snapshot.policy.tenants.iter().filter(|tenant| needs_engine(snapshot, tenant)) {
        affected.all.push(tenant.id.clone());
        if tenant.gate.as_ref().is_some_and(|gate| gate.always_needs_waf_engine()) {
            affected.unserved.push(tenant.id.clone());
        }
    }
    affected
}

fn needs_engine(snapshot: &Snapshot, tenant: &Tenant) -> bool {
    tenant.gate.as_ref().is_some_and(|gate| gate.has_waf())
        && tenant.served_in().contains(snapshot.here.region)
}

/// A plan can give the same unknown rule to all tenants.
const WARNINGS_MAX: usize = 100;
