//! The states of all pools of this region: a copy-on-write table that shares unchanged pages with its
//! clones.

use std::sync::Arc;

use graticule_node_atomics::RetryBudget;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{Fleet, Pool, PoolIndex, PoolName, Provider, TenantIndex, TrafficSplit};

use super::owner::Owner;
use super::{DnsEndpoints, PoolState, weighted_selection};

/// The states of all pools in this node's region. Part of a snapshot, which is replaced as a whole.
///
/// Tenants are stored in pages. Clones share all pages, and a change copies only one of them, so that
/// publishing a change of one backend costs the same for ten tenants as for a hundred thousand.
#[derive(Debug, Clone, Default)]
pub struct PoolStates {
    /// Indexed by [`TenantIndex`], with [`PAGE_TENANTS`] tenants on each page but the last.
    pages: Vec<Arc<Page>>,
    /// The pools that tenants share, by their positions in the fleet; `None` if this region has none of that name.
    shared: Vec<Option<Arc<PoolState>>>,
    /// The number of pools with a service that has never been listed.
    pub(super) unlisted: usize,
    /// The number of pools with a service that has no endpoints, and is pending or failing.
    pub(super) lacking: usize,
}

#[derive(Debug, Clone)]
struct Page {
    tenants: Vec<TenantPools>,
    /// A bit mask by position on the page: set for each tenant whose own pools have no usable backend.
    exhausted: u64,
}

/// One tenant's pools in this region.
#[derive(Debug, Clone, Default)]
pub struct TenantPools {
    /// Its own pools. Indexed by [`PoolIndex`], up to the last pool in this region; `None` if the region has no
    /// pool of that name.
    pub pools: Box<[Option<Arc<PoolState>>]>,
    /// The position in the fleet of the shared pool that is its unnamed pool.
    pub shared: Option<usize>,
    /// Its named pools that are shared, with their positions in the fleet.
    pub cells: Box<[(PoolIndex, usize)]>,
    pub budget: Arc<RetryBudget>,
}

/// Whether a region can serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// The region has none of the pools that the request may use.
    NoPool,
    /// The region has such pools, but none of them has a usable backend.
    NoBackend,
    /// The region can serve the request.
    Able,
}

impl PoolStates {
    /// Creates the table from `tenants`, which are ordered by [`TenantIndex`].
    pub fn new(tenants: Vec<TenantPools>) -> Self {
        let mut tenants = tenants.into_iter();
        let page = || {
            let tenants: Vec<_> = tenants.by_ref().take(PAGE_TENANTS).collect();
            (!tenants.is_empty()).then(|| Arc::new(Page::new(tenants)))
        };
        Self { pages: std::iter::from_fn(page).collect(), shared: Vec::new(), unlisted: 0, lacking: 0 }
    }

    pub(super) fn with_shared(self, shared: Vec<Option<Arc<PoolState>>>) -> Self {
        Self { shared, ..self }
    }

