//! Enforces the budgets of tenants at one node, without locks and without waiting for another node.
//!
//! Each node has a copy of every bucket, and [reports](Reporter) what it takes to the others. Only the buckets of strict
//! budgets are divided among the nodes, by the leases of `graticule-node-consensus`.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_policy::policy::{Budget, BudgetLimit, Policy, Tenant, TenantIndex};
use smallvec::SmallVec;

use crate::quota::Quotas;

mod admission;
mod census;
mod clients;
mod inbox;
mod key;
mod leased;
mod levels;
mod limiter;
mod meter;
mod report;
mod reporter;
mod request;
mod reservation;
mod saved;
mod spending;

pub use admission::{Exceeded, Permits, Remaining};
pub use census::Census;
pub use inbox::Inbox;
pub use key::BudgetKey;
pub use leased::LeasedBucket;
pub use limiter::{Limiter, Peers, SharedBudget};
use limiter::{NodeWide, Origin};
pub use meter::{Enforcement, Meter, Reading, TokenCounts};
pub use report::{Report, ReportError};
pub use reporter::{Batch, Reporter};
pub use request::BudgetRequest;
pub use reservation::Reservation;
pub use saved::{SavedBuckets, SavedBucketsError};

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
    /// Ordered by key.
    strict: Vec<Arc<Limiter>>,
    limits_models: bool,
    /// A hash of the names of all regions. A set of regions has another meaning under another one.
    regions_hash: u64,
    node: Arc<NodeWide>,
}

impl Budgets {
    /// Creates the limiters for a node's first policy. Clients must not know `seed`, which places their buckets in a
    /// hash table, and other nodes must have another one.
    pub fn new(policy: &Policy, seed: u64) -> Self {
        Self::within(u64::MAX, policy, seed)
    }

    /// Like [`new`](Self::new), for a node that has only this much memory for the buckets of clients.
    pub fn within(bytes_max: u64, policy: &Policy, seed: u64) -> Self {
        Self { node: Arc::new(NodeWide::new(seed, bytes_max)), ..Self::default() }.follow(policy)
    }

    /// Returns the limiters for the next policy. Budgets with the same name, in the same life of their tenant, keep their
    /// counters, and their buckets unless the limit has changed.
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
        let regions: Vec<_> = policy.fleet.regions.iter().map(|region| &region.name).collect();
        Self {
            quotas: self.quotas.follow(policy, &unchanged),
            by_tenant,
            tenants: policy.tenants.clone(),
            strict: all.iter().filter(|limiter| limiter.leased().is_some()).cloned().collect(),
            all,
            limits_models: policy
                .tenants
                .iter()
                .flat_map(|tenant| tenant.budgets.iter())
                .any(Budget::is_for_models),
            regions_hash: self.node.hash(regions),
            node: Arc::clone(&self.node),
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

    /// Returns the limiters of strict budgets, ordered by key.
    pub fn strict(&self) -> &[Arc<Limiter>] {
        &self.strict
    }

    /// Returns the limiters of a tenant.
    #[inline]
    pub fn of(&self, tenant: TenantIndex) -> &[Arc<Limiter>] {
        self.by_tenant.get(tenant.0 as usize).map_or(&[], |limiters| limiters)
    }

    /// Returns the limiters of the `wanted` budgets that count a request, in the order in which it passes them.
    #[inline]
    fn counting(
        &self,
        tenant: TenantIndex,
        request: &BudgetRequest<'_>,
        wanted: impl Fn(&Budget) -> bool,
    ) -> SmallVec<[&Arc<Limiter>; 8]> {
        let mut counting = SmallVec::<[&Arc<Limiter>; 8]>::new();
        let Some(document) = self.tenants.get(tenant.0 as usize) else { return counting };
        let all = self.of(tenant);
        for (_, budget) in request.candidates(document) {
            if wanted(budget)
                && request.is_counted_by(budget)
                && let Ok(at) = all.binary_search_by_key(&rank(budget), |limiter| rank(&limiter.budget))
            {
                counting.push(&all[at]);
            }
        }
        counting.sort_unstable_by_key(|&limiter| rank(&limiter.budget));
        counting
    }

    /// Returns the limiters for the next document of a tenant, in the order in which requests pass them. New ones share
    /// equal policy headers through `headers`.
    fn next_limiters(&self, tenant: &Tenant, headers: &mut BTreeSet<Arc<str>>) -> Arc<[Arc<Limiter>]> {
        let with_previous = |budget: SharedBudget| {
            let key = BudgetKey::new(&tenant.id, &tenant.life.qualify(&budget.name));
            (self.get(&key), key, budget)
        };
        let budgets: Vec<_> =
            SharedBudget::all(tenant).filter(|budget| !budget.is_quota()).map(with_previous).collect();
        if budgets.is_empty() {
            return Arc::default();
        }
        let usage = budgets.iter().find_map(|(previous, ..)| Some(Arc::clone(&(*previous)?.usage)));
        let usage = usage.unwrap_or_default();
        let mut limiters = Vec::with_capacity(budgets.len());
        for (previous, key, budget) in budgets {
            if let Some(same) = previous.filter(|it| *it.budget == *budget) {
                limiters.push(Arc::clone(same));
                continue;
            }
            let origin = Origin { node: &self.node, usage: &usage, previous: previous.map(Arc::as_ref) };
            let mut limiter = Limiter::new(key, budget, origin);
            if let Some(equal) = headers.get(&limiter.policy_header) {
                limiter.policy_header = Arc::clone(equal);
            } else {
                headers.insert(Arc::clone(&limiter.policy_header));
            }
            limiters.push(Arc::new(limiter));
        }
        limiters.sort_by(|one, other| rank(&one.budget).cmp(&rank(&other.budget)));
        limiters.into()
    }

    fn get(&self, key: &BudgetKey) -> Option<&Arc<Limiter>> {
        self.all.get(self.all.binary_search_by(|limiter| limiter.key.cmp(key)).ok()?)
    }
}

/// Orders the limiters of a tenant. Its own limits come last, because what the limit of one client rejects is no demand
/// for them.
fn rank(budget: &Budget) -> (bool, &str) {
    (matches!(budget.limit, BudgetLimit::Fleet { .. }), &budget.name)
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
