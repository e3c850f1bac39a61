//! The state of all backends of this region, according to their health checks and the outcomes of
//! requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::{Moment, StreakEvent};
use graticule_node_base::RegionIndex;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal};
use graticule_node_policy::policy::{BackendHost, Policy, Pool, PoolIndex, PoolName, Tenant, TenantIndex};

use super::health::HealthStatus;
use super::owner::Owner;
use super::plan::{PlannedMember, PlannedPool};
use super::{
    AffectedPools, CheckFailure, CheckTarget, Checks, MemberId, Plan, PoolEvent, PoolId, PoolStates, Sources,
    TenantPools, Transition,
};

mod entry;

use entry::Entry;

/// All pools of one region under one policy.
///
/// Every change updates the states of the affected pools; [`states`](Self::states) returns the states of
/// all pools.
///
/// The time to apply a policy is proportional to its number of pools, and the time to handle a health
/// change of a check target to the number of pools that share the target: about 10 us per pool, and up
/// to 5 ms for a pool with a large consistent-hashing table. The cost of all other operations does not
/// depend on the number of pools.
#[derive(Debug, Default)]
pub struct Pools {
    /// Without it, the node's own rules refuse no backend.
    destinations: Option<Arc<dyn DestinationCheck>>,
    checks: Checks,
    /// In the order of the plan.
    entries: Vec<Entry>,
    /// The pool states that requests use, derived from `entries`.
    states: PoolStates,
    ids: BTreeMap<PoolId, usize>,
    /// The tenants of `states`.
    tenants: Vec<Arc<Tenant>>,
    members: BTreeMap<MemberId, (usize, usize)>,
    /// Ejected backends, ordered by the end of their ejection.
    out: BTreeSet<(Moment, MemberId)>,
    /// The positions of the check targets whose next success may end an ejection for refused connections.
    restarting: BTreeSet<usize>,
    /// The number of the backend that was added last.
    next: u64,
}

/// A backend that the node does not connect to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefusedBackend {
    pub pool: PoolId,
    pub address: SocketAddr,
    /// The reason.
    pub refusal: DestinationRefusal,
}

/// What the result of a check changes about its target.
#[derive(Debug, Clone, Copy)]
struct HealthChange {
    /// Whether the health of the target was unknown before.
    is_first: bool,
    transition: Option<Transition>,
}

impl Pools {
    /// Minimum time between two [`PoolEvent::BackendFailing`] of the same backend.
    pub const FAILING_PAUSE: Duration = Duration::from_mins(1);

    /// Creates an empty set of pools, whose backends have to pass `destinations`.
    pub fn new(destinations: Arc<dyn DestinationCheck>) -> Self {
        Self { destinations: Some(destinations), ..Self::default() }
    }

    /// Replaces policy and addresses. Remaining backends keep their state, and others count as new in
    /// existing pools.
    pub fn adopt(&mut self, policy: &Policy, region: Option<RegionIndex>, sources: &Sources, now: Moment) {
        let plan = region.map_or_else(Plan::default, |region| {
            Plan::of(policy, region, sources, self.destinations.as_deref())
        });
        self.checks.adopt(plan, now);
        let old = std::mem::take(&mut self.entries);
        let known = std::mem::take(&mut self.ids);
        let plan = self.checks.plan().pools();
        let is_continued: Vec<_> = policy.positions_in(&self.tenants).map(|at| at.is_some()).collect();
        let mut entries = Vec::with_capacity(plan.len());
        for planned in plan {
            let Some((id, pool)) = describe(policy, region, planned) else { continue };
            let before = match planned.owner {
                // A successor gets new members, so that it uses no connection that its predecessor has authenticated.
                Owner::Tenant(tenant, _) if !is_continued[tenant.0 as usize] => None,
                _ => known.get(&id).and_then(|at| old.get(*at)),
            };
            let mut entry = Entry::new(id, pool.clone(), planned, before, &mut self.next, now);
            entry.await_checks(|target| self.checks.health_status(target));
            entry.rebuild(|target| self.checks.health_status(target), now);
            entries.push(entry);
        }
        self.entries = entries;
        self.states = self.build_states(policy);
        self.states.unlisted = plan.iter().filter(|pool| pool.awaits_registry()).count();
        self.states.lacking = plan.iter().filter(|pool| pool.lacks_endpoints()).count();
        self.index(policy);
    }

