//! A tenant's document: how it is recognised, where it may be served, and by which servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_base::signer_key::SignedBy;
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Located, Location};

use crate::digest::Canonical;
use crate::policy::{
    AddressMask, Budget, BudgetLimit, Digest, DocumentVersion, Pool, PoolName, RequestLimits, TenantId,
    TenantMatch,
};
use crate::rules::limits;

mod authority_file;
mod budgets;
mod claim;
mod content;
mod destinations;
mod gate;
mod place;
mod pool;
mod reading;
pub(super) mod residency_rules;
mod route;

pub use authority_file::AuthorityFile;
pub(super) use claim::path_prefix;
pub(super) use content::RawContentRule;
pub(super) use gate::{GateDocument, TableName};
pub(super) use pool::{ByRegion, UNNAMED};
pub(super) use reading::{TenantParseResult, read};
pub(super) use residency_rules::{ClientRule, PermissionRules, PermittedPlaces, Rules, UnknownClientRule};
pub(super) use route::RouteRules;

/// A tenant's document that is valid by itself. Its places and regions are resolved in a fleet.
#[derive(Debug, Clone)]
pub struct TenantDocument {
    pub(super) file: Arc<str>,
    pub(super) id: Located<TenantId>,
    pub(super) version: Located<DocumentVersion>,
    pub(super) claims: Arc<[Located<TenantMatch>]>,
    pub(super) residency: Rules,
    pub(super) routes: Vec<RouteRules>,
    pub(super) pools: ByRegion,
    pub(super) named_pools: BTreeMap<PoolName, Located<ByRegion>>,
    pub(super) content: Vec<RawContentRule>,
    pub(super) expose_region: bool,
    pub(super) redirect_http: bool,
    pub(super) informational: bool,
    pub(super) limits: RequestLimits,
    pub(super) budgets: Vec<Located<Budget>>,
    pub(super) addresses: AddressMask,
    pub(super) gate: Option<GateDocument>,
    /// Not part of the digest.
    pub(super) signed_by: Option<SignedBy>,
    /// The files that the gate names.
    files: Vec<Box<str>>,
    digest: Digest,
}

impl TenantDocument {
    /// Maximum number of claims of a tenant.
    pub(crate) const CLAIMS_MAX: usize = 1_000;

    /// Maximum number of routes of a tenant.
    pub(crate) const ROUTES_MAX: usize = 256;

    /// Maximum number of content rules of a tenant.
    pub(crate) const CONTENT_RULES_MAX: usize = 256;

    /// Maximum number of budgets of a tenant.
    pub const BUDGETS_MAX: usize = 256;

    /// Maximum number of fallback tiers in one table of rules.
    pub(crate) const FALLBACK_TIERS_MAX: usize = 15;

    /// Maximum number of rules by the client's country in one table of rules.
    pub const CLIENT_RULES_MAX: usize = 64;

    /// Maximum number of places in one list.
    pub const PLACES_MAX: usize = 256;

    /// Returns the name of the file that the document was read from.
    pub fn file(&self) -> &str {
        &self.file
    }

    pub fn id(&self) -> &TenantId {
        &self.id.value
    }

    pub fn version(&self) -> DocumentVersion {
        self.version.value
    }

    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns whether it differs from `other` in nothing but the version.
    pub(super) fn has_contents_of(&self, other: &Self) -> bool {
        let other = Self { version: self.version.clone(), ..other.clone() };
        self.canonical() == other.canonical()
    }

    /// Returns whether it differs from `other` at most in the contents of the files that they name.
    pub(super) fn has_text_of(&self, other: &Self) -> bool {
        let text = |document: &Self| document.canonical_with(|gate| gate.text_digest);
        text(self) == text(other)
    }

    /// Returns the paths of the lists, pages, keys and certificates that its request policies name.
    pub fn gate_files(&self) -> &[Box<str>] {
        &self.files
    }

    /// Returns the paths of all files that it names, sorted.
    pub fn named_files(&self) -> Vec<String> {
        let authorities = self.authority_files().into_iter().map(|file| file.path.to_string());
        let paths: std::collections::BTreeSet<_> =
            authorities.chain(self.files.iter().map(ToString::to_string)).collect();
        paths.into_iter().collect()
    }

