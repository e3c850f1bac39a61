//! The fleet and its regions.

use std::collections::BTreeSet;

use graticule_geo::{Coordinates, Country, CountrySets, Label, Place};
use graticule_gossip_core::{MeshName, NodeName, RegionName};
use graticule_node_base::RegionIndex;

use super::{DetourRules, DnsZone, DocumentVersion, NamedPools, PoolName, Provider, ProviderName, Signer};
use crate::rules::Feed;

/// The validated fleet document.
#[derive(Debug, Clone)]
pub struct Fleet {
    pub version: DocumentVersion,
    pub mesh: MeshName,
    /// All regions, ordered by name, at most [`REGIONS_MAX`](graticule_node_base::RegionSet::REGIONS_MAX); a
    /// [`RegionIndex`] is a position here.
    pub regions: Vec<Region>,
    /// The sets of countries, for the rules that are not resolved with their tenant.
    pub sets: CountrySets,
    /// Nodes whose certificates are revoked.
    pub revoked: BTreeSet<NodeName>,
    /// Who may sign documents, apart from the root signers.
    pub signers: Vec<Signer>,
    /// The pools that tenants share and those of providers, ordered by name.
    pub pools: Vec<NamedPools>,
    /// Ordered by name.
    pub providers: Vec<Provider>,
    pub dns: Option<DnsZone>,
    pub detours: DetourRules,
    /// Ordered by name.
    pub feeds: Vec<Feed>,
}

/// One region of the fleet.
#[derive(Debug, Clone)]
pub struct Region {
    pub name: RegionName,
    /// The country whose law applies there.
    pub country: Country,
    pub coordinates: Coordinates,
    /// Its labels, which rules can refer to.
    pub labels: BTreeSet<Label>,
}

impl Region {
    /// Returns whether it is in `place`. It is in no set that `sets` lack.
    pub fn is_in(&self, place: &Place, sets: &CountrySets) -> bool {
        match place {
            Place::Region(name) => self.name.as_str() == name,
            _ => sets.includes(place, self.country, &self.labels) == Ok(true),
        }
    }
}

impl Fleet {
    /// Returns whether every place in a tenant's rules means the same regions and countries in both.
    pub fn has_places_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other]
            .map(|fleet| fleet.regions.iter().map(|region| (&region.name, region.country, &region.labels)));
        own.eq(others) && self.sets == other.sets
    }

    /// Returns the region at `index`; `None` if the index belongs to another policy.
    pub fn region(&self, index: RegionIndex) -> Option<&Region> {
        self.regions.get(index.position())
    }

    /// Returns the shared pools with this name.
    pub fn shared_pool(&self, name: &PoolName) -> Option<&NamedPools> {
        self.pools.get(self.pools.binary_search_by(|pools| pools.name.cmp(name)).ok()?)
    }

    pub fn provider(&self, name: &ProviderName) -> Option<&Provider> {
        self.providers.get(self.providers.binary_search_by(|provider| provider.name.cmp(name)).ok()?)
    }

    /// Returns the index of the region with this name.
    pub fn region_by_name(&self, name: &RegionName) -> Option<RegionIndex> {
        let found = self.regions.binary_search_by(|region| region.name.cmp(name)).ok();
        found.and_then(RegionIndex::new)
    }
}
