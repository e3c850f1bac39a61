//! The policy: the validated form of the operators' documents, which every decision uses.
//!
//! It is built only by [`document`](crate::document), so that all of its values are within their limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_base::RegionIndex;

mod address_mask;
mod budget;
mod certificate_requirements;
mod client_authorities;
mod client_certificate;
mod client_country;
mod cloud;
mod content;
mod detours;
mod dns_zone;
mod fallback;
mod fleet;
mod host_regions;
mod mode;
mod named_pools;
mod path_residency;
mod pin;
mod pool;
mod portal;
mod primary;
mod proof;
mod provider;
mod receiving;
mod request_value;
mod residency;
mod shared_cors;
mod sign_in;
mod signer;
mod tenant;
mod tenant_matcher;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod written_residency;

pub use address_mask::AddressMask;
pub use budget::{Budget, BudgetExceptions, BudgetLimit, BudgetUnit, Counted, QuotaTerms, TopUp};
pub use certificate_requirements::{
    CertificateFault, CertificateProblem, MisplacedKey, PresentedCertificate, certificate_faults,
    misplaced_keys,
};
pub use client_authorities::{AuthorityNames, ClientAuthorities};
pub use client_certificate::{ClientCertificateId, ClientCertificateIdError};
pub use client_country::ClientCountry;
pub use cloud::{Cloud, CloudAccess};
pub use content::{ContentRule, FailingShare, PoolShare, TrafficSplit};
pub use detours::DetourRules;
pub use dns_zone::DnsZone;
pub use fleet::{Fleet, Region};
pub use host_regions::RestrictedDomains;
pub(crate) use host_regions::widest;
pub use mode::Mode;
pub use named_pools::NamedPools;
pub use path_residency::SimilarPaths;
pub use pin::Pin;
pub use pool::{AffinityCookie, BackendAuthorities, SessionHeader};
pub use pool::{
    Backend, BackendHost, BackendTls, Balance, CheckKind, EjectionRule, HashKey, HeaderCase, HealthCheck,
    Pool, PoolHeaders, PoolIndex, PoolLimits, PoolName, PoolNameError, PoolOptions, Protocol, Registry,
    RetryRule, SecretId, Service,
};
pub use portal::{Approval, ListedApi, Logo, Portal};
pub use primary::{Primary, PrimaryRequests};
pub use proof::{HostProof, ProofDemand, ProofState};
pub(crate) use provider::FurtherPlace;
pub use provider::{Accepts, ListedModel, ModelAlias, ModelTarget, Models, Provider, ProviderName, Venue};
pub use receiving::Receiving;
pub use request_value::RequestValue;
pub use residency::{Permission, PermittedCountries, Receive, Residency, Route, UnknownLocation};
pub(crate) use shared_cors::SharedCors;
pub(crate) use sign_in::ClientSecret;
pub use sign_in::SignIn;
pub use signer::{BackendPattern, BroadClaim, Signer, SignerName};
pub use tenant::{SpillScope, Succession, Tenant, TenantSettings};
pub use tenant_matcher::{
    CredentialMatch, MatchConflict, Recognition, SelectedBy, TenantMatch, TenantMatcher,
};
pub(crate) use written_residency::WrittenTables;
pub use written_residency::{WrittenPermission, WrittenResidency, WrittenTable};

pub use crate::condition::{
    Content, ContentCondition, CookieMatch, HeaderCondition, HeaderMatch, QueryMatch, Scheme, ValueMatch,
};
pub use crate::condition::{cookies, decoded as decoded_query};
pub use crate::digest::Digest;
pub use crate::index::Indexed;
pub use crate::names::{
    ConsumerName, ConsumerNameError, HostPattern, HostPatternError, Life, LifeError, ListenerName,
    ListenerNameError, OwnerName, OwnerNameError, PlanName, PlanNameError, TenantId, TenantIdError,
};
pub use crate::regex::{CapturingRegex, Regex, RegexError};
pub use crate::rules::shared::is_managed_header;
pub use crate::rules::{
    Access, AccessRule, ApiKeyDigest, Ask, Cache, CertificateAuthorities, ClaimCondition, ClaimName,
    Compression, Consumer, Consumers, Cors, Credential, CredentialPlace, Deprecation, Depths, Encoding,
    ErrorPages, FixedResponse, Gate, GateRoute, GateRouteIndex, Grant, HeaderRules, Inherited, IssuerName,
    KeyFault, KeyId, KeyLocation, KeySet, KeySetError, KeySource, MatchedRoutes, MediaTypePattern,
    MediaTypePatternError, NetworkDenial, NetworkList, Networks, OriginPattern, Page, PlaceKind,
    RequestLimits, Respond, SignatureFault, SkippedKey, TokenIssuer, TokenKeys, TokenKind, Written,
};
pub use crate::rules::{ApiState, Application, CompiledApi, OpenApi, UnscopedAccess, Validation};
pub use crate::rules::{Direction, FieldClient, FieldEdits, Fields, Whereabouts};
pub use crate::rules::{Feed, FeedError, FeedLists, FeedName, FeedStage, parse_feed};
pub use crate::rules::{FieldKind, RuleRange, Waf, WafField};
pub use crate::rules::{GateRule, Labels, Relocation, RuleIndex, RuleLabels};
pub use crate::rules::{ModelRoute, Prompt};
pub use crate::rules::{NamePatterns, Privacy, StatusLifetimes};
pub use crate::rules::{PasswordError, PasswordHash, PasswordIndex, PasswordUser, Passwords};
pub(crate) use crate::rules::{Repeated, granted_names};

