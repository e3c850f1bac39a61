//! Reads a tenant's document, table by table.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use graticule_node_reader::diagnostics::{Diagnostics, Located, Location};
use graticule_node_reader::settings::{default, within};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::table_reader::{Key, Table, key, keys};
use graticule_node_reader::toml_tree::parse;
use graticule_node_reader::value_readers::{boolean, count, integer, one_of, parsed};

use super::{
    ADDRESSES, ByRegion, GateDocument, RawContentRule, RouteRules, Rules, TenantDocument, budgets, claim,
    content, exclusive_hosts, gate, pool, residency_rules, route,
};
use crate::policy::{
    AddressMask, Budget, Digest, DocumentVersion, Gate, PoolName, RequestLimits, Tenant, TenantId,
    TenantMatch,
};
use crate::rules::shared::files::{Files, UsedFiles};
use crate::rules::shared::{GateReader, TenantParts};

/// The result of reading a tenant's document.
#[derive(Debug, Default)]
pub(in crate::document) struct TenantParseResult {
    /// The tenant's id, if it could be read.
    pub(in crate::document) id: Option<Located<TenantId>>,
    /// The valid claims. Conflicts between them are detected even if the document has other errors.
    pub(in crate::document) claims: Arc<[Located<TenantMatch>]>,
    /// The location of `receive = "allowed"`, if it is set.
    pub(in crate::document) exclusive_hosts: Option<Location>,
    /// The files that the gate names.
    pub(in crate::document) files: UsedFiles,
    /// The document, if it has no errors.
    pub(in crate::document) document: Option<Arc<TenantDocument>>,
}

pub(in crate::document) fn read(
    source: &Source,
    diagnostics: &Diagnostics,
    files: &Files,
) -> TenantParseResult {
    let tree = Text::of(source, diagnostics).and_then(|text| parse(&text, diagnostics));
    let Some(table) = tree.as_ref().and_then(|tree| Table::open(diagnostics, tree, &KEYS)) else {
        return TenantParseResult::default();
    };
    let (partial, files) = PartialDocument::read(&table, files);
    #[cfg(test)]
    crate::document::formats::assert_listed(tree.as_ref(), diagnostics);
    TenantParseResult {
        id: partial.id.clone(),
        claims: Arc::clone(&partial.claims),
        exclusive_hosts: exclusive_hosts(partial.residency.as_ref(), &partial.routes),
        document: partial
            .complete(source, diagnostics, &files)
            .map(|document| Arc::new(document.with_digest())),
        files,
    }
}

/// A document whose invalid values are missing.
struct PartialDocument {
    version: Option<Located<i64>>,
    id: Option<Located<TenantId>>,
    claims: Arc<[Located<TenantMatch>]>,
    residency: Option<Rules>,
    routes: Vec<RouteRules>,
    pools: Pools,
    gate: Option<GateDocument>,
    settings: Settings,
}

/// The pools of a tenant, with the rules that select them.
struct Pools {
    unnamed: ByRegion,
    shared: Option<Located<PoolName>>,
    weight: u32,
    named: BTreeMap<PoolName, Located<ByRegion>>,
    content: Vec<RawContentRule>,
}

/// The optional settings that no other table refers to.
struct Settings {
    expose_region: bool,
    redirect_http: bool,
    informational: bool,
    limits: RequestLimits,
    budgets: Vec<Located<Budget>>,
    addresses: AddressMask,
}

impl PartialDocument {
    /// Reads all tables, and returns them with the files that they name.
    fn read(table: &Table<'_>, files: &Files) -> (Self, UsedFiles) {
        let version = table.required("version", integer(1..=i64::MAX));
        let id = table.required("id", parsed);
        let claims: Arc<[Located<TenantMatch>]> = claim::read(table).into();
        let residency = table.required("residency", residency_rules::read).map(|at| at.value);
        let (routes, route_tables) = route::read(table);
        let pools = Pools::read(table);
        let parts = TenantParts {
            hosts: claims.iter().filter_map(|claim| claim.value.host.as_ref()).collect(),
            regions: pools.unnamed.keys().collect(),
            named_pools: pools
                .named
                .iter()
                .map(|(name, pools)| (name, pools.value.keys().collect()))
                .collect(),
        };
        let reader = GateReader::new(table.diagnostics(), files, parts);
        let gate = gate::read(&reader, table, &route_tables);
        let used = reader.into_used_files();
        let policies = gate.as_ref().map(|written| &*written.gate);
        if !table.diagnostics().has_errors() {
            pools.warn_about_unused(table.diagnostics(), policies);
        }
        let settings = Settings::read(table, policies);
        (Self { version, id, claims, residency, routes, pools, gate, settings }, used)
    }

