//! The policy: the validated form of the operators' documents, which every decision uses.
//!
//! It is built only by [`document`](crate::document), so that all of its values are within their limits.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use graticule_geo::{Coordinates, Country, CountrySet, Label};
use graticule_gossip_core::{MeshName, NodeName, RegionName};

use crate::{RegionIndex, RegionSet};

mod address_mask;
mod budget;
mod certificate_requirements;
mod claims;
mod client_certificate;
mod client_country;
mod compression;
mod consumer_name;
mod content;
mod gate;
mod id;
mod limits;
mod pool;
mod prefix_match;
mod signer;

pub use address_mask::AddressMask;
pub use budget::{Budget, BudgetLimit, Quota, Rate, RateError};
pub use certificate_requirements::{
    CertificateFault, CertificateProblem, PresentedCertificate, certificate_faults,
};
pub use claims::{Claim, ClaimConflict, Claims, HeaderClaim, HostPattern, HostPatternError};
pub use client_certificate::{ClientCertificateId, ClientCertificateIdError};
pub use client_country::ClientCountry;
pub use compression::{Compression, Encoding, MediaTypePattern, MediaTypePatternError};
pub use consumer_name::{ConsumerName, ConsumerNameError};
pub use content::{Content, ContentCondition, ContentRule, CookieClaim, PoolShare, QueryClaim, TrafficSplit};
pub use gate::{
    Access, AccessRule, ApiKeyDigest, Ask, CertificateAuthorities, ClaimCondition, Consumer, Consumers, Cors,
    Credential, Depths, ErrorPages, FixedResponse, Gate, GateRoute, GateRouteIndex, Grant, HeaderRules,
    HttpsUrl, Inherited, KeyId, KeyLocation, KeySet, KeySetError, KeySource, MatchedRoutes, NetworkDenial,
    NetworkList, Networks, OriginPattern, Page, Respond, SignatureFault, TokenIssuer, TokenKeys, Written,
};
pub use id::{TenantId, TenantIdError};
pub use limits::RequestLimits;
pub use pool::{
    Backend, BackendHost, BackendTls, Balance, CheckKind, EjectionRule, HashKey, HealthCheck, Pool,
    PoolIndex, PoolLimits, PoolName, PoolNameError, Protocol, RetryRule,
};
pub use signer::{Signer, SignerKey, SignerKeyError, SignerName};

/// The contents of all documents, in the form that decisions use.
#[derive(Debug, Clone)]
pub struct Policy {
    /// The fleet document.
    pub fleet: Fleet,
    /// All tenants, ordered by id; a [`TenantIndex`] is a position here.
    pub tenants: Vec<Arc<Tenant>>,
    /// The index of the hosts, paths and headers that tenants claim.
    pub claims: Claims,
    /// A digest of all documents.
    pub digest: Digest,
}

/// The version of one document. It never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentVersion(pub u64);

/// A SHA-256 digest of one or all documents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The validated fleet document.
#[derive(Debug, Clone)]
pub struct Fleet {
    /// Its version.
    pub version: DocumentVersion,
    /// The name of the mesh.
    pub mesh: MeshName,
    /// All regions, ordered by name, at most [`RegionSet::REGIONS_MAX`]; a [`RegionIndex`] is a position
    /// here.
    pub regions: Vec<Region>,
    /// Nodes whose certificates are revoked.
    pub revoked: BTreeSet<NodeName>,
    /// Who may sign documents, apart from the root signers.
    pub signers: Vec<Signer>,
}

/// One region of the fleet.
#[derive(Debug, Clone)]
pub struct Region {
    /// Its name.
    pub name: RegionName,
    /// The country whose law applies there.
    pub country: Country,
    /// Its location.
    pub coordinates: Coordinates,
    /// Its labels, which rules can refer to.
    pub labels: BTreeSet<Label>,
}

/// The position of a tenant in [`Policy::tenants`]; meaningful only with that policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantIndex(pub u32);

/// The validated document of one tenant.
#[derive(Debug, Clone)]
pub struct Tenant {
    /// Its id.
    pub id: TenantId,
    /// The document's version.
    pub version: DocumentVersion,
    /// The claims that its requests are recognised by, as written.
    pub claims: Vec<Claim>,
    /// Where it may be served, for requests that no route matches.
    pub residency: Residency,
    /// Rules for some of its paths, longest path prefix first.
    pub routes: Vec<Route>,
    /// Its unnamed pools, at most one for each region, ordered by region: for requests that no content
    /// rule matches.
    pub pools: Vec<(RegionIndex, Pool)>,
    /// The regions with an unnamed pool.
    pub pool_regions: RegionSet,
    /// Its named pools, ordered by name, at most [`Tenant::NAMED_POOLS_MAX`] names: for content rules.
    pub named: Vec<NamedPools>,
    /// The rules that select pools; the first match applies.
    pub content: Vec<ContentRule>,
    /// Whether responses may have the header `x-graticule-region`.
    pub expose_region: bool,
    /// Whether HTTP requests are redirected to HTTPS.
    pub redirect_http: bool,
    /// Whether informational responses (1xx) of backends are forwarded.
    pub informational: bool,
    /// The limits for each of its requests.
    pub limits: RequestLimits,
    /// Its budgets, ordered by name.
    pub budgets: Vec<Budget>,
    /// How much of client addresses may be recorded, where requests may be recorded at all.
    pub addresses: AddressMask,
    /// Its request policies, if it has any.
    pub gate: Option<Arc<Gate>>,
}

