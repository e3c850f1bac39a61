//! The pools of one region under one policy, and the health checks of their backends without duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal};
use graticule_node_policy::policy::{Backend, BackendHost, HealthCheck, Policy, Pool};

use super::owner::{Owner, Payer};
use super::sources::{Endpoint, SourceStatus, Sources, hosts_of};

/// A backend and a health check for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckTarget {
    /// The address of the backend.
    pub address: SocketAddr,
    pub check: HealthCheck,
}

/// The pools of one region under one policy, and the distinct targets of their checks.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// A target keeps its position while a pool uses it.
    targets: Vec<Arc<CheckTarget>>,
    positions: BTreeMap<SocketAddr, BTreeMap<Arc<CheckTarget>, usize>>,
    /// The positions of targets that no pool uses any more.
    vacant: Vec<usize>,
    pools: Vec<PlannedPool>,
    /// For each target, the positions of the pools that use it.
    checking_pools: Vec<Vec<usize>>,
    /// For each source, the positions of the pools that use it.
    source_users: BTreeMap<BackendHost, Vec<usize>>,
}

/// A pool of the region.
#[derive(Debug, Clone)]
pub(super) struct PlannedPool {
    pub(super) owner: Owner,
    pub(super) payer: Payer,
    /// The backends, with sources replaced by their endpoints.
    pub(super) members: Vec<PlannedMember>,
    pub(super) sources: Box<[Arc<SourceStatus>]>,
}

/// One backend of one pool.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlannedMember {
    pub(super) address: SocketAddr,
    pub(super) weight: u32,
    pub(super) priority: u16,
    /// The position of its check target; `None` if the pool has no health check, or the backend is refused.
    pub(super) target: Option<usize>,
    pub(super) refusal: Option<DestinationRefusal>,
}

/// The positions of the targets that the change of a pool has added and removed. None is in both.
#[derive(Debug, Default)]
pub(super) struct TargetChanges {
    pub(super) added: Vec<usize>,
    pub(super) removed: Vec<usize>,
}

impl Plan {
    /// Creates the plan of `policy` for `region`, with the current endpoints of sources. Backends that
    /// `destinations` refuses are not checked.
    pub fn of(
        policy: &Policy,
        region: RegionIndex,
        sources: &Sources,
        destinations: Option<&dyn DestinationCheck>,
    ) -> Self {
        let mut plan = Self::default();
        for (at, (owner, pool)) in Owner::pools(policy, region).enumerate() {
            plan.pools.push(PlannedPool::new(policy, owner, pool, sources, destinations));
            for host in hosts_of(pool) {
                plan.source_users.entry(host.clone()).or_default().push(at);
            }
        }
        let check = |pool: &PlannedPool| pool.owner.pool(policy, region)?.check.as_ref();
        for ((address, check), pools) in assign_targets(&mut plan.pools, check) {
            let position = plan.add_target(CheckTarget { address, check: check.clone() });
            plan.checking_pools[position] = pools;
        }
        plan
    }

    /// Replaces the members of the pool at position `at`, which has this check.
    pub(super) fn replace(
        &mut self,
        at: usize,
        mut pool: PlannedPool,
        check: Option<&HealthCheck>,
    ) -> TargetChanges {
        let mut changes = TargetChanges::default();
        let mut unused: BTreeSet<_> =
            self.pools[at].members.iter().filter_map(|member| member.target).collect();
        for member in pool.members.iter_mut().filter(|member| member.refusal.is_none()) {
            let Some(check) = check else { break };
            let target = CheckTarget { address: member.address, check: check.clone() };
            let position = self.position(&target).unwrap_or_else(|| {
                let position = self.add_target(target);
                changes.added.push(position);
                position
            });
            if !unused.remove(&position) {
                self.checking_pools[position].push(at);
            }
            member.target = Some(position);
        }
        for position in unused {
            self.checking_pools[position].retain(|pool| *pool != at);
            if self.checking_pools[position].is_empty() {
                self.remove_target(position);
                changes.removed.push(position);
            }
        }
        self.pools[at] = pool;
        changes
    }

