//! Who defines a pool: a tenant, or the fleet for all tenants that share it.

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{Policy, Pool, PoolIndex, TenantId, TenantIndex};

use super::PoolId;

/// The tenant whose turns the work for a pool takes; `None` for the fleet, which takes turns like one tenant.
pub type Payer = Option<TenantId>;

/// The place of a pool in one policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// The position among the shared pools of the fleet.
    Fleet(usize),
    Tenant(TenantIndex, PoolIndex),
}

impl Owner {
    /// Returns all pools of `region`: the shared ones, each once, and then those of tenants, ordered by tenant and
    /// index.
    pub(super) fn pools(policy: &Policy, region: RegionIndex) -> impl Iterator<Item = (Self, &Pool)> {
        let own = (0..).map(TenantIndex).zip(&policy.tenants).flat_map(|(at, tenant)| {
            let is_own = |index: &PoolIndex| tenant.shared_pool_at(*index).is_none();
            tenant.pool_indexes().filter(is_own).map(move |index| Self::Tenant(at, index))
        });
        let owners = (0..policy.fleet.pools.len()).map(Self::Fleet).chain(own);
        owners.filter_map(move |owner| Some((owner, owner.pool(policy, region)?)))
    }

    pub(super) fn pool(self, policy: &Policy, region: RegionIndex) -> Option<&Pool> {
        match self {
            Self::Fleet(at) => {
                let mut pools = policy.fleet.pools.get(at)?.pools.iter();
                pools.find(|(of, _)| *of == region).map(|(_, pool)| pool)
            }
            Self::Tenant(tenant, index) => policy.tenant(tenant)?.pool_at(region, index),
        }
    }

    pub(super) fn payer(self, policy: &Policy) -> Payer {
        let Self::Tenant(tenant, _) = self else { return None };
        Some(policy.tenant(tenant)?.id.clone())
    }

    /// Returns what identifies the pool under other policies, too.
    pub(super) fn id(self, policy: &Policy) -> Option<PoolId> {
        Some(match self {
            Self::Fleet(at) => PoolId { tenant: None, name: Some(policy.fleet.pools.get(at)?.name.clone()) },
            Self::Tenant(tenant, index) => {
                let tenant = policy.tenant(tenant)?;
                PoolId { tenant: Some(tenant.id.clone()), name: tenant.pool_name(index).cloned() }
            }
        })
    }
}