    /// Returns the names, settings and states of the shared pools. `fleet` and `region` are those of this table.
    pub fn shared<'s>(
        &'s self,
        fleet: &'s Fleet,
        region: RegionIndex,
    ) -> impl Iterator<Item = (&'s PoolName, &'s Pool, &'s PoolState)> {
        fleet.pools.iter().zip(&self.shared).filter_map(move |(named, state)| {
            let (_, pool) = named.pools.iter().find(|(of, _)| *of == region)?;
            Some((&named.name, pool, &**state.as_ref()?))
        })
    }

    /// Returns the settings and state of a provider's pool. `fleet` is that of this table.
    pub fn of_provider<'s>(
        &'s self,
        fleet: &'s Fleet,
        provider: &Provider,
    ) -> Option<(&'s Pool, &'s Arc<PoolState>)> {
        let at = fleet.pools.binary_search_by(|pools| pools.name.cmp(&provider.pool)).ok()?;
        // All regions have the same settings.
        Some((&fleet.pools[at].pools.first()?.1, self.shared.get(at)?.as_ref()?))
    }

    /// Returns the tenant's pools in this region; `None` if the index is out of range.
    #[inline]
    pub fn of(&self, tenant: TenantIndex) -> Option<&TenantPools> {
        let at = tenant.0 as usize;
        self.pages.get(at / PAGE_TENANTS)?.tenants.get(at % PAGE_TENANTS)
    }

    /// Returns one pool; `None` if this region does not have it.
    #[inline]
    pub fn pool(&self, tenant: TenantIndex, index: PoolIndex) -> Option<&Arc<PoolState>> {
        self.pool_of(self.of(tenant)?, index)
    }

    /// Returns one of a tenant's pools, its own or a shared one.
    #[inline]
    pub fn pool_of<'s>(&'s self, tenant: &'s TenantPools, index: PoolIndex) -> Option<&'s Arc<PoolState>> {
        tenant.own_pool(index).or_else(|| {
            if index == PoolIndex::UNNAMED { self.shared_of(tenant) } else { self.cell_of(tenant, index) }
        })
    }

    /// Returns all pools of a tenant in this region, including shared ones.
    pub fn pools(&self, tenant: TenantIndex) -> impl Iterator<Item = &Arc<PoolState>> {
        let known = self.of(tenant).into_iter();
        known.flat_map(move |known| {
            let cells = known.cells.iter().filter_map(move |(_, at)| self.shared.get(*at)?.as_ref());
            self.shared_of(known).into_iter().chain(known.pools.iter().flatten()).chain(cells)
        })
    }

    /// Returns whether the tenant has pools in this region, but no usable backend in any of them.
    pub fn is_exhausted(&self, tenant: TenantIndex) -> bool {
        are_exhausted(self.pools(tenant))
    }

    /// Returns whether the tenant has no usable backend in this region, and its document may be the reason.
    pub fn lacks_backends(&self, tenant: TenantIndex) -> bool {
        let mut pools = self.pools(tenant).peekable();
        pools.peek().is_some() && !pools.any(|pool| pool.has_usable_backend() || pool.is_empty_by_registry())
    }

    /// Returns whether any service has never been listed.
    pub fn awaits_registries(&self) -> bool {
        self.unlisted > 0
    }

    /// Returns whether any service has no endpoints, and is pending or failing.
    pub fn lacks_endpoints(&self) -> bool {
        self.lacking > 0
    }

    /// Returns the endpoints that the pools have from DNS. A source that has not been listed yet keeps those of `earlier`.
    /// Takes a while with many tenants.
    pub fn dns_endpoints(&self, earlier: &DnsEndpoints) -> DnsEndpoints {
        let own = self.pages.iter().flat_map(|page| &page.tenants).flat_map(|tenant| tenant.pools.iter());
        let sources = self.shared.iter().chain(own).flatten().flat_map(|pool| pool.sources());
        let known = sources.filter(|source| source.is_of_dns()).filter_map(|source| {
            let name = source.to_string();
            let endpoints = if source.endpoints.is_some() { &source.listed } else { earlier.get(&name)? };
            (!endpoints.is_empty()).then(|| (name, Arc::clone(endpoints)))
        });
        known.collect()
    }

    #[cold]
    fn cell_of(&self, tenant: &TenantPools, index: PoolIndex) -> Option<&Arc<PoolState>> {
        let (_, at) = tenant.cells.iter().find(|(cell, _)| *cell == index)?;
        self.shared.get(*at)?.as_ref()
    }

    fn shared_of(&self, tenant: &TenantPools) -> Option<&Arc<PoolState>> {
        self.shared.get(tenant.shared?)?.as_ref()
    }

    /// Returns whether this region can serve a request of `tenant` that is distributed by `split`.
    pub fn availability(&self, tenant: TenantIndex, split: &TrafficSplit) -> Availability {
        let Some(pools) = self.of(tenant) else { return Availability::NoPool };
        let mut here = split.shares().iter().filter_map(|share| self.pool_of(pools, share.pool)).peekable();
        if here.peek().is_none() {
            if split.without_backends().is_some() { Availability::Able } else { Availability::NoPool }
        } else if here.any(|pool| pool.takes_requests()) {
            Availability::Able
        } else {
            Availability::NoBackend
        }
    }

    /// Selects a pool for a request by the shares of `split`, among the pools that have a usable
    /// backend. `random` is uniform over all values.
    #[inline]
    pub fn draw(&self, tenant: TenantIndex, split: &TrafficSplit, random: u32) -> Option<PoolIndex> {
        let pools = self.of(tenant)?;
        split
            .draw(
                |index| self.pool_of(pools, index).is_some_and(|pool| pool.takes_requests()),
                weighted_selection::derive_random(random),
            )
            .or_else(|| split.without_backends())
    }

    /// Returns the tenants that have pools in this region but no usable backend, in ascending order.
    pub fn exhausted(&self) -> impl Iterator<Item = TenantIndex> {
        // Pages know nothing of shared pools, so all tenants are candidates while one of those is down.
        let is_any_shared_down = self.shared.iter().flatten().any(|pool| !pool.takes_requests());
        let candidates = self.pages.iter().enumerate().flat_map(move |(page, content)| {
            let on_page =
                (0..PAGE_TENANTS).filter(move |at| is_any_shared_down || content.exhausted & bit(*at) != 0);
            on_page.map(move |at| TenantIndex((page * PAGE_TENANTS + at) as u32))
        });
        candidates.filter(|tenant| self.is_exhausted(*tenant))
    }

    /// Returns the tenants whose own pools may differ from those in `before`, in ascending order. The
    /// granularity is a page, and `before` must have the same tenants.
    pub fn changed_since(&self, before: &Self) -> impl Iterator<Item = TenantIndex> {
        let same = |page: usize, now| before.pages.get(page).is_some_and(|before| Arc::ptr_eq(before, now));
        let changed = self.pages.iter().enumerate().filter(move |(page, now)| !same(*page, now));
        changed.flat_map(|(page, now)| {
            (0..now.tenants.len()).map(move |at| TenantIndex((page * PAGE_TENANTS + at) as u32))
        })
    }

    /// Replaces the state of a pool that the table already has.
    pub(super) fn replace(&mut self, owner: Owner, state: Arc<PoolState>) {
        match owner {
            Owner::Fleet(at) => {
                if let Some(known) = self.shared.get_mut(at) {
                    *known = Some(state);
                }
            }
            Owner::Tenant(tenant, index) => self.replace_own(tenant, index, state),
        }
    }

    fn replace_own(&mut self, tenant: TenantIndex, index: PoolIndex, state: Arc<PoolState>) {
        let page = tenant.0 as usize / PAGE_TENANTS;
        let at = tenant.0 as usize % PAGE_TENANTS;
        let Some(page) = self.pages.get_mut(page).map(Arc::make_mut) else { return };
        let Some(tenant) = page.tenants.get_mut(at) else { return };
        if let Some(known) = tenant.pools.get_mut(usize::from(index.0)) {
            *known = Some(state);
        }
        page.exhausted = page.exhausted & !bit(at) | if tenant.are_own_exhausted() { bit(at) } else { 0 };
    }
}

