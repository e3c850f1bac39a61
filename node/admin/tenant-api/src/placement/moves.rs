//! Moves one primary: permits the destination, checks it, switches, and forbids the origin.
//!
//! Each step does nothing if it has been taken, so a repeated call completes an interrupted one.

use std::fmt::Display;

use graticule_geo::Place;
use graticule_gossip_core::RegionName;
use graticule_node_api::tenants::{MoveStep, NewMove, PlacementChange, PlacementSpread};
use graticule_node_config::config::AdminRole;
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::snapshots::unconfirmed_archive;
use graticule_node_policy::policy::{PoolIndex, PoolName};
use graticule_node_routing::placement::{Misplacement, Phase, PlacementOrder};

use super::residency::ResidencyChange;
use super::steps::{Coordinator, catch_up, hold_expired, invalid, no_primary, resource};
use super::{HOLD_S_MAX, require_role};
use crate::destination;
use crate::refusal::Refusal;

struct Move<'m> {
    coordinator: &'m Coordinator<'m>,
    wanted: &'m NewMove,
    origin: PlacementOrder,
    /// Equal to `origin` if the tenant is there already.
    target: PlacementOrder,
}

pub(super) async fn run(coordinator: &Coordinator<'_>, wanted: &NewMove) -> Result<PlacementChange, Refusal> {
    if wanted.region.is_none() && wanted.pool.is_none() {
        return Err(invalid("/region", "expected a region, a pool or both"));
    }
    if wanted.force && (!wanted.allow.is_empty() || wanted.until == MoveStep::Prepared) {
        return Err(invalid("/force", "a forced move has no preparation, and cannot change residency"));
    }
    if wanted.force {
        catch_up(coordinator.state).await;
    }
    let origin = origin(coordinator, wanted).await?;
    let region: RegionName = match &wanted.region {
        Some(name) => name.parse().map_err(|error| invalid("/region", error))?,
        None => origin.region.clone(),
    };
    let pool: Option<PoolName> = match wanted.pool.as_deref() {
        Some("default") => None,
        Some(name) => Some(name.parse().map_err(|error| invalid("/pool", error))?),
        None => origin.pool.clone(),
    };
    let target = if region == origin.region && pool == origin.pool {
        origin.clone()
    } else {
        origin.moved(region, pool)
    };
    let planned = Move { coordinator, wanted, origin, target };
    planned.check_plan()?;
    if wanted.force {
        Box::pin(planned.force()).await
    } else if wanted.allow.is_empty() {
        Box::pin(planned.switch()).await
    } else {
        Box::pin(planned.change_residency()).await
    }
}

/// Returns where the primary is. For a change of residency, a tenant that is served in one region needs none yet.
async fn origin(coordinator: &Coordinator<'_>, wanted: &NewMove) -> Result<PlacementOrder, Refusal> {
    let (policy, tenant) = coordinator.tenant()?;
    if tenant.primary.is_some() || wanted.allow.is_empty() {
        let known = coordinator.known()?;
        // Writes are waiting, and the switch fails anyway unless this hold is the latest order.
        let leaves_hold = matches!(known.phase, Phase::Held { .. })
            && wanted.region.as_ref().is_some_and(|region| region != known.region.as_str());
        return if wanted.force || leaves_hold { Ok(known) } else { coordinator.confirmed().await };
    }
    let regions: Vec<_> = tenant.served_in().iter().filter_map(|index| policy.fleet.region(index)).collect();
    let [region] = regions[..] else { return Err(no_primary(&tenant.id)) };
    match coordinator.state.shared.snapshot().placements.get(&tenant.id, &tenant.life) {
        Some(earlier) if earlier.region == region.name && earlier.pool.is_none() => Ok(earlier.clone()),
        Some(_) => Err(no_primary(&tenant.id)),
        None => Ok(PlacementOrder::initial(&tenant, region.name.clone(), None)),
    }
}