impl Tenant {
    /// Creates a tenant without claims and pools, with the same rules for all clients and the defaults
    /// of documents.
    pub fn of(id: TenantId, permission: Permission) -> Self {
        let residency = Residency {
            permission,
            by_client: Vec::new(),
            unknown: UnknownLocation::Refuse,
            receive: Receive::Any,
        };
        Self {
            id,
            version: DocumentVersion(1),
            claims: Vec::new(),
            residency,
            routes: Vec::new(),
            pools: Vec::new(),
            pool_regions: RegionSet::EMPTY,
            named: Vec::new(),
            content: Vec::new(),
            expose_region: false,
            redirect_http: false,
            informational: false,
            limits: RequestLimits::default(),
            budgets: Vec::new(),
            addresses: AddressMask::Network,
            gate: None,
        }
    }

    /// Returns the rules for `path`: those of the longest matching route, otherwise the general ones.
    pub(crate) fn residency_for(&self, path: &str) -> &Residency {
        let route = self.routes.iter().find(|route| route.path_prefix.matches(path));
        route.map_or(&self.residency, |route| &route.residency)
    }

    /// Returns whether the same rules apply to a request under its own path and under each of the
    /// `alternatives`.
    pub(crate) fn rules_agree(&self, content: &Content<'_>, alternatives: &[String]) -> bool {
        let rules = |path: &str| (self.residency_for(path), self.split_for(&Content { path, ..*content }));
        alternatives.iter().all(|path| rules(path) == rules(content.path))
    }

    /// Maximum number of pool names of a tenant.
    pub const NAMED_POOLS_MAX: usize = 16;

    /// Returns the unnamed pool in `region`.
    pub fn pool(&self, region: RegionIndex) -> Option<&Pool> {
        self.pools.iter().find_map(|(at, pool)| (*at == region).then_some(pool))
    }

    /// Returns the pool at `index` in `region`.
    pub fn pool_at(&self, region: RegionIndex, index: PoolIndex) -> Option<&Pool> {
        let Some(named) = index.named() else { return self.pool(region) };
        let pools = &self.named.get(named)?.pools;
        pools.iter().find_map(|(at, pool)| (*at == region).then_some(pool))
    }

    /// Returns the regions that have a pool and are permitted for some request.
    pub(crate) fn served_in(&self) -> RegionSet {
        let rules = self.routes.iter().map(|route| &route.residency).chain([&self.residency]);
        let permitted = rules.map(Residency::reach).fold(RegionSet::EMPTY, RegionSet::union);
        let pools = self.pool_indexes().map(|index| self.regions_of(index));
        permitted.intersection(pools.fold(RegionSet::EMPTY, RegionSet::union))
    }

    /// Returns every pool index of this tenant, the unnamed pool first.
    pub fn pool_indexes(&self) -> impl Iterator<Item = PoolIndex> {
        (0..=self.named.len()).map(|at| PoolIndex(at as u8))
    }

    /// Returns the regions that have a pool at `index`.
    pub(crate) fn regions_of(&self, index: PoolIndex) -> RegionSet {
        match index.named() {
            None => self.pool_regions,
            Some(named) => self.named.get(named).map_or(RegionSet::EMPTY, |named| named.regions),
        }
    }

    /// Returns the name of the pools at `index`; `None` for the unnamed ones.
    pub fn pool_name(&self, index: PoolIndex) -> Option<&PoolName> {
        self.named.get(index.named()?).map(|named| &named.name)
    }

    /// Returns the pools for a request with their shares: those of the first content rule that matches
    /// it, otherwise the unnamed pool.
    pub(crate) fn split_for(&self, content: &Content<'_>) -> &TrafficSplit {
        let rule = self.content.iter().find(|rule| rule.condition.matches(content));
        rule.map_or(TrafficSplit::UNNAMED, |rule| &rule.split)
    }
}