impl Page {
    fn new(tenants: Vec<TenantPools>) -> Self {
        let exhausted = tenants.iter().enumerate().filter(|(_, tenant)| tenant.are_own_exhausted());
        Self { exhausted: exhausted.fold(0, |bits, (at, _)| bits | bit(at)), tenants }
    }
}

impl TenantPools {
    /// Returns one of its own pools; `None` if this region does not have it.
    #[inline]
    pub fn own_pool(&self, index: PoolIndex) -> Option<&Arc<PoolState>> {
        self.pools.get(usize::from(index.0))?.as_ref()
    }

    fn are_own_exhausted(&self) -> bool {
        are_exhausted(self.pools.iter().flatten())
    }
}

/// Returns whether there are pools, but none with a usable backend.
fn are_exhausted<'p>(pools: impl Iterator<Item = &'p Arc<PoolState>>) -> bool {
    let mut pools = pools.peekable();
    pools.peek().is_some() && !pools.any(|pool| pool.takes_requests())
}

fn bit(position: usize) -> u64 {
    1 << position
}

/// Tenants per page: the number of bits in [`Page::exhausted`].
const PAGE_TENANTS: usize = u64::BITS as usize;

#[cfg(test)]
mod tests {
    use graticule_node_atomics::Moment;
    use graticule_node_policy::policy::Pool;

    use super::*;
    use crate::pool::testing::{address, member, states};
    use crate::pool::{Condition, Member};

    /// Returns a table with one tenant more than fits on two pages, each with one backend.
    fn many() -> PoolStates {
        states((0..=2 * PAGE_TENANTS).map(|_| Some(vec![address(1)])))
    }

    fn state(condition: Condition) -> Arc<PoolState> {
        let members = vec![Member { condition, ..member(0, address(1)) }];
        Arc::new(PoolState::new(&Pool::of([]), members, false, Arc::default(), Moment::default()))
    }

    #[test]
    fn tenants_are_found_by_index() {
        let table = states((0..=2 * PAGE_TENANTS as u8).map(|last| Some(vec![address(last)])));
        for at in 0..=2 * PAGE_TENANTS {
            let pool = table.pool(TenantIndex(at as u32), PoolIndex::UNNAMED).unwrap();
            assert_eq!(pool.members()[0].address, address(at as u8));
        }
        assert!(table.of(TenantIndex(2 * PAGE_TENANTS as u32 + 1)).is_none());
        assert!(table.of(TenantIndex(u32::MAX)).is_none());
        assert!(PoolStates::default().of(TenantIndex(0)).is_none());
    }

    #[test]
    fn change_copies_one_page_and_leaves_clones_unchanged() {
        let before = many();
        let mut after = before.clone();
        assert_eq!(after.changed_since(&before).count(), 0);
        let changed = TenantIndex(PAGE_TENANTS as u32 + 3);
        after.replace_own(changed, PoolIndex::UNNAMED, state(Condition::Failed));
        assert!(before.pool(changed, PoolIndex::UNNAMED).unwrap().has_usable_backend());
        assert!(!after.pool(changed, PoolIndex::UNNAMED).unwrap().has_usable_backend());
        let second_page = PAGE_TENANTS as u32..2 * PAGE_TENANTS as u32;
        let expected: Vec<_> = second_page.map(TenantIndex).collect();
        assert_eq!(after.changed_since(&before).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn tenants_are_exhausted_while_they_have_no_usable_backend() {
        let mut table = many();
        let last = TenantIndex(2 * PAGE_TENANTS as u32);
        for tenant in [last, TenantIndex(0), TenantIndex(63)] {
            table.replace_own(tenant, PoolIndex::UNNAMED, state(Condition::Failed));
        }
        assert_eq!(table.exhausted().collect::<Vec<_>>(), [TenantIndex(0), TenantIndex(63), last]);
        table.replace_own(TenantIndex(0), PoolIndex::UNNAMED, state(Condition::Usable));
        assert_eq!(table.exhausted().collect::<Vec<_>>(), [TenantIndex(63), last]);
        let without_pools = states([None, Some(Vec::new())]);
        assert_eq!(without_pools.exhausted().collect::<Vec<_>>(), [TenantIndex(1)]);
    }
}
