//! Describes the pools of this node's region.

use graticule_node_api as api;
use graticule_node_policy::policy::{Pool, PoolIndex, PoolName, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::fair::{self, Capacity};
use graticule_node_routing::pool::{Condition, Fault, Member, PoolId, PoolState, SourceStatus};
use graticule_node_shared::Moment;
use graticule_node_state::NodeState;

/// Returns the shared pools, each once, and then those of tenants.
pub(super) fn list(node: &NodeState, now: Moment) -> Vec<api::Pool> {
    let snapshot = &node.snapshot();
    let shared =
        snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region).map(|(name, document, state)| {
            api::Pool {
                requests_max: fair::open_requests_max(document),
                sharing: Some(sharing(node, name, document, now)),
                ..describe(PoolId::SHARED, Some(name), document, state, now)
            }
        });
    let tenants = (0..).map(TenantIndex).zip(&snapshot.policy.tenants);
    let own = tenants.flat_map(|(at, tenant)| {
        tenant.pool_indexes().filter_map(move |index| {
            let state = snapshot.pools.of(at)?.own_pool(index)?;
            let document = tenant.pool_at(snapshot.here.region, index)?;
            Some(describe(tenant.id.as_str(), tenant.pool_name(index), document, state, now))
        })
    });
    shared.chain(own).collect()
}

/// Describes the pool that a tenant shares with others, if this node's region has it.
pub(super) fn shared_by(
    node: &NodeState,
    snapshot: &Snapshot,
    tenant: TenantIndex,
    now: Moment,
) -> Option<api::PoolSharing> {
    let tenant = snapshot.policy.tenant(tenant)?;
    let document = tenant.pool_at(snapshot.here.region, PoolIndex::UNNAMED)?;
    Some(sharing(node, tenant.shared_pool.as_ref()?, document, now))
}

fn sharing(node: &NodeState, name: &PoolName, document: &Pool, now: Moment) -> api::PoolSharing {
    let status = node.capacity.fair_queues.status(name, Capacity::of(document), now);
    let held_back = status.held_back.iter().map(|held| api::HeldBackTenant {
        tenant: held.tenant.to_string(),
        weight: held.weight,
        in_flight: held.in_flight,
        waiting: held.waiting,
    });
    api::PoolSharing {
        pool: name.to_string(),
        limit: status.limit,
        adaptive: status.is_adaptive,
        in_flight: status.in_flight,
        waiting: status.waiting,
        held_back: held_back.collect(),
    }
}

fn describe(
    owner: &str,
    name: Option<&PoolName>,
    document: &Pool,
    state: &PoolState,
    now: Moment,
) -> api::Pool {
    api::Pool {
        tenant: owner.to_owned(),
        name: name.map(ToString::to_string),
        panic: state.is_panic(),
        requests: state.counts().requests.in_flight(),
        requests_max: document.limits.requests_max,
        connecting: state.counts().connecting.in_flight(),
        connecting_max: document.limits.connecting_max,
        backends: backends(state, now),
        sharing: None,
        sources: state.sources().iter().map(|status| source(status, now)).collect(),
        waiting: state.counts().demand.waiting(),
        scaled_to_zero: state.is_scaled_to_zero(),
    }
}

/// Returns the first sources of a tenant's pools, the most outdated first.
pub(super) fn sources_of(snapshot: &Snapshot, tenant: TenantIndex, now: Moment) -> Vec<api::PoolSource> {
    let mut sources: Vec<_> = snapshot.pools.pools(tenant).flat_map(|pool| pool.sources()).collect();
    sources.sort_by_key(|status| (std::cmp::Reverse(status.age(now)), &status.host));
    sources.dedup();
    sources.into_iter().take(SOURCES_MAX).map(|status| source(status, now)).collect()
}

fn source(status: &SourceStatus, now: Moment) -> api::PoolSource {
    api::PoolSource {
        source: status.to_string(),
        state: status.state.label().to_owned(),
        endpoints: status.endpoints.unwrap_or_default() as u32,
        age_s: status.age(now).as_secs(),
        last_error: status.last_error.as_deref().map(str::to_owned),
    }
}

fn backends(pool: &PoolState, now: Moment) -> Vec<api::PoolBackend> {
    let backend = |(at, member): (usize, &Member)| api::PoolBackend {
        address: member.address,
        weight: member.weight,
        healthy: pool.is_usable(at) || member.condition == Condition::Standby,
        condition: backend_condition(member).to_owned(),
        ejected_for_ms: match member.condition {
            Condition::Ejected(until) => Some(until.since(now).as_millis() as u64),
            Condition::Usable
            | Condition::Standby
            | Condition::Failed
            | Condition::Unchecked
            | Condition::Refused(_) => None,
        },
        failures: member.streak.failures(),
        last_failure: match member.refusal() {
            Some(refusal) => Some(format!("refused: {refusal}")),
            None => Fault::from_number(member.streak.last()).map(|fault| fault.to_string()),
        },
    };
    pool.members().iter().enumerate().map(backend).collect()
}

/// Returns the condition of a backend in one word.
pub(super) fn backend_condition(member: &Member) -> &'static str {
    match member.condition {
        Condition::Usable => "usable",
        Condition::Standby => "standby",
        Condition::Failed => "failed",
        Condition::Unchecked => "unchecked",
        Condition::Ejected(_) => "ejected",
        Condition::Refused(_) => "refused",
    }
}

const SOURCES_MAX: usize = 16;
