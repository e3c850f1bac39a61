//! Named pools, of which a tenant can have one for each content rule.

use std::sync::Arc;

use graticule_node_base::{RegionIndex, RegionSet};

use super::{HeaderCase, Pool, PoolIndex, PoolName};
use crate::index::{Indexed, Key, Keyed, Kind};
use crate::rules::shared::{IDEMPOTENCY_KEY, has_name};

/// The pools with one name.
#[derive(Debug, Clone)]
pub struct NamedPools {
    pub name: PoolName,
    /// For those of a tenant, their name in [`Fleet::pools`](super::Fleet::pools) if it shares them with others.
    pub shared: Option<PoolName>,
    /// The pools, at most one for each region, ordered by region.
    pub pools: Arc<[(RegionIndex, Pool)]>,
    /// The regions with such a pool.
    pub regions: RegionSet,
}

/// What any of a tenant's named pools has.
pub struct PoolSummary {
    regions: RegionSet,
    /// The regions of the pools with `wait_for_backends`.
    pub(super) waiting: RegionSet,
    pub(super) preserves_header_case: bool,
    pub(crate) replaces_idempotency_key: bool,
}

impl Keyed for NamedPools {
    type Summary = PoolSummary;

    fn keys(&self) -> Vec<Key> {
        vec![Key::named(Kind::Name, self.name.as_str().as_bytes(), b"")]
    }

    fn summarize(all: &[Self]) -> PoolSummary {
        let pools = || all.iter().flat_map(|named| named.pools.iter());
        PoolSummary {
            regions: all.iter().map(|named| named.regions).fold(RegionSet::EMPTY, RegionSet::union),
            waiting: pools()
                .filter(|(_, pool)| pool.wait_for_backends.is_some())
                .map(|(at, _)| *at)
                .collect(),
            preserves_header_case: pools().any(|(_, pool)| pool.header_case == HeaderCase::Preserve),
            replaces_idempotency_key: pools().any(|(_, pool)| pool.replaces_idempotency_key()),
        }
    }
}

impl Pool {
    pub(crate) fn replaces_idempotency_key(&self) -> bool {
        let secrets = self.headers.iter().flat_map(|headers| &headers.secrets);
        has_name(secrets.map(|(name, _)| &**name), IDEMPOTENCY_KEY)
    }
}

impl Indexed<NamedPools> {
    /// Returns the index of the first pools with this name.
    pub fn index_of(&self, name: &PoolName) -> Option<PoolIndex> {
        let mut candidates =
            self.candidates(|search| search.add_named(Kind::Name, name.as_str().as_bytes(), b""));
        // The number of names is limited, so the index fits.
        candidates.find(|(_, named)| named.name == *name).map(|(at, _)| PoolIndex(at as u16 + 1))
    }

    pub(super) fn regions(&self) -> RegionSet {
        self.summary().map_or(RegionSet::EMPTY, |summary| summary.regions)
    }
}
