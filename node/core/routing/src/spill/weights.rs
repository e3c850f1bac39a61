//! The table of the pools that do not have their full weight.

use std::collections::BTreeMap;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{Life, Tenant, TenantId};
use minicbor::{Decode, Encode};

use super::backend_set::BackendSet;
use super::report::RegionalPool;
use super::sample::{Kind, Source};
use super::weight::{Shift, Weight};

/// The weights that routing uses. Part of a snapshot, and empty in a healthy fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Weights {
    tenants: BTreeMap<TenantId, Vec<(Life, RegionalPool, PoolWeight)>>,
    /// For the tenants of these backends that have no entry of their own.
    sets: BTreeMap<RegionIndex, BTreeMap<BackendSet, PoolWeight>>,
}

/// The weight of a pool, and those of its parts that fare worse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolWeight {
    pub(crate) whole: Weight,
    pub(crate) parts: Vec<(Part, Weight)>,
}

/// Requests that can fail while the others of their pool succeed. Earlier releases would read a new variant as the whole pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Part {
    #[n(0)]
    Endpoint(#[n(0)] u16),
    #[n(1)]
    Writes,
}

impl Weights {
    /// Returns `None` if the pool has its full weight.
    #[inline]
    pub fn get(&self, tenant: &Tenant, pool: RegionalPool) -> Option<&PoolWeight> {
        let entries = self.tenants.get(&tenant.id).into_iter().flatten();
        let mut own = entries.filter(|(life, known, _)| *known == pool && *life == tenant.life);
        let of_backends = || self.sets.get(&pool.region)?.get(&BackendSet::of(tenant, pool)?);
        own.next().map(|(.., weight)| weight).or_else(of_backends)
    }

    /// Returns the pools that traffic has left, ordered by tenant.
    pub fn shifts(&self) -> impl Iterator<Item = (&TenantId, RegionalPool, Shift)> {
        self.tenants.iter().flat_map(|(tenant, entries)| {
            entries.iter().filter_map(move |(_, pool, weight)| Some((tenant, *pool, weight.shift()?)))
        })
    }

    /// Adds a pool that the table does not have yet.
    pub fn insert(&mut self, tenant: &Tenant, pool: RegionalPool, weight: impl Into<PoolWeight>) {
        self.tenants.entry(tenant.id.clone()).or_default().push((tenant.life.clone(), pool, weight.into()));
    }

    pub(crate) fn of_set(&self, region: RegionIndex, set: BackendSet) -> Option<&PoolWeight> {
        self.sets.get(&region)?.get(&set)
    }

    pub(crate) fn insert_set(&mut self, region: RegionIndex, set: BackendSet, weight: PoolWeight) {
        self.sets.entry(region).or_default().insert(set, weight);
    }
}

impl PoolWeight {
    /// Returns the weight for one request: that of the whole, or of a part that moves more.
    pub fn of(&self, source: Source) -> Weight {
        let parts = self.parts.iter().filter(|(part, _)| part.contains(source));
        parts.fold(self.whole, |worst, (_, part)| {
            let is_worse = (part.kept, !part.has_errors) < (worst.kept, !worst.has_errors);
            Weight {
                accepted: worst.accepted.min(part.accepted),
                failovers_accepted: worst.failovers_accepted,
                busy_clients: worst.busy_clients,
                ..if is_worse { *part } else { worst }
            }
        })
    }

    /// Returns the weight of a tenant that has no verdict of its own. A trial of its own goes on, if it moves more.
    pub(crate) fn following(self, backends: &Self) -> Self {
        let kept =
            |weight: &Self| weight.parts.iter().map(|(_, part)| part.kept).fold(weight.whole.kept, u8::min);
        let accepted = self.whole.accepted.min(backends.whole.accepted);
        let failovers_accepted = self.whole.failovers_accepted.min(backends.whole.failovers_accepted);
        // Its own standby may lack what those of the other tenants have.
        let no_better = self.whole.no_better;
        let mut chosen = if kept(&self) < kept(backends) { self } else { backends.clone() };
        for weight in chosen.parts.iter_mut().map(|(_, part)| part).chain([&mut chosen.whole]) {
            weight.no_better = weight.no_better.union(no_better);
        }
        Self { whole: Weight { accepted, failovers_accepted, ..chosen.whole }, ..chosen }
    }

    /// Leaves the pool at most `percent` of its clients, because its first backends are still warming up.
    pub(crate) fn warming(self, percent: u8) -> Self {
        let Weight { kept, accepted, .. } = self.whole;
        let whole = Weight {
            kept: kept.min(percent),
            accepted: accepted.min(percent),
            moving: Kind::Write,
            ..self.whole
        };
        Self { whole, ..self }
    }

    /// Returns the largest share that has left.
    pub(crate) fn shift(&self) -> Option<Shift> {
        self.parts.iter().map(|(_, part)| part.shift).fold(self.whole.shift, Option::max)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.whole == Weight::FULL && self.parts.is_empty()
    }
}

impl From<Weight> for PoolWeight {
    fn from(whole: Weight) -> Self {
        Self { whole, parts: Vec::new() }
    }
}

impl Part {
    pub(super) fn contains(self, source: Source) -> bool {
        match self {
            Self::Endpoint(endpoint) => source.endpoint == endpoint,
            Self::Writes => source.is_write,
        }
    }
}
