//! Builds the responses of the admin API from the node's state.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_gossip_core::MeshAddress;
use graticule_node_api as api;
use graticule_node_atomics::PeerId;
use graticule_node_mesh::mesh::{self, Cost};
use graticule_node_models::KeyTable;
use graticule_node_policy::policy::{Tenant, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::Reloadable;

use super::AdminState;

pub(super) fn health(state: &AdminState) -> api::Health {
    api::Health {
        node: state.peers.node.clone(),
        region: state.peers.region.clone(),
        software: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

pub(super) fn ready(state: &AdminState) -> api::Ready {
    let reasons: Vec<_> = state.shared.unready_reasons().map(|reason| reason.to_string()).collect();
    api::Ready { ready: reasons.is_empty(), reasons }
}

pub(super) fn nodes(state: &AdminState) -> Vec<api::Node> {
    let view = Arc::clone(&state.peers.view.borrow());
    view.members.values().map(|member| node(state, member)).collect()
}

fn node(state: &AdminState, member: &graticule_gossip_core::Member) -> api::Node {
    let announcement = &member.announcement;
    let this = announcement.node == state.peers.node;
    api::Node {
        name: announcement.node.clone(),
        region: announcement.region.clone(),
        state: member.state().into_str().to_owned(),
        alive: member.alive,
        this,
        draining: announcement.draining,
        cordoned: state.cordons.current().covers(&announcement.node, &announcement.region),
        generation: announcement.generation.0,
        http: this.then_some(state.http),
        https: if this { state.https } else { None },
        http3: if this { state.http3 } else { None },
        mesh: announcement.mesh.base,
        dial_only: announcement.is_dial_only,
        workers: announcement.mesh.workers,
        software: announcement.software.clone(),
        fleet_version: announcement.fleet_version,
        policy_digest: announcement.policy_digest.clone(),
        documents_refused: announcement.refused.count(),
        refused: announcement.refused.named().to_vec(),
    }
}

pub(super) fn regions(state: &AdminState) -> Vec<api::Region> {
    let snapshot = state.shared.snapshot();
    let Some(here) = snapshot.policy.fleet.region(snapshot.here.region) else { return Vec::new() };
    let known = snapshot.policy.fleet.regions.iter().zip(&snapshot.mesh.regions).enumerate();
    known
        .map(|(at, (region, seen))| api::Region {
            name: region.name.clone(),
            country: region.country.to_string(),
            labels: region.labels.iter().map(|label| label.as_str().to_owned()).collect(),
            latitude: region.coordinates.latitude(),
            longitude: region.coordinates.longitude(),
            distance_km: here.coordinates.distance(region.coordinates).0,
            cost_ms: cost_ms(seen.cost),
            load: seen.load,
            this: at == snapshot.here.region.position(),
            peers_usable: seen.peers.iter().filter(|peer| peer.condition == mesh::Condition::Usable).count(),
            peers: seen.peers.len(),
            cordoned: snapshot.cordons.has_region(&region.name),
            tenants_down: if at == snapshot.here.region.position() {
                snapshot.pools.exhausted().count()
            } else {
                tenants_down(&seen.peers)
            },
        })
        .collect()
}

/// Returns the number of tenants for which every usable peer of a region reports that it has no backend.
/// Returns 0 if no peer is usable.
fn tenants_down(peers: &[mesh::PeerState]) -> usize {
    let mut usable = peers.iter().filter(|peer| peer.condition == mesh::Condition::Usable);
    let Some(first) = usable.next() else { return 0 };
    let others: Vec<_> = usable.map(|peer| peer.exceptions.listed()).collect();
    let is_down =
        |tenant: &&TenantId| others.iter().all(|listed| listed.tenants.binary_search(tenant).is_ok());
    first.exceptions.listed().tenants.iter().filter(is_down).count()
}

pub(super) fn reloads(state: &AdminState) -> Vec<api::Reload> {
    let now = state.clock.now();
    let mut refused = state.shared.reloads.refused();
    let ids = |ids: Vec<TenantId>| ids.iter().map(ToString::to_string).collect();
    let reload = |what: Reloadable| {
        let (since, refusal) = refused.remove(&what).unzip();
        let refusal = refusal.unwrap_or_default();
        api::Reload {
            what: what.into_str().to_owned(),
            successful: since.is_none(),
            refused_for_ms: since.map(|since| now.since(since).as_millis() as u64),
            errors: refusal.errors,
            kept: ids(refusal.kept),
            absent: ids(refusal.absent),
        }
    };
    let provider_keys = state.shared.models.keys.table();
    let mut reloads = Vec::from(Reloadable::ALL.map(reload));
    let documents = reloads.iter_mut().find(|reload| reload.what == Reloadable::Documents.into_str());
    let of_keys = documents.and_then(|documents| split_off_key_errors(documents, &provider_keys));
    reloads.extend(of_keys);
    reloads
}

/// The keys of providers are read together with the documents, which are in force even if a key is unusable.
fn split_off_key_errors(documents: &mut api::Reload, keys: &KeyTable) -> Option<api::Reload> {
    let errors: Vec<_> = documents.errors.extract_if(.., |error| keys.explains(error)).collect();
    if errors.is_empty() {
        return None;
    }
    let refused_for_ms = documents.refused_for_ms;
    if documents.errors.is_empty() {
        documents.successful = true;
        documents.refused_for_ms = None;
    }
    Some(api::Reload {
        what: api::Reload::PROVIDER_KEYS.to_owned(),
        successful: false,
        refused_for_ms,
        errors,
        kept: Vec::new(),
        absent: Vec::new(),
    })
}

pub(super) fn tenants(state: &AdminState) -> Vec<api::Tenant> {
    let snapshot = state.shared.snapshot();
    let refused = state.shared.reloads.refused();
    let kept = refused.get(&Reloadable::Documents).map_or(&[][..], |(_, refusal)| &refusal.kept);
    let kept: BTreeSet<_> = kept.iter().collect();
    let fleet = &snapshot.policy.fleet;
    let names = |regions: graticule_node_base::RegionSet| {
        regions.iter().filter_map(|region| Some(fleet.region(region)?.name.clone())).collect::<Vec<_>>()
    };
    let hold_starts = state.tenants.placements.hold_starts();
    let tenant = |tenant: &Arc<Tenant>| api::Tenant {
        id: tenant.id.to_string(),
        life: tenant.life.name().map(str::to_owned),
        version: tenant.version.0,
        kept: kept.contains(&tenant.id),
        plan: tenant.plan.as_ref().map(ToString::to_string),
        suspended: tenant.suspended,
        claims: tenant.claims.iter().map(ToString::to_string).collect(),
        tiers: tenant.residency.permission.tiers.iter().map(|tier| names(*tier)).collect(),
        receive: tenant.residency.receive.into_str().to_owned(),
        pools: names(tenant.backend_regions()),
        shared_pool: tenant.shared_pool.as_ref().map(ToString::to_string),
        placement: snapshot
            .placements
            .order_for(&snapshot.policy, tenant)
            .map(|order| graticule_node_tenant_api::placement_resource(&order, &hold_starts)),
    };
    snapshot.policy.tenants.iter().map(tenant).collect()
}

pub(super) fn tunnels(state: &AdminState) -> Vec<api::Tunnel> {
    let snapshot = state.shared.snapshot();
    let known = Arc::clone(&state.peers.tunnels.borrow());
    let describe = |tunnel: &mesh::TunnelStatus| {
        let condition = condition(&snapshot, tunnel.id);
        let (unreachable_ports, workers_without_tunnel) = (tunnel.region != state.peers.region
            && condition == "usable")
            .then(|| blocked_workers(state, tunnel))
            .flatten()
            .unzip();
        api::Tunnel {
            node: tunnel.node.clone(),
            region: tunnel.region.clone(),
            address: tunnel.address,
            dial_only: tunnel.is_dial_only,
            condition: condition.to_owned(),
            reason: tunnel.reason.clone(),
            silent: tunnel.reason.is_some().then_some(tunnel.is_silent),
            rtt_ms: tunnel.rtt.map(|rtt| rtt.as_secs_f64() * 1_000.0),
            load: tunnel.load,
            loss: tunnel.loss.map(f64::from),
            packet_bytes: state.shared.paths.packet_bytes(&tunnel.node),
            unreachable_ports: unreachable_ports.unwrap_or_default(),
            workers_without_tunnel,
            via: tunnel.detour.as_ref().map(|detour| detour.via.clone()),
            detour_cause: tunnel.detour.as_ref().map(|detour| detour.cause.into_str().to_owned()),
            traffic: tunnel.traffic.map(|traffic| api::TunnelTraffic {
                bytes_per_second: traffic.bytes_per_second,
                loss: traffic.loss,
                limit: traffic.limit.into_str().to_owned(),
            }),
        }
    };
    known.iter().map(describe).collect()
}

/// Returns the usual ports that workers have no tunnel to, and how many workers have none to another port either, for a
/// peer of another region. Returns `None` if nothing is missing.
fn blocked_workers(state: &AdminState, tunnel: &mesh::TunnelStatus) -> Option<(Vec<u16>, u16)> {
    let peer = &tunnel.node;
    let workers =
        |node| state.peers.view.borrow().member(node).map_or(0, |member| member.announcement.mesh.workers);
    let address = MeshAddress { base: tunnel.address, workers: workers(peer) };
    let open = state.shared.paths.dialled_ports(peer);
    let own_workers = workers(&state.peers.node);
    let lanes = own_workers.max(address.workers).max(1);
    // A worker with several lanes counts only if that many are missing.
    let without_tunnel = lanes.saturating_sub(open.len() as u16) * own_workers / lanes;
    // The ports of a dial-only peer are those that its NAT has chosen.
    let usual = (0..lanes)
        .filter(|_| !tunnel.is_dial_only)
        .filter_map(|lane| mesh::worker_address(&state.peers.node, lane, address));
    let ports: BTreeSet<_> =
        usual.map(|address| address.port()).filter(|port| !open.contains(port)).collect();
    (!ports.is_empty() || without_tunnel > 0).then(|| (ports.into_iter().collect(), without_tunnel))
}

/// Returns a routing cost in milliseconds.
pub(super) fn cost_ms(cost: Cost) -> f64 {
    f64::from(cost.0) / 1_000.0
}

pub(super) fn condition(snapshot: &Snapshot, peer: PeerId) -> &'static str {
    let peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
    let found = peers.into_iter().find(|known| known.id == peer).map(|known| known.condition);
    match found {
        Some(mesh::Condition::Usable) => "usable",
        Some(mesh::Condition::Suspect) => "suspect",
        Some(mesh::Condition::Draining) => "draining",
        Some(mesh::Condition::Unreachable) | None => "unreachable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::state;

    fn peer(condition: mesh::Condition, down: &[&str]) -> mesh::PeerState {
        let exceptions = mesh::Exceptions::new(down.iter().map(|id| id.parse().unwrap()));
        mesh::PeerState {
            id: PeerId(0),
            node: "us-1".parse().unwrap(),
            condition,
            exceptions: Arc::new(exceptions.into()),
            load: None,
            rtt: None,
            awaited_until: None,
            is_unconfirmed: false,
            unused_for: std::time::Duration::ZERO,
        }
    }

    #[test]
    fn tenant_is_down_in_a_region_if_every_usable_peer_says_so() {
        use mesh::Condition::{Suspect, Usable};
        assert_eq!(tenants_down(&[peer(Usable, &["a", "b"]), peer(Usable, &["b", "c"])]), 1);
        assert_eq!(tenants_down(&[peer(Suspect, &[]), peer(Usable, &["a", "b"])]), 2);
        assert_eq!(tenants_down(&[peer(Suspect, &["a"])]), 0);
    }

    #[test]
    fn addresses_for_clients_are_known_only_of_this_node() {
        for node in nodes(&state().0) {
            assert_eq!((node.http.is_some(), node.https.is_some()), (node.this, node.this), "{}", node.name);
        }
    }
}