    /// Returns whether both documents claim the same requests.
    pub fn has_claims_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|document| document.claims.iter().map(|claim| &claim.value));
        let is_exclusive = |document: &Self| document.exclusive_hosts().is_some();
        own.eq(others) && is_exclusive(self) == is_exclusive(other)
    }

    /// Returns the files of certificate authorities that the pools name.
    pub fn authority_files(&self) -> Vec<AuthorityFile> {
        let file = |(_, at): (&RegionName, &Located<Box<Pool>>)| {
            let path = at.value.tls.as_ref()?.authorities.clone()?;
            Some(AuthorityFile { path, file: Arc::clone(&self.file), location: at.location })
        };
        self.all_pools().filter_map(file).collect()
    }

    /// Returns the unnamed pools and then the named ones, with their regions.
    pub(super) fn all_pools(&self) -> impl Iterator<Item = (&RegionName, &Located<Box<Pool>>)> {
        self.pools.iter().chain(self.named_pools.values().flat_map(|at| &at.value))
    }

    /// Returns the warning for a fleet without a history, if the tenant has a fleet-wide budget.
    pub fn approximate_budget_warning(&self) -> Option<Diagnostic> {
        let budget = self.budgets.iter().find(|budget| {
            matches!(budget.value.limit, BudgetLimit::Fleet { .. } | BudgetLimit::Calendar { .. })
        })?;
        let diagnostics = Diagnostics::new(&self.file);
        diagnostics.warn(
            budget.location,
            "without a history, budgets are approximate, even strict ones: each live node enforces an equal share",
            "in a fleet of several nodes, configure `[history]` and run `graticule history found`, so that shares follow demand",
        );
        diagnostics.into_diagnostics().pop()
    }

    /// Returns the location of `receive = "allowed"`, if it is set.
    pub(super) fn exclusive_hosts(&self) -> Option<Location> {
        exclusive_hosts(Some(&self.residency), &self.routes)
    }

    /// Returns whether both documents mean the same. The default `response_timeout` has the digest of 30 s.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        self.digest == other.digest && self.response_timeouts().eq(other.response_timeouts())
    }

    fn response_timeouts(&self) -> impl Iterator<Item = Duration> {
        let pools = self.named_pools.values().map(|named| &named.value).chain([&self.pools]);
        pools.flat_map(BTreeMap::values).map(|pool| pool.value.response_timeout())
    }

    fn with_digest(self) -> Self {
        Self { digest: self.canonical().digest(), ..self }
    }

    fn canonical(&self) -> Canonical {
        self.canonical_with(|written| written.gate.digest)
    }

    /// Returns the canonical encoding, in which the gate is represented by one of its digests.
    fn canonical_with(&self, gate_digest: impl Fn(&GateDocument) -> Digest) -> Canonical {
        let named = |(name, at): (&PoolName, &Located<ByRegion>)| {
            Canonical::default().text(name.as_str()).set(pool::canonical_by_region(&at.value))
        };
        let canonical = Canonical::of("tenant/2")
            .text(self.id.value.as_str())
            .number(self.version.value.0)
            .set(self.claims.iter().map(|claim| claim::canonical(&claim.value)))
            .list([self.residency.canonical()])
            .set(self.routes.iter().map(RouteRules::canonical))
            .set(pool::canonical_by_region(&self.pools))
            .set(self.named_pools.iter().map(named))
            .list(self.content.iter().map(RawContentRule::canonical))
            .number(u64::from(self.expose_region))
            .number(u64::from(self.redirect_http))
            .number(u64::from(self.informational))
            .list([limits::canonical(self.limits)])
            .number(self.addresses as u64);
        // Documents without a gate or budgets have the same digest as in releases without them.
        let canonical =
            self.gate.iter().fold(canonical, |all, gate| all.text("gate").bytes(&gate_digest(gate).0));
        if self.budgets.is_empty() {
            return canonical;
        }
        canonical.text("budgets").list(self.budgets.iter().map(|budget| budgets::canonical(&budget.value)))
    }
}

fn exclusive_hosts(residency: Option<&Rules>, routes: &[RouteRules]) -> Option<Location> {
    let all = residency.into_iter().chain(routes.iter().map(|route| &route.rules));
    all.into_iter().find_map(|rules| rules.exclusive_hosts)
}

/// How much of client addresses may be recorded, by the names in documents.
pub(super) const ADDRESSES: &[(&str, AddressMask)] =
    &[("full", AddressMask::Full), ("network", AddressMask::Network), ("none", AddressMask::Nothing)];

#[cfg(test)]
mod tests;
