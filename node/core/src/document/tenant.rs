//! A tenant's document: how it is recognised, where it may be served, and by which servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::RegionName;

use super::canonical::Canonical;
use super::diagnostics::{Diagnostics, Located, Location};
use super::files::{Files, UsedFiles};
use super::settings::{default, within};
use super::source_text::Text;
use super::table_reader::{Key, Table, key, keys};
use super::toml_tree::parse;
use super::value_readers::{boolean, integer, one_of, parsed};
use super::{Diagnostic, Source};
use crate::policy::{
    AddressMask, Budget, BudgetLimit, Claim, Digest, DocumentVersion, Gate, Pool, PoolName, RequestLimits,
    TenantId,
};

mod budgets;
mod claim;
mod content;
mod gate;
mod limits;
mod pool;
pub(super) mod residency_rules;
mod route;

pub(super) use claim::path_prefix;
pub(super) use content::RawContentRule;
pub(super) use gate::{GateDocument, TableName};
use gate::{GateReader, TenantParts};
pub(super) use pool::{ByRegion, UNNAMED};
pub(super) use residency_rules::{ClientRule, PermissionRules, PermittedPlaces, Rules, UnknownClientRule};
pub(super) use route::RouteRules;

/// A tenant's document that is valid by itself. Its places and regions are resolved in a fleet.
#[derive(Debug, Clone)]
pub struct TenantDocument {
    pub(super) file: Arc<str>,
    pub(super) id: Located<TenantId>,
    pub(super) version: Located<DocumentVersion>,
    pub(super) claims: Arc<[Located<Claim>]>,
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
    /// The files that the gate names.
    files: Vec<Box<str>>,
    digest: Digest,
}

/// A file of certificate authorities that a pool names, with the pool's location.
#[derive(Debug, Clone)]
pub struct AuthorityFile {
    /// The path, relative to the directory of documents.
    pub path: Box<str>,
    file: Arc<str>,
    location: Location,
}

impl AuthorityFile {
    /// Returns an error for the document's author about a file that cannot be used.
    pub fn error(&self, problem: &str) -> Diagnostic {
        let diagnostics = Diagnostics::new(&self.file);
        let message = format!("the authorities in `{}` cannot be used: the file {problem}", self.path);
        diagnostics.error_with(
            self.location,
            message,
            "put a PEM file there, or name another in `tls.ca` of this pool",
        );
        diagnostics.into_diagnostics().remove(0)
    }

    /// Returns a warning about a file that is usable, but has certificates that are expired, about to
    /// expire or not yet valid, or parts that are ignored.
    pub fn warning(&self, problem: &str) -> Diagnostic {
        let diagnostics = Diagnostics::new(&self.file);
        diagnostics.warn(
            self.location,
            problem,
            "renew the certificate, or remove it from the file named in `tls.ca` of this pool",
        );
        diagnostics.into_diagnostics().remove(0)
    }
}

/// The result of reading a tenant's document.
#[derive(Debug, Default)]
pub(super) struct TenantParseResult {
    /// The tenant's id, if it could be read.
    pub(super) id: Option<Located<TenantId>>,
    /// The valid claims. Conflicts between them are detected even if the document has other errors.
    pub(super) claims: Arc<[Located<Claim>]>,
    /// The location of `receive = "allowed"`, if it is set.
    pub(super) exclusive_hosts: Option<Location>,
    /// The files that the gate names.
    pub(super) files: UsedFiles,
    /// The document, if it has no errors.
    pub(super) document: Option<Arc<TenantDocument>>,
}

impl TenantDocument {
    /// Maximum number of claims of a tenant.
    pub(crate) const CLAIMS_MAX: usize = 1_000;

    /// Maximum number of routes of a tenant.
    pub(crate) const ROUTES_MAX: usize = 256;

    /// Maximum number of content rules of a tenant.
    pub(crate) const CONTENT_RULES_MAX: usize = 256;

    /// Maximum number of budgets of a tenant.
    pub(crate) const BUDGETS_MAX: usize = 256;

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

    /// Returns the tenant's id.
    pub fn id(&self) -> &TenantId {
        &self.id.value
    }

    /// Returns the version.
    pub fn version(&self) -> DocumentVersion {
        self.version.value
    }

    /// Returns the digest of the contents.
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

    /// Returns whether both documents claim the same requests.
    pub(crate) fn has_claims_of(&self, other: &Self) -> bool {
        let claims =
            |document: &Self| document.claims.iter().map(|claim| claim.value.clone()).collect::<Vec<_>>();
        let is_exclusive = |document: &Self| document.exclusive_hosts().is_some();
        claims(self) == claims(other) && is_exclusive(self) == is_exclusive(other)
    }

    /// Returns the files of certificate authorities that the pools name.
    pub fn authority_files(&self) -> Vec<AuthorityFile> {
        let named = self.named_pools.values().flat_map(|at| &at.value);
        let pools = self.pools.iter().chain(named);
        let file = |(_, at): (&RegionName, &Located<Box<Pool>>)| {
            let path = at.value.tls.as_ref()?.authorities.clone()?;
            Some(AuthorityFile { path, file: Arc::clone(&self.file), location: at.location })
        };
        pools.filter_map(file).collect()
    }