    /// Returns whether more than `pools_max` pools may use these sources. Takes at most that many steps.
    pub fn exceeds_users(&self, hosts: &BTreeSet<BackendHost>, pools_max: usize) -> bool {
        hosts.len() > pools_max
            || hosts.iter().map(|host| self.checks.plan().source_users(host).len()).sum::<usize>() > pools_max
    }

    /// Updates only the pools whose sources have changed. `policy` and `region` must be those that were adopted. Returns
    /// the new backends that are refused.
    pub fn follow(
        &mut self,
        policy: &Policy,
        region: Option<RegionIndex>,
        sources: &mut Sources,
        now: Moment,
    ) -> Vec<RefusedBackend> {
        let changed = sources.take_changed();
        let users: BTreeSet<_> =
            changed.iter().flat_map(|host| self.checks.plan().source_users(host)).copied().collect();
        let mut refused = Vec::new();
        for at in users {
            let before = &self.checks.plan().pools()[at];
            let Some((id, pool)) = describe(policy, region, before) else { continue };
            let planned = PlannedPool::new(policy, before.owner, pool, sources, self.destinations.as_deref());
            self.states.unlisted += usize::from(planned.awaits_registry());
            self.states.unlisted -= usize::from(before.awaits_registry());
            self.states.lacking += usize::from(planned.lacks_endpoints());
            self.states.lacking -= usize::from(before.lacks_endpoints());
            self.checks.replace(at, planned, pool.check.as_ref(), now);

            let newest = MemberId(self.next);
            let planned = &self.checks.plan().pools()[at];
            let mut entry =
                Entry::new(id.clone(), pool.clone(), planned, self.entries.get(at), &mut self.next, now);
            entry.await_checks(|target| self.checks.health_status(target));
            // Ejections of removed members stay in `out` until they end, and are ignored then.
            for member in self.entries[at].members() {
                self.members.remove(&member.id);
            }
            for (position, (member, planned)) in entry.members().iter().zip(&planned.members).enumerate() {
                self.members.insert(member.id, (at, position));
                if let Some(refusal) = planned.refusal.filter(|_| member.id > newest) {
                    refused.push(RefusedBackend { pool: id.clone(), address: planned.address, refusal });
                }
            }
            self.restarting.extend(entry.restarting_targets());
            self.entries[at] = entry;
            self.rebuild(at, now);
        }
        refused
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout).
    pub fn poll_return_timeout(&self) -> Option<Moment> {
        self.out.first().map(|(until, _)| *until)
    }

    /// Returns the next check to start now. Pass its result to [`handle_result`](Self::handle_result).
    pub fn poll_check(&mut self, now: Moment) -> Option<Arc<CheckTarget>> {
        self.checks.poll_check(now)
    }

    /// Returns when [`poll_check`](Self::poll_check) has the next check.
    pub fn poll_check_timeout(&self) -> Option<Moment> {
        self.checks.poll_timeout()
    }

    /// Returns whether `result` changes the state of any pool that uses `target`. If it does not,
    /// [`handle_result`](Self::handle_result) is cheap.
    pub fn changes_health(&self, target: &CheckTarget, result: Result<(), CheckFailure>) -> bool {
        let is_restarting =
            || self.checks.plan().position(target).is_some_and(|at| self.restarting.contains(&at));
        self.checks.changes_health(target, result) || result.is_ok() && is_restarting()
    }