impl Move<'_> {
    /// Refuses what can be seen to fail before anything has changed.
    fn check_plan(&self) -> Result<(), Refusal> {
        let Self { coordinator, wanted, origin, target } = self;
        if origin.phase == Phase::Expired
            && origin != target
            && !wanted.force
            && wanted.until != MoveStep::Prepared
        {
            return Err(hold_expired(coordinator.id()));
        }
        let (policy, tenant) = coordinator.tenant()?;
        // The other cells of a plan may have the databases of other customers.
        if target.pool != origin.pool && tenant.plan.is_some() {
            require_role(
                coordinator.call,
                AdminRole::Operator,
                "this changes the cell of a tenant with a plan",
            )?;
        }
        match target.locate(&policy, &tenant) {
            Ok(_) => {}
            Err(Misplacement::Forbidden) if !wanted.allow.is_empty() => {}
            Err(Misplacement::Forbidden) if !wanted.force => {
                return Err(self.refusal("the tenant's residency rules forbid that region, and the move names no places to `allow`"));
            }
            Err(misplacement) => return Err(self.refusal(misplacement.description())),
        }
        let is_alive = coordinator.state.peers.view.borrow().live_in(&target.region).next().is_some();
        if is_alive { Ok(()) } else { Err(self.refusal("no node there is alive")) }
    }

    async fn force(&self) -> Result<PlacementChange, Refusal> {
        if self.coordinator.call.options.dry_run {
            Ok(unchanged(&self.target))
        } else if self.origin == self.target {
            Ok(self.coordinator.spread(&self.target).await)
        } else {
            self.coordinator.force(self.target.clone().retiring(&self.origin.region)).await
        }
    }

    /// Returns the regions in the places of `allow`, which must include the destination.
    fn allowed_regions(&self) -> Result<Vec<RegionName>, Refusal> {
        let (policy, _) = self.coordinator.tenant()?;
        let places: Result<Vec<Place>, _> = self.wanted.allow.iter().map(|place| place.parse()).collect();
        let places = places.map_err(|error| invalid("/allow", error))?;
        let regions = policy
            .fleet
            .regions
            .iter()
            .filter(|region| places.iter().any(|place| region.is_in(place, &policy.fleet.sets)));
        let regions: Vec<_> = regions.map(|region| region.name.clone()).collect();
        if !regions.contains(&self.target.region) {
            return Err(invalid("/allow", format!("none of these places includes `{}`", self.target.region)));
        }
        Ok(regions)
    }

    /// Makes a hold outlast the rollout of the rules, because its caller may have promoted the database already.
    async fn change_residency(mut self) -> Result<PlacementChange, Refusal> {
        let Self { coordinator, wanted, .. } = self;
        let residency =
            ResidencyChange { coordinator, allow: &wanted.allow, regions: self.allowed_regions()? };
        let phase = self.origin.phase;
        let extends_hold = matches!(phase, Phase::Held { .. })
            && self.origin != self.target
            && !coordinator.call.options.dry_run
            && !residency.is_prepared()?;
        if extends_hold {
            self.origin = coordinator.change_phase(&self.origin, LONGEST_HOLD).await?;
        }
        let change = Box::pin(self.switch_between_rules(&residency)).await;
        if extends_hold
            && let Ok(current) = coordinator.confirmed().await
            && (current.epoch, current.phase) == (self.origin.epoch, LONGEST_HOLD)
        {
            // If this fails, the hold only ends later.
            drop(coordinator.change_phase(&current, phase).await);
        }
        change
    }

    async fn switch_between_rules(
        &self,
        residency: &ResidencyChange<'_>,
    ) -> Result<PlacementChange, Refusal> {
        let Self { coordinator, wanted, origin, target } = self;
        // The last step must not turn out to be invalid after the switch.
        let mut warnings = residency.narrow(target, true).await?.warnings;
        if coordinator.call.options.dry_run {
            if residency.is_prepared()? {
                Box::pin(self.switch()).await?;
            } else {
                warnings.push(format!(
                    "the backends in `{}` are not checked until the move is prepared",
                    target.region
                ));
            }
            let spread = PlacementSpread { warnings, ..PlacementSpread::default() };
            return Ok(PlacementChange { placement: resource(target), spread });
        }
        let undo = residency.widen(origin).await?;
        let switched = Box::pin(self.switch()).await;
        if let Err(cause) = &switched
            && let Some(undo) = undo
            && let Err(obstacle) = Box::pin(residency.undo(undo, origin)).await
        {
            let detail = format!(
                "{}. The new places stay in `fallback` until you repeat the move or remove them: {}",
                cause.problem().detail,
                obstacle.problem().detail
            );
            return Err(Refusal::new(ProblemKind::MoveIncomplete, detail));
        }
        let mut change = switched?;
        if wanted.until == MoveStep::Finished {
            let narrowed = residency.narrow(target, false).await?;
            let spread = &mut change.spread;
            spread.warnings.extend(narrowed.warnings);
            spread.unconfirmed_nodes.extend(narrowed.unconfirmed_nodes);
            spread.unconfirmed_nodes.sort_by(|one, other| one.node.cmp(&other.node));
            spread.unconfirmed_nodes.dedup_by(|one, other| one.node == other.node);
        } else if wanted.until == MoveStep::Prepared {
            change.spread.warnings.extend(warnings);
        }
        Ok(change)
    }

    /// Checks the destination, which the rules must permit by now, and switches unless the call ends before that.
    async fn switch(&self) -> Result<PlacementChange, Refusal> {
        let Self { coordinator, wanted, origin, target } = self;
        let Coordinator { state, history, call, .. } = **coordinator;
        if origin != target {
            tokio::try_join!(
                Box::pin(destination::check(state, &target.tenant, &target.region, self.permitted_pool()?)),
                Box::pin(destination::until_keys_arrive(state, &target.tenant, &target.region)),
            )?;
        }
        if call.options.dry_run {
            return Ok(unchanged(target));
        }
        if wanted.until == MoveStep::Prepared {
            return Ok(unchanged(origin));
        }
        if origin == target {
            return Ok(coordinator.spread(origin).await);
        }
        let (moved, index) =
            Box::pin(coordinator.switch(origin.clone(), target.region.clone(), target.pool.clone())).await?;
        let mut change = coordinator.spread(&moved).await;
        if let Some(reason) = unconfirmed_archive(&state.peers, history, index).await {
            change.spread.warnings.push(format!(
                "a restore may lack this move, because the archive has not confirmed it: {reason}"
            ));
        }
        Ok(change)
    }

    /// Returns the pool of the destination, unless the move would leave some requests without their primary.
    fn permitted_pool(&self) -> Result<PoolIndex, Refusal> {
        let (policy, tenant) = self.coordinator.tenant()?;
        let (region, pool) = self
            .target
            .locate(&policy, &tenant)
            .map_err(|misplacement| self.refusal(misplacement.description()))?;
        if let Some(origin) = policy.fleet.region_by_name(&self.origin.region)
            && tenant
                .permissions()
                .any(|permission| permission.all.contains(origin) && !permission.all.contains(region))
        {
            return Err(self.refusal("the residency rules of some paths or clients forbid that region"));
        }
        Ok(pool)
    }

    fn refusal(&self, cause: impl Display) -> Refusal {
        let PlacementOrder { tenant, region, .. } = &self.target;
        let detail = format!(
            "`{tenant}` cannot move to `{region}`: {cause}; change that, or choose another destination"
        );
        Refusal::new(ProblemKind::DestinationUnavailable, detail)
    }
}

fn unchanged(order: &PlacementOrder) -> PlacementChange {
    PlacementChange { placement: resource(order), spread: PlacementSpread::default() }
}

const LONGEST_HOLD: Phase = Phase::Held { max_s: HOLD_S_MAX as u16 };
