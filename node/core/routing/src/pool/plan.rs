//! The pools of one region under one policy, and the health checks of their backends without duplicates.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal};
use graticule_node_policy::policy::{Backend, BackendHost, HealthCheck, Policy, Pool};

use super::Names;
use super::owner::Owner;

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
    targets: Vec<Arc<CheckTarget>>,
    pools: Vec<PlannedPool>,
    /// For each target, the positions of the pools that use it.
    checking_pools: Vec<Vec<usize>>,
}

/// A pool of the region.
#[derive(Debug, Clone)]
pub(super) struct PlannedPool {
    pub(super) owner: Owner,
    /// The backends, with host names replaced by their addresses.
    pub(super) members: Vec<PlannedMember>,
}

/// One backend of one pool.
#[derive(Debug, Clone, Copy)]
pub(super) struct PlannedMember {
    pub(super) address: SocketAddr,
    pub(super) weight: u32,
    /// The position of its check target; `None` if the pool has no health check, or the backend is refused.
    pub(super) target: Option<usize>,
    pub(super) refusal: Option<DestinationRefusal>,
}

impl Plan {
    /// Creates the plan of `policy` for `region`, with the current addresses of host names. Backends that
    /// `destinations` refuses are not checked.
    pub fn of(
        policy: &Policy,
        region: RegionIndex,
        names: &Names,
        destinations: Option<&dyn DestinationCheck>,
    ) -> Self {
        let mut pools = planned_pools(policy, region, names, destinations);
        let check = |pool: &PlannedPool| pool.owner.pool(policy, region)?.check.as_ref();
        let checking_pools = assign_targets(&mut pools, check);
        let target = |(address, check): &(SocketAddr, &HealthCheck)| {
            Arc::new(CheckTarget { address: *address, check: HealthCheck::clone(check) })
        };
        Self {
            targets: checking_pools.keys().map(target).collect(),
            checking_pools: checking_pools.into_values().collect(),
            pools,
        }
    }

    /// Returns the distinct targets in sort order.
    pub fn targets(&self) -> &[Arc<CheckTarget>] {
        &self.targets
    }

    /// Returns the position of `target` in [`targets`](Self::targets).
    pub fn position(&self, target: &CheckTarget) -> Option<usize> {
        self.targets.binary_search_by(|known| known.as_ref().cmp(target)).ok()
    }

    /// Returns the positions of all targets with this address, regardless of their checks.
    pub(crate) fn positions_at(&self, address: SocketAddr) -> impl Iterator<Item = usize> {
        let first = self.targets.partition_point(|target| target.address < address);
        let at = move |position: &usize| self.targets.get(*position).is_some_and(|t| t.address == address);
        (first..).take_while(at)
    }

    /// Returns the pools of the region, in the order of [`Owner::pools`].
    pub(super) fn pools(&self) -> &[PlannedPool] {
        &self.pools
    }

    /// Returns the positions of the pools that use the target at a position.
    pub(super) fn checking_pools(&self, target: usize) -> &[usize] {
        self.checking_pools.get(target).map_or(&[], |checking_pools| checking_pools)
    }
}