    /// Handles the result of a check.
    pub fn handle_result(
        &mut self,
        target: &Arc<CheckTarget>,
        result: Result<(), CheckFailure>,
        now: Moment,
    ) -> Option<PoolEvent> {
        let position = self.checks.plan().position(target);
        let is_first = position.is_some_and(|at| self.checks.health_status(at) == HealthStatus::Unknown);
        // The check of a removed target has a permit to return, too.
        let transition = self.checks.handle_result(target, result);
        let position = position?;
        let has_restarted =
            result.is_ok() && self.restarting.remove(&position) && self.end_restart(position, now);
        if transition.is_none() && !is_first && !has_restarted {
            return None;
        }
        let waited = self.update_askers(position, HealthChange { is_first, transition }, now);
        let target = Arc::clone(target);
        let askers = self.affected_pools(position)?;
        match (transition, result) {
            (Some(Transition::Failed), Err(failure)) => {
                Some(PoolEvent::BackendFailed { target, askers, failure })
            }
            (None, _) if !has_restarted => waited.then_some(PoolEvent::BackendAdmitted { target, askers }),
            _ => Some(PoolEvent::BackendRecovered { target, askers }),
        }
    }

    /// Ends the ejections for refused connections of a target that has passed a check. Returns whether there were any. A
    /// target that has failed its checks has to recover as usual.
    fn end_restart(&mut self, position: usize, now: Moment) -> bool {
        if self.checks.health_status(position) == HealthStatus::Failed {
            return false;
        }
        let mut has_ended = false;
        for pool_index in self.checks.plan().checking_pools(position) {
            if let Some(entry) = self.entries.get_mut(*pool_index)
                && entry.restarting_targets().any(|target| target == position)
            {
                for ejection in entry.handle_recovery(position, now) {
                    has_ended |= self.out.remove(&ejection);
                }
            }
        }
        has_ended
    }

    /// Updates the pools that use the target at `position`. Returns whether a backend was waiting for its first check.
    fn update_askers(&mut self, position: usize, change: HealthChange, now: Moment) -> bool {
        let mut waited = false;
        for pool_index in self.checks.plan().checking_pools(position).to_vec() {
            let Some(entry) = self.entries.get_mut(pool_index) else { continue };
            waited |= change.is_first && entry.handle_first_check(position, now);
            if change.transition == Some(Transition::Recovered) {
                for ejection in entry.handle_recovery(position, now) {
                    self.out.remove(&ejection);
                }
            }
            self.rebuild(pool_index, now);
        }
        waited
    }

    /// Handles consecutive failures of requests at a backend, which have begun or reached their limit.
    /// At the limit, the backend is ejected, unless too many are already. Otherwise, the failures are
    /// reported once per [`FAILING_PAUSE`](Self::FAILING_PAUSE). Removed backends are ignored.
    ///
    /// If a backend recovers that was spared only because too many were out, the fault was probably that of the whole
    /// pool. So all ejections end, and those of backends that still fail begin again.
    pub fn handle_failures(&mut self, id: MemberId, row: StreakEvent, now: Moment) -> Option<PoolEvent> {
        let (at, member) = *self.members.get(&id)?;
        let entry = self.entries.get_mut(at)?;
        if matches!(row, StreakEvent::Ended | StreakEvent::TrialsPassed) {
            self.out.extend(entry.shorten_ejections((row == StreakEvent::TrialsPassed).then_some(id), now));
            return None;
        }
        let pool = entry.id().clone();
        let address = entry.address(member)?;
        let fault = entry.fault(member);
        let Some(until) = (row == StreakEvent::Full).then(|| entry.eject(member, now)).flatten() else {
            let fault = fault.filter(|fault| !fault.is_answer())?;
            return entry.should_report_failures(member, now).then_some(PoolEvent::BackendFailing {
                pool,
                address,
                fault,
            });
        };
        self.out.insert((until, id));
        self.restarting.extend(entry.restarting_targets());
        self.rebuild(at, now);
        Some(PoolEvent::BackendEjected { pool, address, out: until.since(now), fault })
    }

    /// Ends expired ejections.
    pub fn handle_timeout(&mut self, now: Moment) -> Vec<PoolEvent> {
        let mut events = Vec::new();
        while let Some((_, id)) = self.out.first().copied().filter(|(until, _)| *until <= now) {
            self.out.pop_first();
            events.extend(self.end_ejection(id, now));
        }
        events
    }

    /// Returns the number of pools.
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the backends that the node does not connect to.
    pub fn refused(&self) -> impl Iterator<Item = RefusedBackend> {
        self.entries.iter().flat_map(|entry| {
            entry.state().members().iter().filter_map(|member| {
                let refusal = member.refusal()?;
                Some(RefusedBackend { pool: entry.id().clone(), address: member.address, refusal })
            })
        })
    }