    /// Returns the document, still without its digest, if it has no errors.
    fn complete(
        self,
        source: &Source,
        diagnostics: &Diagnostics,
        files: &UsedFiles,
    ) -> Option<TenantDocument> {
        let Settings { expose_region, redirect_http, informational, limits, budgets, addresses } =
            self.settings;
        let document = TenantDocument {
            signed_by: source.signed_by.clone(),
            file: Arc::clone(diagnostics.file()),
            id: self.id?,
            version: self.version?.map(|version| DocumentVersion(version.unsigned_abs())),
            claims: self.claims,
            residency: self.residency?,
            routes: self.routes,
            pools: self.pools.unnamed,
            shared_pool: self.pools.shared,
            weight: self.pools.weight,
            named_pools: self.pools.named,
            content: self.pools.content,
            expose_region,
            redirect_http,
            informational,
            limits,
            budgets,
            addresses,
            gate: self.gate,
            files: files.keys().cloned().collect(),
            digest: Digest([0; 32]),
        };
        (!diagnostics.has_errors()).then_some(document)
    }
}

impl Pools {
    fn read(table: &Table<'_>) -> Self {
        let unnamed = pool::read(table);
        let named = pool::read_named(table);
        let content = content::read(table, &named.keys().collect::<Vec<_>>());
        let shared = pool::read_shared_name(table);
        let weight = table.or("weight", 1, count(1..=Tenant::WEIGHT_MAX));
        Self { unnamed, shared, weight, named, content }
    }

    /// Warns about pools that neither a content rule nor `ask` names.
    fn warn_about_unused(&self, diagnostics: &Diagnostics, gate: Option<&Gate>) {
        let is_used =
            |name| self.content.iter().any(|rule| rule.names_pool(name)) || is_authorizer(gate, name);
        for (name, Located { location, .. }) in self.named.iter().filter(|(name, _)| !is_used(*name)) {
            let message = format!("no content rule names the pool `{name}`, so it is never used");
            diagnostics.warn(
                *location,
                message,
                "add `[[content]]` with `pool` or `split`, or remove the pool",
            );
        }
    }
}

fn is_authorizer(gate: Option<&Gate>, pool: &PoolName) -> bool {
    let mut asks = gate.into_iter().flat_map(Gate::all_routes).filter_map(|route| route.ask.as_ref());
    asks.any(|ask| ask.table.pool_name == *pool)
}

impl Settings {
    fn read(table: &Table<'_>, gate: Option<&Gate>) -> Self {
        let expose_region = table.or("expose_region", true, boolean);
        let redirect_http = table.or("redirect_http", false, boolean);
        let informational = table.or("informational", false, boolean);
        let limits = table.or("limits", RequestLimits::default(), RequestLimits::read);
        let budgets = table.or("budgets", Vec::new(), budgets::read);
        budgets::check_consumers(table.diagnostics(), &budgets, gate);
        let address = default(AddressMask::default(), one_of(ADDRESSES));
        let addresses = within("address", address)(table, "record").unwrap_or_default();
        Self { expose_region, redirect_http, informational, limits, budgets, addresses }
    }
}

static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let own = [
        key("version", "1"),
        key("id", "\"acme\""),
        key("match", "[{ host = \"acme.example\" }]"),
        key("residency", "{ allow = [\"set:EU\"] }"),
        keys("route"),
        key("pools", "{ eu-central = { backends = [\"127.0.0.1:9001\"] } }"),
        keys("weight named_pools content expose_region redirect_http informational limits budgets record"),
    ];
    own.into_iter().chain(gate::tenant_keys().map(keys)).collect()
});
