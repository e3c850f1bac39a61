//! The steps that hold, switch and release one primary.
//!
//! Each step is an entry of the history that takes effect only after the one before it, and so is the expiry of a hold.
//! A switch therefore proves that no node has resumed writing since the primary region has confirmed the hold.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_api::UnconfirmedNode;
use graticule_node_api::tenants::{PlacementChange, PlacementResource, PlacementSpread, TenantRoute};
use graticule_node_consensus::history::{PlacementStep, SubmitError};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::placements::{HoldStarts, record};
use graticule_node_control::problems::{ProblemKind, no_history};
use graticule_node_editing::Target;
use graticule_node_policy::policy::{Policy, PoolName, Tenant, TenantId};
use graticule_node_routing::placement::{Phase, PlacementOrder};

use crate::TenantApiState;
use crate::call::Call;
use crate::refusal::Refusal;

/// Takes the steps of one call. It keeps no state, so any node can continue after it.
pub(super) struct Coordinator<'c> {
    pub(super) state: &'c TenantApiState,
    pub(super) history: &'c HistoryHandle,
    pub(super) call: &'c Call,
    /// The tenant when the call has arrived.
    original: Tenant,
}

impl<'c> Coordinator<'c> {
    pub(super) fn new(state: &'c TenantApiState, call: &'c Call) -> Result<Self, Refusal> {
        let history = state.founded_history().ok_or_else(no_history)?;
        let id = call.tenant()?;
        let snapshot = state.shared.snapshot();
        let tenant = snapshot.policy.tenant_by_id(id).and_then(|index| snapshot.policy.tenant(index));
        let original = Tenant::clone(tenant.ok_or_else(|| Refusal::not_found(id, &Target::Tenant))?);
        Ok(Self { state, history, call, original })
    }

    pub(super) fn id(&self) -> &TenantId {
        &self.original.id
    }

    /// Returns the documents in force, and the tenant in them unless it has been removed or replaced.
    pub(super) fn tenant(&self) -> Result<(Arc<Policy>, Tenant), Refusal> {
        let policy = Arc::clone(&self.state.shared.snapshot().policy);
        let tenant =
            policy.tenant_in_life(self.id(), &self.original.life).and_then(|index| policy.tenant(index));
        let tenant = Tenant::clone(tenant.ok_or_else(|| Refusal::not_found(self.id(), &Target::Tenant))?);
        Ok((policy, tenant))
    }

    /// Returns the latest placement of the tenant that this node knows, from its snapshot or its copy of the history.
    pub(super) fn known(&self) -> Result<PlacementOrder, Refusal> {
        let (policy, tenant) = self.tenant()?;
        let applied = self.state.shared.snapshot().placements.order_for(&policy, &tenant);
        let applied = applied.ok_or_else(|| no_primary(self.id()))?;
        let known = self.history.state();
        let recorded = known.catalogue.placement(&tenant.id, &tenant.life);
        // At revision 0, the applied one may only stand for the document.
        Ok(recorded
            .filter(|recorded| applied.revision == 0 || **recorded > applied)
            .cloned()
            .unwrap_or(applied))
    }

    /// Like [`known`](Self::known), with all that the leader has recorded.
    pub(super) async fn confirmed(&self) -> Result<PlacementOrder, Refusal> {
        Box::pin(self.history.confirmed_state()).await?;
        self.known()
    }

    /// Returns when no write is in flight. A tenant that is held already gets more time.
    pub(super) async fn hold(&self, max_s: u16) -> Result<PlacementChange, Refusal> {
        let current = self.confirmed().await?;
        let has_expired = current.phase == Phase::Expired;
        let drained = self.drain(current).await?;
        let held = self.change_phase(&drained, Phase::Held { max_s }).await?;
        // The voters have it, whatever this node's disk does.
        drop(self.state.placements.adopt(vec![held.clone()]).await);
        let mut change = self.result(&held, Vec::new());
        if has_expired {
            let warning = "the earlier hold has expired; copy the writes since then before you move";
            change.spread.warnings.push(warning.to_owned());
        }
        Ok(change)
    }

    /// Drains the primary unless it is held, and begins the next epoch. Returns its order, and an index of the history
    /// that has it.
    pub(super) async fn switch(
        &self,
        current: PlacementOrder,
        region: RegionName,
        pool: Option<PoolName>,
    ) -> Result<(PlacementOrder, u64), Refusal> {
        let switching = async {
            let drained = self.drain(current.clone()).await?;
            let moved = drained.moved(region.clone(), pool.clone());
            self.take(&drained, &moved).await.map(|index| (moved, index))
        };
        let switched = Box::pin(switching).await;
        // The call of a killed command may have made the same move.
        if switched.is_err()
            && let Ok(latest) = self.confirmed().await
            && latest.epoch > current.epoch
            && (&latest.region, &latest.pool) == (&region, &pool)
        {
            return Ok((latest, self.history.state().catalogue.index()));
        }
        switched
    }