    /// Returns the warning for a fleet without a history, if the tenant has a fleet-wide budget.
    pub fn approximate_budget_warning(&self) -> Option<Diagnostic> {
        let budget =
            self.budgets.iter().find(|budget| matches!(budget.value.limit, BudgetLimit::Fleet { .. }))?;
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

    fn canonical(&self) -> Canonical {
        self.canonical_with(|written| written.gate.digest)
    }

    /// Returns the canonical encoding, in which the gate is represented by one of its digests.
    fn canonical_with(&self, gate_digest: impl Fn(&GateDocument) -> Digest) -> Canonical {
        let pool = |(region, at): (&RegionName, &Located<Box<Pool>>)| {
            Canonical::default().text(region.as_str()).list([pool::canonical(&at.value)])
        };
        let named = |(name, at): (&PoolName, &Located<ByRegion>)| {
            Canonical::default().text(name.as_str()).set(at.value.iter().map(pool))
        };
        let canonical = Canonical::of("tenant/2")
            .text(self.id.value.as_str())
            .number(self.version.value.0)
            .set(self.claims.iter().map(|claim| claim::canonical(&claim.value)))
            .list([self.residency.canonical()])
            .set(self.routes.iter().map(RouteRules::canonical))
            .set(self.pools.iter().map(pool))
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

/// Reads a tenant's document.
pub(super) fn read(source: &Source, diagnostics: &Diagnostics, files: &Files) -> TenantParseResult {
    let tree = Text::of(source, diagnostics).and_then(|text| parse(&text, diagnostics));
    let Some(table) = tree.as_ref().and_then(|tree| Table::open(diagnostics, tree, KEYS)) else {
        return TenantParseResult::default();
    };
    let version = table.required("version", integer(1..=i64::MAX));
    let id: Option<Located<TenantId>> = table.required("id", parsed);
    let claims: Arc<[Located<Claim>]> = claim::read(diagnostics, &table).into();
    let residency = table.required("residency", residency_rules::read);
    let (routes, route_tables) = route::read(diagnostics, &table);
    let pools = pool::read(diagnostics, &table);
    let named_pools = pool::read_named(diagnostics, &table);
    let known: Vec<&PoolName> = named_pools.keys().collect();
    let content = content::read(diagnostics, &table, &known);
    let reader = GateReader::new(
        diagnostics,
        files,
        TenantParts { claims: &claims, pools: &pools, named_pools: &named_pools },
    );
    let gate = gate::read(&reader, &table, &route_tables);
    let (files, policies) = (reader.into_used_files(), gate.as_ref().map(|written| &*written.gate));
    if !diagnostics.has_errors() {
        warn_about_unused_pools(diagnostics, &named_pools, &content, policies);
    }
    let expose_region = table.or("expose_region", true, boolean);
    let redirect_http = table.or("redirect_http", false, boolean);
    let informational = table.or("informational", false, boolean);
    let limits = table.or("limits", RequestLimits::default(), RequestLimits::read);
    let budgets = table.or("budgets", Vec::new(), budgets::read);
    budgets::check_consumers(diagnostics, &budgets, policies);
    // How much of client addresses may be recorded, where requests may be recorded at all.
    let address = default(AddressMask::default(), one_of(ADDRESSES));
    let addresses = within("address", address)(&table, "record").unwrap_or_default();

    let mut reading = TenantParseResult {
        id: id.clone(),
        claims,
        exclusive_hosts: exclusive_hosts(residency.as_ref().map(|at| &at.value), &routes),
        files,
        document: None,
    };
    if let (Some(version), Some(id), Some(residency), false) =
        (version, id, residency, diagnostics.has_errors())
    {
        let mut document = TenantDocument {
            file: Arc::clone(diagnostics.file()),
            id,
            version: version.map(|version| DocumentVersion(version.unsigned_abs())),
            claims: Arc::clone(&reading.claims),
            residency: residency.value,
            routes,
            pools,
            named_pools,
            content,
            expose_region,
            redirect_http,
            informational,
            limits,
            budgets,
            addresses,
            gate,
            files: reading.files.keys().cloned().collect(),
            digest: Digest([0; 32]),
        };
        document.digest = document.canonical().digest();
        reading.document = Some(Arc::new(document));
    }
    reading
}

/// Warns about pools that neither a content rule nor `ask` names.
fn warn_about_unused_pools(
    diagnostics: &Diagnostics,
    named: &BTreeMap<PoolName, Located<ByRegion>>,
    content: &[RawContentRule],
    gate: Option<&Gate>,
) {
    let asked = || {
        gate.into_iter()
            .flat_map(Gate::all_routes)
            .filter_map(|route| Some(&route.ask.as_ref()?.table.pool_name))
    };
    let shares =
        || content.iter().flat_map(|rule| &rule.shares).filter_map(|(name, _)| name.as_ref()).chain(asked());
    for (name, Located { location, .. }) in
        named.iter().filter(|(name, _)| !shares().any(|used| used == *name))
    {
        let message = format!("no content rule names the pool `{name}`, so it is never used");
        diagnostics.warn(*location, message, "add `[[content]]` with `pool` or `split`, or remove the pool");
    }
}

fn exclusive_hosts(residency: Option<&Rules>, routes: &[RouteRules]) -> Option<Location> {
    let all = residency.into_iter().chain(routes.iter().map(|route| &route.rules));
    all.into_iter().find_map(|rules| rules.exclusive_hosts)
}

const KEYS: &[Key] = &[
    key("version", "1"),
    key("id", "\"acme\""),
    key("match", "[{ host = \"acme.example\" }]"),
    key("residency", "{ allow = [\"set:EU\"] }"),
    keys("route"),
    key("pools", "{ eu-central = { backends = [\"127.0.0.1:9001\"] } }"),
    keys("named_pools content expose_region redirect_http informational limits budgets record"),
    keys(gate::TENANT_KEYS),
    keys(gate::SHARED_KEYS),
];
/// How much of client addresses may be recorded, by the names in documents.
pub(super) const ADDRESSES: &[(&str, AddressMask)] =
    &[("full", AddressMask::Full), ("network", AddressMask::Network), ("none", AddressMask::Nothing)];

#[cfg(test)]
mod tests;
