//! Finds out whether the regions that a tenant moves to are ready for it: their nodes, its backends, and its keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_acme::awaits_keys;
use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::{Change, DocumentPath};
use graticule_node_control::destination::{CheckDestination, ConfirmMove, Obstacle, objection};
use graticule_node_control::peer_calls::{Access, CallRouter, PeerCall, Preference, first_reply};
use graticule_node_control::problems::ProblemKind;
use graticule_node_policy::document::changes::{Move, key_regions};
use graticule_node_policy::policy::{PoolIndex, Receiving, TenantId};
use graticule_node_reader::diagnostics::listed;
use tokio::time::{sleep, timeout};

use crate::TenantApiState;
use crate::refusal::Refusal;

/// How a draft changes the regions of its tenant.
#[derive(Debug)]
pub(super) struct Relocation {
    pub(super) moves: Vec<Move>,
    /// The regions that may have its keys, before and after.
    pub(super) key_regions: [BTreeSet<RegionName>; 2],
}

/// Asks whether a node has all keys of a tenant's certificates that it can expect from other nodes.
struct HasKeys(TenantId);

impl Relocation {
    /// Gives an uploaded key a moment to reach a region that stays, and returns warnings. It refuses nothing: the
    /// leader checks a move, and a restriction always applies.
    pub(super) fn prepare<'a>(
        &'a self,
        state: &'a TenantApiState,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Vec<FieldError>> {
        Box::pin(async move {
            let mut warnings = self.obstacles(state);
            let [before, after] = &self.key_regions;
            let staying = before & after;
            let is_at_risk = !staying.is_empty()
                && staying != *before
                && state.domains.uploads.get(tenant.as_str()).is_some();
            if is_at_risk
                && timeout(RESTRICTION_DELAY_MAX, await_keys(state, tenant, &staying)).await.is_err()
            {
                let regions = listed(staying.iter().map(RegionName::as_str));
                warnings.push(warning(
                    format!("the key of the uploaded certificate may be lost, because no node in {regions} confirms that it has it"),
                    "start a node there before the change, or upload the certificate again",
                ));
            }
            warnings
        })
    }

    fn obstacles(&self, state: &TenantApiState) -> Vec<FieldError> {
        let live = live_nodes(state).into_iter().map(|(_, region)| region).collect();
        let obstacles = self.moves.iter().filter_map(|found| found.obstacle(&live));
        obstacles.map(|obstacle| warning(obstacle, "the change is rolled back unless you force it")).collect()
    }
}

/// Gives the uploaded keys of the tenants of a signed change a moment to reach every live region that may have them now,
/// because the change may leave only one of those.
pub async fn spread_keys(state: &TenantApiState, change: &Change) {
    let paths: BTreeSet<_> = change.documents().map(|signed| signed.path.clone()).collect();
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let uploads = Arc::clone(&state.domains.uploads);
    let live: BTreeSet<_> = live_nodes(state).into_iter().map(|(_, region)| region).collect();
    let listing = state.background.run(move || {
        let mut copies = Vec::new();
        for tenant in policy.tenants.iter().filter(|tenant| uploads.get(tenant.id.as_str()).is_some()) {
            let is_changed = paths.contains(&DocumentPath::tenant(&tenant.id))
                || tenant.plan.as_ref().is_some_and(|plan| paths.contains(&DocumentPath::plan(plan)));
            if is_changed && Receiving::of(tenant).is_some() {
                let regions = &key_regions(&policy.fleet, tenant) & &live;
                copies
                    .extend(regions.into_iter().map(|region| (tenant.id.clone(), BTreeSet::from([region]))));
            }
        }
        copies
    });
    let copies = listing.await.unwrap_or_default();
    let waiting = async {
        for (tenant, regions) in &copies {
            await_keys(state, tenant, regions).await;
        }
    };
    let _ = timeout(RESTRICTION_DELAY_MAX, waiting).await;
}

/// Fails unless a node of `region`, which the rules in force must permit, connects to a backend of the pool.
pub(super) async fn check(
    state: &TenantApiState,
    tenant: &TenantId,
    region: &RegionName,
    pool: PoolIndex,
) -> Result<(), Refusal> {
    let call = &CheckDestination { tenants: [tenant.clone()].into(), pool: Some(pool) };
    let mut replies = FuturesUnordered::new();
    for node in nodes_in(state, &[region.clone()].into()) {
        replies.push(async move {
            let reply = if node == state.peers.node {
                Ok(call.answer(&state.shared.snapshot(), &state.world).await)
            } else {
                state.peers.ask(&node, call, None).await
            };
            objection(reply).map(|objection| format!("{node}: {objection}"))
        });
    }
    let mut cause = "no node responds there".to_owned();
    while let Some(reply) = replies.next().await {
        let Some(objection) = reply else { return Ok(()) };
        cause = objection;
    }
    Err(unavailable(tenant, region, &cause))
}

