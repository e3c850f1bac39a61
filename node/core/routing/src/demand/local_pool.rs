//! Finds the pools of this node's region, whether a tenant owns them or tenants share them.

use graticule_node_base::RegionSet;
use graticule_node_policy::policy::{Fleet, Life, Pool, PoolIndex, PoolName, Tenant, TenantIndex};

use crate::decide::Snapshot;
use crate::pool::{PoolId, PoolState};

/// A pool of this region in one snapshot.
#[derive(Debug, Clone, Copy)]
pub struct LocalPool<'s> {
    /// `None` for a shared pool.
    owner: Option<(&'s Tenant, PoolIndex)>,
    name: Option<&'s PoolName>,
    pub settings: &'s Pool,
    pub state: &'s PoolState,
}

/// Identifies a pool across snapshots. A later tenant with the same id has other keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolKey {
    pub id: PoolId,
    pub life: Life,
}

impl<'s> LocalPool<'s> {
    /// Returns each pool once, the shared ones first.
    pub fn all(snapshot: &'s Snapshot) -> impl Iterator<Item = Self> {
        let tenants = (0..).map(TenantIndex).zip(&snapshot.policy.tenants);
        let used = tenants.flat_map(move |(at, tenant)| {
            tenant.pool_indexes().filter_map(move |index| Self::of_tenant(snapshot, at, index))
        });
        Self::shared(snapshot).chain(used.filter(|pool| pool.owner.is_some()))
    }

    /// Returns the pool that a tenant knows by this name, or without a tenant, the shared pool.
    pub fn named(snapshot: &'s Snapshot, tenant: Option<TenantIndex>, name: &str) -> Option<Self> {
        let Some(at) = tenant else { return Self::shared(snapshot).find(|pool| pool.name() == name) };
        let tenant = snapshot.policy.tenant(at)?;
        let index = tenant.pool_indexes().find(|index| document_name(tenant.pool_name(*index)) == name)?;
        Self::of_tenant(snapshot, at, index)
    }

    pub fn with_id(snapshot: &'s Snapshot, id: &PoolId) -> Option<Self> {
        let tenant = match &id.tenant {
            Some(tenant) => Some(snapshot.policy.tenant_by_id(tenant)?),
            None => None,
        };
        Self::named(snapshot, tenant, id.document_name()).filter(|pool| pool.key().id == *id)
    }

    pub(super) fn of_tenant(snapshot: &'s Snapshot, at: TenantIndex, index: PoolIndex) -> Option<Self> {
        let tenant: &Tenant = snapshot.policy.tenant(at)?;
        let state: &PoolState = snapshot.pools.pool(at, index)?;
        let shared = tenant.shared_pool_at(index);
        Some(Self {
            owner: shared.is_none().then_some((tenant, index)),
            name: shared.or(tenant.pool_name(index)),
            settings: tenant.pool_at(snapshot.here.region, index)?,
            state,
        })
    }

    fn shared(snapshot: &'s Snapshot) -> impl Iterator<Item = Self> {
        let pools = snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region);
        pools.map(|(name, settings, state)| Self { owner: None, name: Some(name), settings, state })
    }

    pub fn key(&self) -> PoolKey {
        PoolKey {
            id: PoolId { tenant: self.owner.map(|(tenant, _)| tenant.id.clone()), name: self.name.cloned() },
            life: self.owner.map_or(Life::UNNAMED, |(tenant, _)| tenant.life.clone()),
        }
    }

    /// Returns the id of its tenant, or [`PoolId::SHARED`].
    pub fn owner(&self) -> &'s str {
        self.owner.map_or(PoolId::SHARED, |(tenant, _)| tenant.id.as_str())
    }

    pub fn name(&self) -> &'s str {
        document_name(self.name)
    }

    /// Returns its name if tenants share it.
    pub fn shared_name(&self) -> Option<&'s PoolName> {
        if self.owner.is_none() { self.name } else { None }
    }

    /// Returns whether it stands for a provider of models, whose backends are the same for all regions.
    pub fn is_provider(&self, fleet: &Fleet) -> bool {
        self.shared_name().is_some_and(|name| fleet.providers.iter().any(|provider| provider.pool == *name))
    }

    /// Returns the regions that have such a pool, and that its owner permits.
    pub(super) fn regions(&self, fleet: &Fleet) -> RegionSet {
        if let Some((tenant, index)) = self.owner {
            return tenant.regions_of(index).intersection(tenant.permitted_regions());
        }
        let named = fleet.pools.iter().find(|named| Some(&named.name) == self.name);
        named.map_or(RegionSet::EMPTY, |named| named.regions)
    }
}

/// Returns the id that one of a tenant's pools has in every region.
pub fn pool_id(tenant: &Tenant, index: PoolIndex) -> PoolId {
    match tenant.shared_pool_at(index) {
        Some(name) => PoolId { tenant: None, name: Some(name.clone()) },
        None => PoolId { tenant: Some(tenant.id.clone()), name: tenant.pool_name(index).cloned() },
    }
}

fn document_name(name: Option<&PoolName>) -> &str {
    name.map_or("default", PoolName::as_str)
}