    /// Makes sure that a switch from `origin` whose response was lost never takes effect. A confirmed hold goes on.
    pub(super) async fn abandon_switch(&self, origin: &PlacementOrder) -> Result<(), Refusal> {
        let current = self.confirmed().await?;
        let phase = match current.phase {
            _ if current.epoch != origin.epoch => return Err(overtaken(self.id())),
            Phase::Open | Phase::Expired => return Ok(()),
            Phase::Draining { .. } => Phase::Open,
            held @ Phase::Held { .. } => held,
        };
        self.change_phase(&current, phase).await?;
        self.confirmed().await.map(drop)
    }

    pub(super) async fn release(&self, is_forced: bool) -> Result<PlacementChange, Refusal> {
        if is_forced {
            catch_up(self.state).await;
            return self.force(self.known()?.in_phase(Phase::Open)).await;
        }
        let current = self.confirmed().await?;
        if current.phase == Phase::Open {
            return Ok(self.spread(&current).await);
        }
        let released = self.change_phase(&current, Phase::Open).await?;
        Ok(self.spread(&released).await)
    }

    /// Lets a region that a forced move has retired serve the tenant again. A hold goes on.
    pub(super) async fn readmit(&self, region: &str) -> Result<PlacementChange, Refusal> {
        let region: RegionName = region.parse().map_err(|error| invalid("/region", error))?;
        if self.tenant()?.0.fleet.region_by_name(&region).is_none() {
            return Err(invalid("/region", "the fleet has no such region; see `graticule status`"));
        }
        let current = self.confirmed().await?;
        let Some(next) = current.readmitting(&region) else { return Ok(self.spread(&current).await) };
        self.take(&current, &next).await?;
        Ok(self.spread(&next).await)
    }

    /// Answers a repeated `Idempotency-Key` with the present placement.
    pub(super) async fn replay(&self) -> Result<PlacementChange, Refusal> {
        let current = self.known()?;
        if self.call.route == TenantRoute::HoldTenant && !matches!(current.phase, Phase::Held { .. }) {
            return Err(hold_expired(self.id()));
        }
        Ok(self.spread(&current).await)
    }

    /// Forces a placement without an entry of the history, and so without a majority of voters: this node saves the
    /// order and sends it to the others.
    pub(super) async fn force(&self, order: PlacementOrder) -> Result<PlacementChange, Refusal> {
        let order = order.forced();
        tracing::warn!(%order, "operator has forced a placement");
        self.state.placements.adopt(vec![order.clone()]).await.map_err(|error| unsaved(&error))?;
        match Box::pin(self.state.placements.spread_latest(&order)).await {
            Some(unconfirmed) if self.known()? == order => Ok(self.result(&order, unconfirmed)),
            _ => Err(overtaken(self.id())),
        }
    }

    pub(super) async fn spread(&self, order: &PlacementOrder) -> PlacementChange {
        // Only the leader may turn a document into the first order.
        if order.revision == 0 {
            return self.result(order, Vec::new());
        }
        self.result(order, Box::pin(self.state.placements.spread(order)).await)
    }

    fn result(&self, order: &PlacementOrder, unconfirmed_nodes: Vec<UnconfirmedNode>) -> PlacementChange {
        let spread = PlacementSpread {
            unconfirmed_nodes,
            left_nodes: self.state.peers.left_nodes(),
            warnings: Vec::new(),
        };
        PlacementChange { placement: resource(order), spread }
    }