/// Fails unless a node of `region`, which the rules in force must permit, soon has the tenant's keys.
pub(super) async fn until_keys_arrive(
    state: &TenantApiState,
    tenant: &TenantId,
    region: &RegionName,
) -> Result<(), Refusal> {
    let regions = [region.clone()].into();
    let waiting = timeout(KEYS_WAIT_MAX, await_keys(state, tenant, &regions)).await;
    waiting.map_err(|_| {
        unavailable(tenant, region, "no node there confirms that it has the keys of its certificates")
    })
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<TenantApiState>) {
    router.add(state, async |state, call: CheckDestination| {
        Ok(call.answer(&state.shared.snapshot(), &state.world).await)
    });
    router.add(state, async |state, call: HasKeys| Ok(has_keys(state, &call.0).await));
    router.add(state, async |state, call: ConfirmMove| Ok(obstacle_to_move(state, call.0).await));
}

pub(super) fn warning(detail: String, help: &str) -> FieldError {
    FieldError { pointer: String::new(), detail, help: Some(help.to_owned()) }
}

/// Returns when a node of these regions has the keys. Nodes copy them by themselves.
fn await_keys<'a>(
    state: &'a TenantApiState,
    tenant: &'a TenantId,
    regions: &'a BTreeSet<RegionName>,
) -> BoxFuture<'a, ()> {
    let ask = move |node: NodeName| async move {
        let reply = if node == state.peers.node {
            Ok(has_keys(state, tenant).await)
        } else {
            state.peers.ask(&node, &HasKeys(tenant.clone()), None).await
        };
        reply.unwrap_or(false).then_some(())
    };
    Box::pin(async move {
        while first_reply(nodes_in(state, regions), Preference::Fastest, ask).await.is_none() {
            sleep(POLL_INTERVAL).await;
        }
    })
}

/// Says why the move of the change with this index may not end yet.
async fn obstacle_to_move(state: &TenantApiState, change: u64) -> Option<Obstacle> {
    let tenants = state.shared.snapshot().placements.moves.0.get(&change).cloned();
    let Some(tenants) = tenants else { return Some(Obstacle::NotHeld) };
    if state.shared.revocations.held_writes_in_flight(Arc::clone(&tenants)).await > 0 {
        return Some(Obstacle::Writing);
    }
    lacks_keys(state, move |id| tenants.contains_key(id)).await.then_some(Obstacle::LacksKeys)
}

async fn has_keys(state: &TenantApiState, tenant: &TenantId) -> bool {
    let tenant = tenant.clone();
    !lacks_keys(state, move |id| id == tenant.as_str()).await
}

async fn lacks_keys(state: &TenantApiState, is_selected: impl Fn(&str) -> bool + Send + 'static) -> bool {
    let is_outdated = *state.shared.readiness.outdated.borrow();
    is_outdated || awaits_keys(state.domains.acme.as_ref(), &state.domains.uploads, is_selected).await
}

impl PeerCall for HasKeys {
    type Reply = bool;
    const PREFIX: &'static str = "/v1/has-keys/";

    fn access(&self) -> Access {
        Access::Member
    }

    graticule_node_control::one_argument!();
}

fn nodes_in(state: &TenantApiState, regions: &BTreeSet<RegionName>) -> Vec<NodeName> {
    let inside = live_nodes(state).into_iter().filter(|(_, region)| regions.contains(region));
    inside.map(|(node, _)| node).take(NODES_MAX).collect()
}

fn live_nodes(state: &TenantApiState) -> Vec<(NodeName, RegionName)> {
    let view = Arc::clone(&state.peers.view.borrow());
    view.live().filter(|live| !live.draining).map(|live| (live.node.clone(), live.region.clone())).collect()
}

fn unavailable(tenant: &TenantId, region: &RegionName, cause: &str) -> Refusal {
    let detail = format!(
        "`{tenant}` cannot move to `{region}`: {cause}; repair that and repeat the move, or force it"
    );
    Refusal::new(ProblemKind::DestinationUnavailable, detail)
}

/// The maximum number of nodes that are asked.
const NODES_MAX: usize = 8;
/// Longer than the interval at which nodes compare their uploads.
const RESTRICTION_DELAY_MAX: Duration = Duration::from_secs(3);
const KEYS_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
