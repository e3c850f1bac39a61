//! A tenant's residency rules with their places unresolved, for whoever evaluates them independently.

use std::fmt;
use std::sync::Arc;

use graticule_geo::Place;
use graticule_gossip_core::RegionName;
use graticule_node_http::path_prefix::PathPrefix;

/// The residency rules of a tenant and its plan, as they are written. A tenant without a document has none.
#[derive(Clone, Default)]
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
}

impl WrittenResidency {
    /// Returns the table of the route with this prefix, or the tenant's own for `None`.
    pub fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable> {
        self.0.as_ref()?.table(route)
    }
}

impl fmt::Debug for WrittenResidency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrittenResidency")
    }
}