/// The contents of all documents, in the form that decisions use.
#[derive(Debug, Clone)]
pub struct Policy {
    pub fleet: Fleet,
    /// All tenants, ordered by id; a [`TenantIndex`] is a position here.
    pub tenants: Vec<Arc<Tenant>>,
    /// The plans with their versions, ordered by name.
    pub plans: Vec<(PlanName, DocumentVersion)>,
    /// The plans with `billed = false`.
    pub free_plans: BTreeSet<PlanName>,
    /// The index of the hosts, paths and headers that tenants claim.
    pub claims: TenantMatcher,
    /// The index of the authorities that issue the certificates of clients.
    pub client_authorities: ClientAuthorities,
    /// Whether any pool preserves the spelling of header names. Workers have no time to look at all tenants.
    pub preserves_header_case: bool,
    /// Whether any tenant has `unconfirmed_max`.
    pub needs_confirmations: bool,
    /// Whether any tenant has `[primary]`.
    pub has_primaries: bool,
    /// The feeds that any tenant has in a `deny`.
    pub deny_feeds: BTreeSet<FeedName>,
    /// The domains below which plans give each tenant a host, such as `app.example` for `{id}.app.example`.
    pub plan_domains: Vec<String>,
    /// The index of the domains below which some regions may not decrypt.
    pub restricted_domains: Arc<RestrictedDomains>,
    pub digest: Digest,
}

/// The version of one document. It never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DocumentVersion(pub u64);

/// The position of a tenant in [`Policy::tenants`]; meaningful only with that policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantIndex(pub u32);

impl Policy {
    /// Returns the pools of the fleet and of all tenants, with their regions. A shared pool occurs once.
    pub fn all_pools(&self) -> impl Iterator<Item = &(RegionIndex, Pool)> {
        let shared = self.fleet.pools.iter().flat_map(|shared| shared.pools.iter());
        shared.chain(self.tenants.iter().flat_map(|tenant| tenant.own_pools()))
    }

    /// Returns whether both policies are the same. The digest alone covers neither signers nor lives, and is
    /// the same for the default `response_timeout` and for 30 s, for the default `redirect_http` and for `false`, for
    /// the default `receive` and for `"any"`, for the default `spill` and for `true`, for no `requests_max` and for
    /// 1,024, and for the default `burst` and for the [former one](Budget::former_burst).
    pub fn is_same_as(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|policy| {
            policy.tenants.iter().map(|tenant| {
                let life = (&tenant.life, tenant.is_life_written, tenant.succession);
                let switches = (tenant.redirect_http, tenant.is_interchangeable);
                (&tenant.backend_networks, life, switches, &tenant.residency, &tenant.routes)
            })
        });
        let [own_pools, other_pools] = [self, other].map(|policy| {
            policy.all_pools().map(|(_, pool)| (pool.response_timeout, pool.limits.requests_max))
        });
        let [own_limits, other_limits] = [self, other].map(|policy| {
            policy.tenants.iter().flat_map(|tenant| tenant.budgets.iter()).map(|budget| budget.limit)
        });
        self.digest == other.digest
            && own.eq(others)
            && own_pools.eq(other_pools)
            && own_limits.eq(other_limits)
    }

    /// Returns the tenant at `index`; `None` if the index belongs to another policy.
    pub fn tenant(&self, index: TenantIndex) -> Option<&Arc<Tenant>> {
        self.tenants.get(index.0 as usize)
    }

    /// Returns the position of each tenant among `before`, the tenants of another policy, if it is there in the same
    /// life. This is fast if both policies share most of their tenants.
    pub fn positions_in<'p>(&'p self, before: &'p [Arc<Tenant>]) -> impl Iterator<Item = Option<usize>> {
        let mut others = before.iter().enumerate().peekable();
        self.tenants.iter().map(move |tenant| {
            while others.next_if(|(_, other)| !Arc::ptr_eq(other, tenant) && other.id < tenant.id).is_some() {
            }
            let (at, other) =
                others.next_if(|(_, other)| Arc::ptr_eq(other, tenant) || other.id == tenant.id)?;
            (Arc::ptr_eq(other, tenant) || other.life == tenant.life).then_some(at)
        })
    }

    /// Returns the version of a tenant's plan.
    pub fn plan_version(&self, tenant: &Tenant) -> Option<DocumentVersion> {
        let plan = tenant.plan.as_ref()?;
        self.plans.binary_search_by(|(name, _)| name.cmp(plan)).ok().map(|at| self.plans[at].1)
    }

    /// Returns the index of a tenant of another policy, unless it was removed or its id has gone to another tenant.
    pub fn tenant_in_life(&self, id: &TenantId, life: &Life) -> Option<TenantIndex> {
        let index = self.tenant_by_id(id)?;
        (self.tenant(index)?.life == *life).then_some(index)
    }

    /// Returns the index of the tenant with this id.
    pub fn tenant_by_id(&self, id: &TenantId) -> Option<TenantIndex> {
        self.tenants.binary_search_by(|tenant| tenant.id.cmp(id)).ok().map(|at| TenantIndex(at as u32))
    }
}