    fn add_target(&mut self, target: CheckTarget) -> usize {
        let target = Arc::new(target);
        let position = self.vacant.pop().unwrap_or(self.targets.len());
        self.positions.entry(target.address).or_default().insert(Arc::clone(&target), position);
        if let Some(vacant) = self.targets.get_mut(position) {
            *vacant = target;
        } else {
            self.targets.push(target);
            self.checking_pools.push(Vec::new());
        }
        position
    }

    fn remove_target(&mut self, position: usize) {
        let target = &self.targets[position];
        if let Some(at_address) = self.positions.get_mut(&target.address) {
            at_address.remove(target);
            if at_address.is_empty() {
                self.positions.remove(&target.address);
            }
        }
        self.vacant.push(position);
    }

    /// Returns the targets by position. In a new plan, they are sorted and none is vacant.
    pub fn targets(&self) -> &[Arc<CheckTarget>] {
        &self.targets
    }

    /// Returns the position of `target` in [`targets`](Self::targets).
    pub fn position(&self, target: &CheckTarget) -> Option<usize> {
        self.positions.get(&target.address)?.get(target).copied()
    }

    /// Returns the positions of all targets with this address, regardless of their checks.
    pub(crate) fn positions_at(&self, address: SocketAddr) -> impl Iterator<Item = usize> {
        self.positions.get(&address).into_iter().flat_map(BTreeMap::values).copied()
    }

    /// Returns the pools of the region, in the order of [`Owner::pools`].
    pub(super) fn pools(&self) -> &[PlannedPool] {
        &self.pools
    }

    /// Returns the positions of the pools that use the target at a position.
    pub(super) fn checking_pools(&self, target: usize) -> &[usize] {
        self.checking_pools.get(target).map_or(&[], |checking_pools| checking_pools)
    }

    /// Returns the positions of the pools that use a source.
    pub(super) fn source_users(&self, host: &BackendHost) -> &[usize] {
        self.source_users.get(host).map_or(&[], |users| users)
    }
}

impl PlannedPool {
    /// Plans a pool, without the targets of its members.
    pub(super) fn new(
        policy: &Policy,
        owner: Owner,
        pool: &Pool,
        sources: &Sources,
        destinations: Option<&dyn DestinationCheck>,
    ) -> Self {
        let networks = match owner {
            Owner::Fleet(_) => None,
            Owner::Tenant(tenant, _) => {
                policy.tenant(tenant).and_then(|tenant| tenant.backend_networks.as_ref())
            }
        };
        let mut members = members(pool, sources);
        for member in &mut members {
            member.refusal = if networks.is_some_and(|networks| !networks.contains(member.address.ip())) {
                Some(DestinationRefusal::OutsideSignerNetworks)
            } else {
                destinations.and_then(|destinations| destinations.refusal(member.address))
            };
        }
        let hosts: BTreeSet<_> = hosts_of(pool).collect();
        let sources = hosts.into_iter().map(|host| sources.status(host)).collect();
        Self { owner, payer: owner.payer(policy), members, sources }
    }

    /// Returns whether one of its services has no endpoints, and is pending or failing.
    pub(super) fn lacks_endpoints(&self) -> bool {
        self.sources.iter().any(|source| source.lacks_endpoints())
    }

    /// Returns whether one of its services has never been listed.
    pub(super) fn awaits_registry(&self) -> bool {
        self.sources.iter().any(|source| source.awaits_registry())
    }
}