    /// Returns the current states of all pools.
    pub fn states(&self) -> PoolStates {
        self.states.clone()
    }

    /// Rebuilds the published state of the pool at position `at` of the plan.
    fn rebuild(&mut self, at: usize, now: Moment) {
        let (Some(entry), Some(planned)) = (self.entries.get_mut(at), self.checks.plan().pools().get(at))
        else {
            return;
        };
        entry.rebuild(|target| self.checks.health_status(target), now);
        self.states.replace(planned.owner, Arc::clone(entry.state()));
    }

    fn affected_pools(&self, target: usize) -> Option<AffectedPools> {
        let pools = self.checks.plan().checking_pools(target);
        let first = self.entries.get(*pools.first()?)?.id().clone();
        Some(AffectedPools { first, count: pools.len() })
    }

    fn end_ejection(&mut self, id: MemberId, now: Moment) -> Option<PoolEvent> {
        let (at, member) = *self.members.get(&id)?;
        let entry = self.entries.get_mut(at)?;
        if !entry.handle_timeout(member, now) {
            return None;
        }
        let returned =
            PoolEvent::BackendReturned { pool: entry.id().clone(), address: entry.address(member)? };
        self.rebuild(at, now);
        Some(returned)
    }

    /// Builds the states of all pools under `policy`. Tenants that already exist keep their retry
    /// budgets.
    fn build_states(&self, policy: &Policy) -> PoolStates {
        let mut pools: Vec<Vec<_>> = vec![Vec::new(); policy.tenants.len()];
        let mut shared = Vec::new();
        for (planned, entry) in self.checks.plan().pools().iter().zip(&self.entries) {
            let (pools, at) = match planned.owner {
                Owner::Fleet(at) => (Some(&mut shared), at),
                Owner::Tenant(TenantIndex(tenant), PoolIndex(at)) => {
                    (pools.get_mut(tenant as usize), at.into())
                }
            };
            let Some(pools) = pools else { continue };
            pools.resize(at, None);
            pools.push(Some(Arc::clone(entry.state())));
        }
        let budget = |before: Option<usize>| {
            let known = before.and_then(|at| self.states.of(TenantIndex(at as u32)));
            known.map_or_else(Arc::default, |known| Arc::clone(&known.budget))
        };
        let position =
            |name: &PoolName| policy.fleet.pools.binary_search_by(|pools| pools.name.cmp(name)).ok();
        let tenants = pools.into_iter().zip(&policy.tenants).zip(policy.positions_in(&self.tenants));
        let tenants = tenants.map(|((pools, tenant), before)| TenantPools {
            pools: pools.into_boxed_slice(),
            shared: tenant.shared_pool.as_ref().and_then(position),
            cells: tenant
                .pool_indexes()
                .skip(1)
                .filter_map(|index| Some((index, position(tenant.shared_pool_at(index)?)?)))
                .collect(),
            budget: budget(before),
        });
        PoolStates::new(tenants.collect()).with_shared(shared)
    }

    fn index(&mut self, policy: &Policy) {
        self.tenants.clone_from(&policy.tenants);
        self.ids = self.entries.iter().enumerate().map(|(at, entry)| (entry.id().clone(), at)).collect();
        let members = self.entries.iter().enumerate().flat_map(|(at, entry)| {
            entry.members().iter().enumerate().map(move |(position, member)| (member.id, (at, position)))
        });
        self.members = members.collect();
        self.restarting = self.entries.iter().flat_map(Entry::restarting_targets).collect();
        let out = self.entries.iter().flat_map(Entry::members);
        self.out = out.filter_map(|member| Some((member.ejection.poll_timeout()?, member.id))).collect();
    }
}

fn describe<'p>(
    policy: &'p Policy,
    region: Option<RegionIndex>,
    planned: &PlannedPool,
) -> Option<(PoolId, &'p Pool)> {
    Some((planned.owner.id(policy)?, planned.owner.pool(policy, region?)?))
}

#[cfg(test)]
mod tests;