/// Returns the pools of `region`, without the targets of their members.
fn planned_pools(
    policy: &Policy,
    region: RegionIndex,
    names: &Names,
    destinations: Option<&dyn DestinationCheck>,
) -> Vec<PlannedPool> {
    let plan = |(owner, pool)| {
        let networks = match owner {
            Owner::Fleet(_) => None,
            Owner::Tenant(tenant, _) => {
                policy.tenant(tenant).and_then(|tenant| tenant.backend_networks.as_ref())
            }
        };
        let mut members = members(pool, names);
        for member in &mut members {
            member.refusal = if networks.is_some_and(|networks| !networks.contains(member.address.ip())) {
                Some(DestinationRefusal::OutsideSignerNetworks)
            } else {
                destinations.and_then(|destinations| destinations.refusal(member.address))
            };
        }
        PlannedPool { owner, members }
    };
    Owner::pools(policy, region).map(plan).collect()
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

/// Returns the backends of a pool without duplicate addresses.
fn members(pool: &Pool, names: &Names) -> Vec<PlannedMember> {
    let mut seen = BTreeSet::new();
    let members = pool.backends.iter().flat_map(|backend| {
        addresses(backend, names).iter().map(|address| PlannedMember {
            address: SocketAddr::new(*address, backend.port),
            weight: backend.weight,
            target: None,
            refusal: None,
        })
    });
    members.filter(|member| seen.insert(member.address)).take(Pool::BACKENDS_MAX).collect()
}

fn addresses<'a>(backend: &'a Backend, names: &'a Names) -> &'a [std::net::IpAddr] {
    match &backend.host {
        BackendHost::Address(address) => std::slice::from_ref(address),
        BackendHost::Name(name) => names.addresses(name),
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::Moment;
    use graticule_node_base::resolved::Resolved;
    use graticule_node_policy::policy::{Backend, CheckKind};
    use proptest::prelude::*;

    use super::*;
    use crate::pool::testing::{address, check, policy, pool, region};

    fn plan(pools: Vec<Option<Pool>>) -> Plan {
        Plan::of(&policy(pools), region(0), &Names::default(), None)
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
        let plan = Plan::of(&policy, region(1), &Names::default(), None);
        assert!(plan.targets().is_empty() && plan.pools().is_empty());
    }

    #[test]
    fn names_are_replaced_by_addresses_without_duplicates() {
        let by_name = Backend { host: BackendHost::Name("b.example".into()), port: 8_080, weight: 3 };
        let mut pool = pool(&[1], None);
        pool.backends.push(by_name);
        let policy = policy(vec![Some(pool)]);
        let mut resolved = Names::default();
        resolved.adopt(&policy, Some(region(0)), Moment::default());
        let weights = |names: &Names| {
            let plan = Plan::of(&policy, region(0), names, None);
            plan.pools()[0].members.iter().map(|member| (member.address, member.weight)).collect::<Vec<_>>()
        };
        assert_eq!(weights(&resolved), [(address(1), 1)]);
        let found =
            Resolved { addresses: vec![address(1).ip(), address(2).ip()], ttl: names_ttl(), failed: None };
        resolved.handle_answer("b.example", Some(found), Moment::default());
        assert_eq!(weights(&resolved), [(address(1), 1), (address(2), 3)]);
    }

    #[test]
    fn name_outside_the_signers_networks_is_refused_for_that_tenant_only() {
        let mut pool = pool(&[1], Some(check("/")));
        pool.backends.push(Backend { host: BackendHost::Name("b.example".into()), port: 8_080, weight: 1 });
        let mut policy = policy(vec![Some(pool.clone()), Some(pool)]);
        Arc::make_mut(&mut policy.tenants[0]).backend_networks =
            Some(graticule_node_base::network_set::NetworkSet::of("10.0.0.0/30"));
        let mut names = Names::default();
        names.adopt(&policy, Some(region(0)), Moment::default());
        let found =
            Resolved { addresses: vec![address(2).ip(), address(4).ip()], ttl: names_ttl(), failed: None };
        names.handle_answer("b.example", Some(found), Moment::default());
        let plan = Plan::of(&policy, region(0), &names, None);
        let refusals =
            |at: usize| plan.pools()[at].members.iter().map(|member| member.refusal).collect::<Vec<_>>();
        assert_eq!(refusals(0), [None, None, Some(DestinationRefusal::OutsideSignerNetworks)]);
        assert_eq!(refusals(1), [None; 3]);
        assert_eq!(plan.checking_pools(2), [1]);
        assert_eq!(plan.pools()[0].members[2].target, None);
    }

    fn names_ttl() -> std::time::Duration {
        std::time::Duration::from_mins(1)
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