    /// Returns an order under which no write is in flight. If there can be none, writes go on as before.
    async fn drain(&self, current: PlacementOrder) -> Result<PlacementOrder, Refusal> {
        if matches!(current.phase, Phase::Held { .. }) {
            return Ok(current);
        }
        // Until the first move, a rollout may be adding or removing `[primary]`.
        if current.epoch == 0 && !self.history.state().catalogue.is_settled(&self.tenant()?.1) {
            let detail = format!(
                "a change of `{}` or its plan has not reached all nodes; see `graticule history show`",
                self.id()
            );
            return Err(Refusal::new(ProblemKind::RolloutInProgress, detail));
        }
        let draining = match current.phase {
            // The call of a killed command may still be waiting, and would fail at a later order.
            Phase::Draining { .. } => current.clone(),
            _ => self.change_phase(&current, Phase::Draining { max_s: DRAINING_S_MAX }).await?,
        };
        let unconfirmed = Box::pin(self.state.placements.drain(&draining, DRAIN_TIME_MAX)).await;
        let Some(UnconfirmedNode { node, error }) = unconfirmed.first() else { return Ok(draining) };
        // A release is the same step as the one below, which would then succeed and blame a node.
        if self.known()? > draining {
            return Err(overtaken(self.id()));
        }
        let phase = if current.phase == Phase::Expired { Phase::Expired } else { Phase::Open };
        let restored = self.change_phase(&draining, phase).await?;
        self.spread(&restored).await;
        let detail = format!(
            "`{}` stays in `{}` and is not held, because `{node}` has not confirmed: {error}; repair that node and try \
             again, run `graticule forget {node}` if it is gone, or move by force",
            self.id(),
            current.region
        );
        Err(Refusal::new(ProblemKind::HoldUnconfirmed, detail))
    }

    /// Records the next order in the same place, and returns it.
    pub(super) async fn change_phase(
        &self,
        current: &PlacementOrder,
        phase: Phase,
    ) -> Result<PlacementOrder, Refusal> {
        let next = current.in_phase(phase);
        self.take(current, &next).await?;
        Ok(next)
    }

    /// Records the step from `previous` to `next` in the history, and returns the index of its entry.
    async fn take(&self, previous: &PlacementOrder, next: &PlacementOrder) -> Result<u64, Refusal> {
        let steps = vec![PlacementStep { previous: previous.clone(), next: next.clone() }];
        let mut recorded = record(self.history, steps.clone()).await;
        // The response can be lost with the leader, and a step that was taken can be taken again.
        if matches!(recorded, Err(SubmitError::Unavailable(_) | SubmitError::NoMajority(_))) {
            recorded = record(self.history, steps).await;
        }
        match recorded {
            Ok(index) => {
                tracing::info!(order = %next, "placement recorded");
                Ok(index)
            }
            Err(SubmitError::Rejected(_)) => Err(overtaken(self.id())),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns an order as the API shows it.
pub(super) fn resource(order: &PlacementOrder) -> PlacementResource {
    PlacementResource {
        tenant: order.tenant.to_string(),
        region: order.region.to_string(),
        pool: order.pool.as_ref().map(ToString::to_string),
        epoch: order.epoch,
        state: order.phase.into_str().to_owned(),
        held_for_s: None,
    }
}

/// Returns the order that is in force as the API shows it, with the age of its hold.
pub fn current_resource(order: &PlacementOrder, hold_starts: &HoldStarts) -> PlacementResource {
    PlacementResource { held_for_s: hold_starts.age(order).map(|age| age.as_secs()), ..resource(order) }
}

/// Copies the placement orders of the other nodes. Call this before forcing an order, which would otherwise lose
/// against those that this node has missed.
pub(super) async fn catch_up(state: &TenantApiState) {
    Box::pin(state.placements.copy_from_all(CATCH_UP_TIME_MAX)).await;
}

pub(super) fn invalid(pointer: &str, detail: impl Display) -> Refusal {
    Refusal::at(ProblemKind::InvalidValue, pointer, detail)
}

pub(super) fn no_primary(id: &TenantId) -> Refusal {
    let detail =
        format!("`{id}` has no primary; set `primary.region` to the region that has its database now");
    Refusal::new(ProblemKind::NoPrimary, detail)
}

pub(super) fn hold_expired(id: &TenantId) -> Refusal {
    let detail = format!(
        "the hold of `{id}` has expired, and writes have resumed; hold it again and copy those, or release it"
    );
    Refusal::new(ProblemKind::HoldExpired, detail)
}

pub(super) fn unsaved(error: &std::io::Error) -> Refusal {
    let detail = format!(
        "the order may apply, but this node cannot save it: {error}; repeat the call at another node"
    );
    Refusal::new(ProblemKind::NotSaved, detail)
}

fn overtaken(id: &TenantId) -> Refusal {
    let detail =
        format!("another call or the expiry of a hold has come first; see `graticule tenant placement {id}`");
    Refusal::new(ProblemKind::PlacementChanged, detail)
}

/// Nodes of a lost region may still count as alive.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(1);
/// Longer than workers let a write go on during a hold.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(15);
/// When writes resume if the coordinator is lost. Edges let them wait longer.
const DRAINING_S_MAX: u16 = 20;
