//! A tenant's residency rules with their places unresolved, for whoever evaluates them independently.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_geo::Place;
use graticule_gossip_core::RegionName;
use graticule_node_http::path_prefix::PathPrefix;

/// The residency rules of a tenant and its plan, as they are written. A tenant without a document has none.
#[derive(derive_more::Debug, Clone, Default)]
#[debug("WrittenResidency")]
pub struct WrittenResidency(pub(crate) Option<Arc<dyn WrittenTables>>);

/// A document that has such rules. It is in memory anyway, so they are not copied.
pub(crate) trait WrittenTables: Send + Sync {
    fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable>;
}

/// One table of rules.
#[derive(Debug, Clone)]
pub struct WrittenTable {
    /// For the clients that no rule in `by_client` matches.
    pub permission: WrittenPermission,
    /// Each with the places of its clients.
    pub by_client: Vec<(Vec<Place>, WrittenPermission)>,
    /// The region that serves clients of an unknown country, unless they are refused.
    pub home: Option<RegionName>,
}

/// `allow`, `fallback` and `deny`.
#[derive(Debug, Clone)]
pub struct WrittenPermission {
    /// `allow`, and then the tiers of `fallback`. `None` stands for `any`.
    pub tiers: Vec<Option<Vec<Place>>>,
    pub deny: Vec<Place>,
    /// What a plan allows that confines the tenant. A permitted location is also in some place of each list.
    pub within: Vec<Vec<Place>>,
}

/// The tables of a tenant that its plan confines, by their routes.
impl WrittenTables for BTreeMap<Option<PathPrefix>, WrittenTable> {
    fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable> {
        self.get(&route.cloned()).cloned()
    }
}

impl WrittenPermission {
    /// Returns it without all that `bound` forbids.
    pub(crate) fn confined_to(mut self, bound: &Self) -> Self {
        let tiers: Option<Vec<Vec<Place>>> = bound.tiers.iter().cloned().collect();
        self.within.extend(tiers.map(|tiers| tiers.concat()));
        for place in &bound.deny {
            if !self.deny.contains(place) {
                self.deny.push(place.clone());
            }
        }
        self
    }
}

impl WrittenResidency {
    /// Returns the table of the route with this prefix, or the tenant's own for `None`.
    pub fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable> {
        self.0.as_ref()?.table(route)
    }
}