/// Sets the target of each member that is checked. Returns the distinct targets, each with the positions of the pools
/// that use it.
fn assign_targets<'p>(
    pools: &mut [PlannedPool],
    check_of: impl Fn(&PlannedPool) -> Option<&'p HealthCheck>,
) -> BTreeMap<(SocketAddr, &'p HealthCheck), Vec<usize>> {
    let mut checking_pools: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, pool) in pools.iter().enumerate() {
        let Some(check) = check_of(pool) else { continue };
        for member in pool.members.iter().filter(|member| member.refusal.is_none()) {
            checking_pools.entry((member.address, check)).or_default().push(at);
        }
    }
    let positions: BTreeMap<_, _> = checking_pools.keys().enumerate().map(|(at, key)| (*key, at)).collect();
    for pool in pools {
        let Some(check) = check_of(pool) else { continue };
        for member in pool.members.iter_mut().filter(|member| member.refusal.is_none()) {
            member.target = positions.get(&(member.address, check)).copied();
        }
    }
    checking_pools
}

/// Returns the backends of a pool without duplicate addresses, with weights from 1 to [`Backend::WEIGHT_MAX`].
fn members(pool: &Pool, sources: &Sources) -> Vec<PlannedMember> {
    let mut seen = BTreeSet::new();
    let members = pool.backends.iter().flat_map(|backend| {
        let written = match backend.host {
            BackendHost::Address(address) => Some(Endpoint::from(SocketAddr::new(address, backend.port))),
            BackendHost::Name(_) | BackendHost::Service(_) => None,
        };
        written.into_iter().chain(sources.endpoints(&backend.host).iter().copied()).map(|mut endpoint| {
            if backend.port != 0 {
                endpoint.address.set_port(backend.port);
            }
            let weight = endpoint.weight.max(1).saturating_mul(backend.weight);
            PlannedMember {
                address: endpoint.address,
                weight,
                priority: endpoint.priority,
                target: None,
                refusal: None,
            }
        })
    });
    let mut members: Vec<_> =
        members.filter(|member| seen.insert(member.address)).take(Pool::BACKENDS_MAX).collect();
    let heaviest = members.iter().map(|member| member.weight).fold(Backend::WEIGHT_MAX, u32::max);
    for member in &mut members {
        member.weight =
            (u64::from(member.weight) * u64::from(Backend::WEIGHT_MAX)).div_ceil(heaviest.into()) as u32;
    }
    members
}

#[cfg(test)]
mod tests {
    use graticule_node_atomics::Moment;
    use graticule_node_policy::policy::{Backend, CheckKind};
    use proptest::prelude::*;

    use super::*;
    use crate::pool::SourceReport;
    use crate::pool::testing::{address, check, policy, pool, region};

    fn plan(pools: Vec<Option<Pool>>) -> Plan {
        Plan::of(&policy(pools), region(0), &Sources::default(), None)
    }

    fn path(target: &Arc<CheckTarget>) -> &str {
        match &target.check.kind {
            CheckKind::Http { path, .. } => path,
            CheckKind::Tcp | CheckKind::Grpc { .. } => "",
        }
    }

    #[test]
    fn tenants_with_same_backend_and_check_share_a_target() {
        let shared = pool(&[1, 2], Some(check("/up")));
        let plan = plan(vec![Some(shared.clone()), Some(shared)]);
        let addresses: Vec<_> = plan.targets().iter().map(|target| target.address).collect();
        assert_eq!(addresses, [address(1), address(2)]);
        assert_eq!(plan.checking_pools(0), [0, 1]);
    }

