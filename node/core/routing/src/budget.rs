//! Enforces the budgets of tenants at one node, without locks and without contacting another node.
//!
//! The rate at which the buckets of fleet-wide budgets fill is set by the leases of `graticule-node-consensus`.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_policy::policy::{Budget, BudgetLimit, Policy, Tenant, TenantIndex};
use graticule_node_shared::ClientBuckets;

use crate::quota::Quotas;

mod admission;
mod census;
mod key;
mod limiter;
mod meter;
mod reservation;
mod saved;
mod tag;

pub use admission::{BudgetRequest, Exceeded, Permits, Remaining};
pub use census::Census;
pub use key::BudgetKey;
pub use limiter::{Limiter, SharedBudget};
pub use meter::{Enforcement, Meter, Reading, TokenCounts};
pub use reservation::Reservation;
pub use saved::{SavedBuckets, SavedBucketsError};
use tag::TagOwners;

/// The limiters for all budgets of a policy.
#[derive(Debug, Default)]
pub struct Budgets {
    /// The budgets that are quotas, and have no limiter.
    pub quotas: Quotas,
    /// By the position of the tenant, in the order in which requests pass them.
    by_tenant: Vec<Arc<[Arc<Limiter>]>>,
    /// The tenants that these belong to.
    tenants: Vec<Arc<Tenant>>,
    /// Ordered by key.
    all: Vec<Arc<Limiter>>,
    /// `None` if no budget is per address or consumer.
    clients: Option<Arc<ClientBuckets>>,
    tag_owners: TagOwners,
    limits_models: bool,
    seed: u64,
}

impl Budgets {
    /// The number of clients that a node remembers for all budgets per address or consumer together. They take 4 MiB.
    pub const CLIENTS_MAX: usize = 1 << 18;

    /// Creates the limiters for a node's first policy. Clients must not know `seed`, with which their
    /// addresses are hashed.
    pub fn new(policy: &Policy, seed: u64) -> Self {
        Self { seed, ..Self::default() }.follow(policy)
    }

    /// Returns the limiters for the next policy. Budgets with the same name, in the same life of their tenant, keep tokens and counters.
    pub fn follow(&self, policy: &Policy) -> Self {
        let positions = policy.positions_in(&self.tenants).zip(&policy.tenants);
        let unchanged: Vec<_> =
            positions.map(|(at, tenant)| at.filter(|at| Arc::ptr_eq(&self.tenants[*at], tenant))).collect();
        let mut headers = BTreeSet::new();
        let next = |(at, tenant): (&Option<usize>, &Arc<Tenant>)| {
            at.map_or_else(|| self.next_limiters(tenant, &mut headers), |at| Arc::clone(&self.by_tenant[at]))
        };
        let by_tenant: Vec<_> = unchanged.iter().zip(&policy.tenants).map(next).collect();
        let mut all: Vec<_> = by_tenant.iter().flat_map(|limiters| limiters.iter().cloned()).collect();
        all.sort_by(|one, other| one.key.cmp(&other.key));
        let mut tags = all.iter().filter_map(|limiter| limiter.tag()).peekable();
        let has_clients = tags.peek().is_some();
        let tag_owners = self.tag_owners.with(tags);
        Self {
            quotas: self.quotas.follow(policy, &unchanged),
            by_tenant,
            tenants: policy.tenants.clone(),
            all,
            clients: has_clients.then(|| self.next_clients()),
            tag_owners,
            limits_models: policy
                .tenants
                .iter()
                .flat_map(|tenant| tenant.budgets.iter())
                .any(Budget::is_for_models),
            seed: self.seed,
        }
    }

    /// Returns whether a rate or a quota counts tokens or cost.
    pub fn limits_models(&self) -> bool {
        self.limits_models
    }

    /// Returns all limiters, ordered by key.
    pub fn all(&self) -> &[Arc<Limiter>] {
        &self.all
    }

    /// Returns the limiters of a tenant.
    #[inline]
    pub fn of(&self, tenant: TenantIndex) -> &[Arc<Limiter>] {
        self.by_tenant.get(tenant.0 as usize).map_or(&[], |limiters| limiters)
    }

    /// Returns the limiters for the next document of a tenant, in the order in which requests pass them. New ones share
    /// equal policy headers through `headers`.
    fn next_limiters(&self, tenant: &Tenant, headers: &mut BTreeSet<Arc<str>>) -> Arc<[Arc<Limiter>]> {
        let next = |budget: SharedBudget| self.next_limiter(tenant, budget, headers);
        let mut limiters: Vec<_> =
            SharedBudget::all(tenant).filter(|budget| !budget.is_quota()).map(next).collect();
        // What a node's own limits reject is no demand for a share of the fleet's budget.
        limiters.sort_by_key(|limiter| matches!(limiter.budget.limit, BudgetLimit::Fleet { .. }));
        if limiters.is_empty() { Arc::default() } else { limiters.into() }
    }

    fn next_limiter(
        &self,
        tenant: &Tenant,
        budget: SharedBudget,
        headers: &mut BTreeSet<Arc<str>>,
    ) -> Arc<Limiter> {
        let key = BudgetKey::new(&tenant.id, &tenant.life.qualify(&budget.name));
        let regions = tenant.regions_charging(&budget).map(Box::new);
        match self.get(&key) {
            Some(previous) if *previous.budget == *budget && previous.regions == regions => {
                Arc::clone(previous)
            }
            previous => {
                let mut limiter = Limiter::new(key, budget, previous.map(Arc::as_ref), self.seed);
                limiter.regions = regions;
                if let Some(equal) = headers.get(&limiter.policy_header) {
                    limiter.policy_header = Arc::clone(equal);
                } else {
                    headers.insert(Arc::clone(&limiter.policy_header));
                }
                Arc::new(limiter)
            }
        }
    }

    fn next_clients(&self) -> Arc<ClientBuckets> {
        self.clients.as_ref().map_or_else(|| Arc::new(ClientBuckets::new(Self::CLIENTS_MAX)), Arc::clone)
    }

    fn get(&self, key: &BudgetKey) -> Option<&Arc<Limiter>> {
        self.all.get(self.all.binary_search_by(|limiter| limiter.key.cmp(key)).ok()?)
    }
}

#[cfg(test)]
mod tests;