/// The pools with one name.
#[derive(Debug, Clone)]
pub struct NamedPools {
    /// The name.
    pub name: PoolName,
    /// The pools, at most one for each region, ordered by region.
    pub pools: Vec<(RegionIndex, Pool)>,
    /// The regions with such a pool.
    pub regions: RegionSet,
}

/// Residency rules for some of a tenant's paths.
#[derive(Debug, Clone)]
pub struct Route {
    /// The paths that they apply to.
    pub path_prefix: PathPrefix,
    /// The rules.
    pub residency: Residency,
}

/// A path prefix that matches whole segments: `/a` matches `/a` and `/a/b`, not `/ab`.
///
/// Prefixes and the paths that they are compared with are normalized as in [`path`](crate::path).
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathPrefix(String);

/// Where a tenant's requests may be served, recorded and received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Residency {
    /// For clients that no rule in `by_client` matches.
    pub permission: Permission,
    /// By the client's country; the first match applies. Empty if no rule depends on the country.
    pub by_client: Vec<(CountrySet, Permission)>,
    /// What to do with a client whose country is unknown; used only if `by_client` is not empty.
    pub unknown: UnknownLocation,
    /// Which nodes may receive the tenant's requests.
    pub receive: Receive,
}

/// Permitted regions, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// Disjoint sets, first choice first; each is used only if every region before it is unavailable.
    pub tiers: Vec<RegionSet>,
    /// The union of all tiers.
    pub all: RegionSet,
}

impl Permission {
    /// Creates a permission from tiers, first choice first. A region in several tiers counts in the
    /// first one only.
    pub fn new(tiers: impl IntoIterator<Item = RegionSet>) -> Self {
        let mut all = RegionSet::EMPTY;
        let disjoint = |tier: RegionSet| {
            let rest = tier.difference(all);
            all = all.union(tier);
            rest
        };
        let tiers = tiers.into_iter().map(disjoint).collect();
        Self { tiers, all }
    }
}

impl Residency {
    /// Returns all regions that are permitted for some client.
    pub fn reach(&self) -> RegionSet {
        let by_client = self.by_client.iter().map(|(_, permission)| permission.all);
        by_client.fold(self.permission.all, RegionSet::union)
    }
}

/// What to do with clients whose country is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownLocation {
    /// Refuse them.
    Refuse,
    /// Serve them in the home region only.
    Home(RegionIndex),
}

/// Which nodes may receive a tenant's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receive {
    /// All nodes. Those outside the permitted regions relay requests in memory, and record only
    /// counters.
    Any,
    /// Only nodes in permitted regions. Others respond with 421 before they read a body.
    Allowed,
}

impl PathPrefix {
    /// Creates a prefix, if `text` begins with `/`. A trailing `/` is ignored.
    pub fn new(text: &str) -> Option<Self> {
        text.starts_with('/').then(|| Self(text.trim_end_matches('/').to_owned()))
    }

    /// Returns whether `path` begins with the prefix.
    pub fn matches(&self, path: &str) -> bool {
        path.strip_prefix(self.0.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the prefix without a trailing `/`, so that the root is empty.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Policy {
    /// Returns the pools of all tenants, with their regions.
    pub fn all_pools(&self) -> impl Iterator<Item = &(RegionIndex, Pool)> {
        self.tenants
            .iter()
            .flat_map(|tenant| tenant.pools.iter().chain(tenant.named.iter().flat_map(|named| &named.pools)))
    }

    /// Returns the tenants that have consumers with client certificates.
    pub fn tenants_with_client_certificates(&self) -> Vec<TenantIndex> {
        let has_any = |gate: &Arc<Gate>| gate.consumers.with_certificates().next().is_some();
        let tenants = (0..).map(TenantIndex).zip(&self.tenants);
        tenants
            .filter_map(|(index, tenant)| tenant.gate.as_ref().is_some_and(has_any).then_some(index))
            .collect()
    }

    /// Returns the tenant at `index`; `None` if the index belongs to another policy.
    pub fn tenant(&self, index: TenantIndex) -> Option<&Arc<Tenant>> {
        self.tenants.get(index.0 as usize)
    }

    /// Returns the index of the tenant with this id.
    pub fn tenant_by_id(&self, id: &TenantId) -> Option<TenantIndex> {
        self.tenants.binary_search_by(|tenant| tenant.id.cmp(id)).ok().map(|at| TenantIndex(at as u32))
    }
}

impl Fleet {
    /// Returns the region at `index`; `None` if the index belongs to another policy.
    pub fn region(&self, index: RegionIndex) -> Option<&Region> {
        self.regions.get(index.position())
    }

    /// Returns the index of the region with this name.
    pub fn region_by_name(&self, name: &RegionName) -> Option<RegionIndex> {
        let found = self.regions.binary_search_by(|region| region.name.cmp(name)).ok();
        found.and_then(RegionIndex::new)
    }
}