    #[test]
    fn two_checks_of_one_backend_are_two_targets() {
        let plan = plan(vec![Some(pool(&[1], Some(check("/a")))), Some(pool(&[1], Some(check("/b"))))]);
        assert_eq!(plan.targets().iter().map(path).collect::<Vec<_>>(), ["/a", "/b"]);
        assert_eq!(plan.positions_at(address(1)).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(plan.positions_at(address(2)).count(), 0);
        assert_eq!((plan.checking_pools(0), plan.checking_pools(1)), ([0].as_slice(), [1].as_slice()));
    }

    #[test]
    fn pools_of_other_regions_are_left_out() {
        let policy = policy(vec![Some(pool(&[1], Some(check("/"))))]);
        let plan = Plan::of(&policy, region(1), &Sources::default(), None);
        assert!(plan.targets().is_empty() && plan.pools().is_empty());
    }

    #[test]
    fn names_are_replaced_by_addresses_without_duplicates() {
        let by_name = Backend { host: BackendHost::Name("b.example".into()), port: 8_080, weight: 3 };
        let mut pool = pool(&[1], None);
        pool.backends.push(by_name);
        let policy = policy(vec![Some(pool)]);
        let mut resolved = Sources::default();
        resolved.adopt(&policy, Some(region(0)), Moment::default());
        let weights = |names: &Sources| {
            let plan = Plan::of(&policy, region(0), names, None);
            plan.pools()[0].members.iter().map(|member| (member.address, member.weight)).collect::<Vec<_>>()
        };
        assert_eq!(weights(&resolved), [(address(1), 1)]);
        resolve(&mut resolved, [1, 2]);
        assert_eq!(weights(&resolved), [(address(1), 1), (address(2), 3)]);
    }

    #[test]
    fn name_outside_the_signers_networks_is_refused_for_that_tenant_only() {
        let mut pool = pool(&[1], Some(check("/")));
        pool.backends.push(Backend { host: BackendHost::Name("b.example".into()), port: 8_080, weight: 1 });
        let mut policy = policy(vec![Some(pool.clone()), Some(pool)]);
        Arc::make_mut(&mut policy.tenants[0]).backend_networks =
            Some(graticule_node_base::network_set::NetworkSet::of("10.0.0.0/30"));
        let mut names = Sources::default();
        names.adopt(&policy, Some(region(0)), Moment::default());
        resolve(&mut names, [2, 4]);
        let plan = Plan::of(&policy, region(0), &names, None);
        let refusals =
            |at: usize| plan.pools()[at].members.iter().map(|member| member.refusal).collect::<Vec<_>>();
        assert_eq!(refusals(0), [None, None, Some(DestinationRefusal::OutsideSignerNetworks)]);
        assert_eq!(refusals(1), [None; 3]);
        assert_eq!(plan.checking_pools(2), [1]);
        assert_eq!(plan.pools()[0].members[2].target, None);
    }

    fn resolve(sources: &mut Sources, addresses: [u8; 2]) {
        let found =
            SourceReport::found(addresses.map(|last| SocketAddr::new(address(last).ip(), 0).into()).into());
        sources.handle_report(&BackendHost::Name("b.example".into()), found, Moment::default());
    }

    fn pools() -> impl Strategy<Value = Vec<Option<Pool>>> {
        let check = prop_oneof![Just(None), Just(Some(check("/a"))), Just(Some(check("/b")))];
        let backends = prop::collection::vec(0_u8..6, 1..5);
        let pool = (backends, check).prop_map(|(backends, check)| pool(&backends, check));
        prop::collection::vec(prop::option::of(pool), 0..12)
    }

    proptest! {
        #[test]
        fn targets_are_exactly_the_distinct_checked_backends(pools in pools()) {
            let plan = plan(pools.clone());
            let backends = |pool: &Pool| {
                pool.backends.iter().map(|b| b.to_string().parse::<SocketAddr>().unwrap()).collect::<Vec<_>>()
            };
            let expected: BTreeSet<_> = pools
                .iter()
                .flatten()
                .filter_map(|pool| pool.check.clone().map(|check| (pool, check)))
                .flat_map(|(pool, check)| backends(pool).into_iter().map(move |a| (a, check.clone())))
                .collect();
            let targets: Vec<_> =
                plan.targets().iter().map(|target| (target.address, target.check.clone())).collect();
            prop_assert_eq!(targets, expected.into_iter().collect::<Vec<_>>());
            for (position, target) in plan.targets().iter().enumerate() {
                prop_assert_eq!(plan.position(target), Some(position));
                for pool_index in plan.checking_pools(position) {
                    let members = &plan.pools()[*pool_index].members;
                    prop_assert!(members.iter().any(|member| member.target == Some(position)));
                }
            }
        }
    }
}
