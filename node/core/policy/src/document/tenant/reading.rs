//! Reads a tenant's document, table by table.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use graticule_node_base::signer_key::SignedBy;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::shape::{Key, Shape};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::one_of;
use graticule_node_reader::{forms, keys};

use super::body::Coverage;
use super::content::RuleTable;
use super::plan::{PlanHeaders, PlanText};
use super::primary::{self, PrimaryDocument};
use super::{
    ADDRESSES, ByRegion, ExclusiveHosts, RawContentRule, Rules, TenantBody, TenantDocument, budgets, claim,
    content, exclusive_hosts, gate, inherited_residency, metadata, mode, models, pins, pool, portal, proofs,
    protections, residency_rules, route, unconfirmed, values,
};
use crate::digest::Canonical;
use crate::policy::{
    AddressMask, Budget, Digest, DocumentVersion, Gate, HostProof, Indexed, Life, ListenerName, Mode,
    OwnerName, PlanName, PoolName, ProofDemand, RequestLimits, SpillScope, Tenant, TenantId, TenantMatch,
};
use crate::regex::{Regex, RegexReader};
use crate::rules::shared::files::{Files, UsedFiles};
use crate::rules::shared::{GateReader, TenantParts};
use crate::rules::{consumers, tenant_policies};

/// The result of reading a tenant's document.
#[derive(Debug, Default)]
pub(in crate::document) struct TenantParseResult {
    /// The tenant's id, if it could be read.
    pub(in crate::document) id: Option<Located<TenantId>>,
    /// The plan that it names, whether that exists or not.
    pub(in crate::document) plan: Option<PlanName>,
    /// The valid claims. Conflicts between them are detected even if the document has other errors.
    pub(in crate::document) claims: Arc<[Located<TenantMatch>]>,
    /// The setting that forbids sharing hosts, if it has one.
    pub(in crate::document) exclusive_hosts: Option<ExclusiveHosts>,
    /// The files that the gate names.
    pub(in crate::document) files: UsedFiles,
    /// The document. Invalid values are missing from it, so it must be discarded if there are errors.
    pub(in crate::document) document: Option<Arc<TenantDocument>>,
}

/// What is known about a document besides its keys.
#[derive(Default)]
pub(in crate::document) struct Origin<'o> {
    pub(in crate::document) signed_by: Option<&'o SignedBy>,
    /// The plan that is merged into it.
    pub(in crate::document) plan: Option<&'o Arc<PlanText>>,
    /// See [`TenantBody::bound`].
    pub(in crate::document) bound: Option<&'o Arc<TenantDocument>>,
    /// The budgets of that plan, which it shares if it has the same.
    pub(in crate::document) plan_budgets: Indexed<Budget>,
    /// The regular expressions of that plan, which it shares too.
    pub(in crate::document) plan_regexes: &'o [Regex],
    /// The life that its comment names.
    pub(in crate::document) life: Option<&'o Life>,
    /// Whether its text has the mark of the tenant API.
    pub(in crate::document) is_managed: bool,
    /// The request headers that the plan sets, also in tables that the tenant replaces.
    pub(in crate::document) plan_headers: &'o [PlanHeaders],
    /// What it would be with nothing but that plan.
    pub(in crate::document) plan_body: Option<&'o TenantBody>,
    /// Whether it leaves all protections to its plan, whose own warnings then cover it.
    pub(in crate::document) inherits_protections: bool,
    /// See [`TenantDocument::own_keys`].
    pub(in crate::document) own_keys: u64,
    /// Whether it is a plan without a tenant or a tenant without its plan, which may lack `match`, `residency` and
    /// `pools`.
    pub(in crate::document) is_part: bool,
}

/// Reads all tables of a document.
pub(in crate::document) fn read(
    tree: &Node,
    origin: &Origin<'_>,
    diagnostics: &Diagnostics,
    files: &Files,
) -> TenantParseResult {
    let Some(table) = Table::open(diagnostics, tree, &KEYS) else { return TenantParseResult::default() };
    let is_read = |key| !origin.is_part || table.entry(key).is_some();
    let identity = Identity::read(&table, is_read("match") || is_read("domains"), origin);
    let mut residency = if is_read("residency") {
        table.required("residency", residency_rules::read).map(|at| at.value)
    } else {
        Some(Rules::unwritten())
    };
    let (mut routes, route_tables) = route::read(&table);
    if let Some(general) = &mut residency {
        inherited_residency::pass_down(&table, general, &mut routes, &route_tables, origin.plan_body);
    }
    let models = models::read(&table);
    models::check_consumers(&table, models.as_ref(), origin.is_part);
    if !origin.is_part {
        models::check_routes(&table, &route_tables, models.as_ref());
    }
    let regexes = RegexReader::new(origin.plan_regexes);
    let (pools, rule_tables) =
        Pools::read(&table, !origin.is_part && models.is_none(), origin.is_part, &regexes);
    let reader = GateReader::new(diagnostics, files, pools.parts(&identity.claims));
    let gate = gate::read(&reader, &table, &route_tables, &rule_tables, origin.plan_headers);
    let portal = portal::read(&reader, &table, origin.is_part).map(Box::new);
    let files = reader.into_used_files();
    let policies = gate.as_ref().map(|written| &*written.gate);
    if !diagnostics.has_errors() && !origin.is_part {
        pools.warn_about_unused(diagnostics, policies);
    }
    if let Some((portal, policies)) = portal.as_ref().zip(policies) {
        portal.warn_about_scopes(policies, diagnostics);
    }
    let mut settings = Settings::read(&table, policies, &regexes);
    let values = values::read(&table, origin.plan.map(Arc::as_ref), origin.is_part, &mut settings.budgets);
    if TenantKeys::within_plan(&table) && table.entry("plan").is_none() {
        diagnostics.missing(table.location, "plan", "\"default\"");
    }
    if !diagnostics.has_errors() && !origin.is_part {
        budgets::check_rules(diagnostics, &settings.budgets, &pools.content);
    }
    let unconfirmed_max = unconfirmed::read(&table, origin.plan.map_or(&[], |plan| &plan.entries));
    let mode = mode::read(&table);
    let pins = pins::read(&table, policies, origin.is_part);
    let listener = TenantKeys::listener(&table);
    let exclusive_hosts = exclusive_hosts(&mode, residency.as_ref(), &routes);
    let body = residency.map(|residency| {
        let mut body = TenantBody {
            plan: origin.plan.cloned(),
            bound: origin.bound.cloned(),
            signed_by: origin.signed_by.cloned(),
            mode,
            listener,
            residency,
            routes,
            pins,
            pools: pools.unnamed,
            shared_pool: pools.shared,
            weight: pools.weight,
            named_pools: pools.named,
            shared_names: pools.shared_names,
            content: pools.content,
            regexes: regexes.into_compiled(),
            forward_http: pools.forward_http,
            primary: pools.primary,
            suspended: settings.suspended,
            unconfirmed_max,
            acme: settings.acme,
            expose_region: settings.expose_region,
            redirect_http: settings.redirect_http,
            informational: settings.informational,
            idempotency_keys: settings.idempotency_keys,
            spill: settings.spill,
            limits: settings.limits,
            budget_locations: settings.budgets.iter().map(|budget| budget.location).collect(),
            budgets: shared_budgets(settings.budgets, &origin.plan_budgets),
            values,
            addresses: settings.addresses,
            gate,
            models,
            portal,
            files: files.keys().cloned().collect(),
            lacks_file: files.values().any(Option::is_none),
            named_files: diagnostics.named_files(),
            digest: None,
        };
        body.digest =
            origin.plan.map(|_| body.append(Canonical::of("body/1"), Coverage::TextAndFiles).digest());
        Arc::new(body)
    });
    if let Some(body) = &body
        && !origin.inherits_protections
    {
        protections::check(body, &identity.claims, table, &route_tables, &rule_tables, origin.plan_body);
    }
    TenantParseResult { exclusive_hosts, files, ..identity.with_body(body, listener, origin, diagnostics) }
}

/// Reads `id`, `version` and `match` of a document whose other keys are known to result in `body`.
pub(in crate::document) fn read_with_body(
    tree: &Node,
    body: &Arc<TenantBody>,
    origin: &Origin<'_>,
    diagnostics: &Diagnostics,
) -> TenantParseResult {
    let Some(table) = Table::open(diagnostics, tree, &KEYS) else { return TenantParseResult::default() };
    TenantParseResult {
        exclusive_hosts: exclusive_hosts(&body.mode, Some(&body.residency), &body.routes),
        ..Identity::read(&table, true, origin).with_body(
            Some(Arc::clone(body)),
            body.listener,
            origin,
            diagnostics,
        )
    }
}

/// Reads the id of a document whose plan is not known, and checks its version and the names of its keys.
pub(in crate::document) fn read_id(tree: &Node, diagnostics: &Diagnostics) -> Option<Located<TenantId>> {
    Identity::read(&Table::open(diagnostics, tree, &KEYS)?, false, &Origin::default()).id
}

/// Describes the document of a tenant.
pub fn tenant_shape() -> Shape {
    forms::table(&KEYS)
}

/// Returns whether a key belongs to one tenant, and not to its [`TenantBody`].
pub(in crate::document) fn is_identity(key: &str) -> bool {
    matches!(key, "id" | "version" | "match" | "domains" | "proofs" | "owner" | "metadata" | "portal_epoch")
}

fn shared_budgets(budgets: Vec<Located<Budget>>, of_plan: &Indexed<Budget>) -> Indexed<Budget> {
    if budgets.iter().map(|budget| &budget.value).eq(of_plan.iter()) {
        return of_plan.clone();
    }
    budgets.into_iter().map(|budget| budget.value).collect()
}

/// The keys that tell a tenant from the others of its plan. Invalid values are missing.
struct Identity {
    version: Option<Located<u64>>,
    id: Option<Located<TenantId>>,
    claims: Vec<Located<TenantMatch>>,
    proofs: Arc<[HostProof]>,
    owner: Option<OwnerName>,
    is_within_plan: bool,
    metadata: Option<u64>,
    portal_epoch: u64,
}

/// The pools of a tenant, with the rules that select them.
struct Pools {
    unnamed: ByRegion,
    shared: Option<Located<PoolName>>,
    weight: u32,
    named: BTreeMap<PoolName, Located<ByRegion>>,
    shared_names: BTreeMap<PoolName, Located<PoolName>>,
    content: Vec<RawContentRule>,
    forward_http: Option<PoolName>,
    primary: Option<Box<PrimaryDocument>>,
}

/// The optional settings that no other table refers to.
#[expect(clippy::struct_excessive_bools, reason = "they are independent keys")]
struct Settings {
    suspended: bool,
    acme: bool,
    expose_region: bool,
    redirect_http: Option<bool>,
    informational: bool,
    idempotency_keys: bool,
    spill: Option<SpillScope>,
    limits: RequestLimits,
    budgets: Vec<Located<Budget>>,
    addresses: AddressMask,
}

impl Identity {
    fn read(table: &Table<'_>, reads_claims: bool, origin: &Origin<'_>) -> Self {
        Self {
            version: TenantKeys::version(table),
            id: TenantKeys::id(table),
            claims: if reads_claims { claim::read(table) } else { Vec::new() },
            proofs: proofs::read(
                table,
                origin.plan.is_none_or(|plan| plan.proof_demand != ProofDemand::Nothing),
            ),
            owner: TenantKeys::owner(table),
            is_within_plan: table
                .entry("within_plan")
                .is_some_and(|entry| entry.node.as_boolean() == Some(true)),
            metadata: TenantKeys::metadata(table),
            portal_epoch: TenantKeys::portal_epoch(table),
        }
    }

    fn with_body(
        mut self,
        body: Option<Arc<TenantBody>>,
        listener: Option<ListenerName>,
        origin: &Origin<'_>,
        diagnostics: &Diagnostics,
    ) -> TenantParseResult {
        let gate = body.as_ref().and_then(|body| Some(&*body.gate.as_ref()?.gate));
        claim::add_api_keys(&mut self.claims, gate);
        if !diagnostics.has_errors() {
            claim::check_issuers(diagnostics, &self.claims, gate);
            if let Some(body) = &body {
                mode::check_claims(diagnostics, body.mode.value, &self.claims);
            }
        }
        if let Some((portal, id)) = body.as_ref().and_then(|body| body.portal.as_ref()).zip(self.id.as_ref())
        {
            let claim = portal.claim(&id.value, &self.claims, diagnostics);
            self.claims.extend(claim);
        }
        for claim in &mut self.claims {
            claim.value.listener = listener;
        }
        let unproven = proofs::take_unproven(&mut self.claims, &self.proofs);
        let claims: Arc<[_]> = self.claims.into();
        let document =
            self.id.clone().zip(self.version).zip(body).map(|((id, version), body)| TenantDocument {
                file: Arc::clone(diagnostics.file()),
                id,
                version: version.map(DocumentVersion),
                claims: Arc::clone(&claims),
                unproven,
                proofs: self.proofs,
                body,
                life: origin.life.cloned(),
                is_managed: origin.is_managed,
                owner: self.owner,
                is_within_plan: self.is_within_plan,
                metadata: self.metadata,
                portal_epoch: self.portal_epoch,
                own_keys: origin.own_keys,
                digest: Digest([0; 32]),
            });
        let document = document.map(|document| Arc::new(document.with_digest()));
        TenantParseResult { id: self.id, claims, document, ..TenantParseResult::default() }
    }
}

impl Pools {
    /// Also returns the tables of the content rules. A document that `needs_target` has `pools`, such rules, or a
    /// `respond` for all clients.
    fn read<'d>(
        table: &Table<'d>,
        needs_target: bool,
        is_part: bool,
        regexes: &RegexReader<'_>,
    ) -> (Self, Vec<RuleTable<'d>>) {
        let has_unnamed = table.entry("pools").is_some();
        let rules = table.entry("content").and_then(|entry| entry.node.as_list());
        let responds = table
            .entry("respond")
            .is_some_and(|entry| entry.node.as_table().is_some() && entry.node.get("except").is_none());
        let reads_unnamed =
            has_unnamed || needs_target && !responds && rules.is_none_or(|rules| rules.is_empty());
        let unnamed = if reads_unnamed { pool::read(table) } else { ByRegion::new() };
        let named = pool::read_named(table);
        let known: Vec<_> = named.keys().collect();
        let (content, tables) = content::read(table, &known, has_unnamed || !needs_target, regexes);
        let forward_http = mode::forward_http(table, &known, is_part);
        let primary = primary::read(table, &known, &tables, is_part);
        let shared = pool::read_shared_name(table);
        let shared_names = pool::read_shared_names(table);
        let weight = TenantKeys::weight(table);
        (Self { unnamed, shared, weight, named, shared_names, content, forward_http, primary }, tables)
    }

    /// Returns what the request policies refer to.
    fn parts<'p>(&'p self, claims: &'p [Located<TenantMatch>]) -> TenantParts<'p> {
        TenantParts {
            hosts: claims.iter().filter_map(|claim| claim.value.host.as_ref()).collect(),
            regions: self.unnamed.keys().collect(),
            named_pools: self
                .named
                .iter()
                .map(|(name, pools)| (name, pools.value.keys().collect()))
                .collect(),
        }
    }

    /// Warns about pools that no content rule, `ask` or `forward_http` names. With a primary, each is a cell that the
    /// tenant can move to.
    fn warn_about_unused(&self, diagnostics: &Diagnostics, gate: Option<&Gate>) {
        let is_used = |name| {
            self.primary.is_some()
                || self.content.iter().any(|rule| rule.names_pool(name))
                || is_authorizer(gate, name)
                || self.forward_http.as_ref() == Some(name)
        };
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
    let mut asks = gate.into_iter().flat_map(Gate::all_tables).filter_map(|route| route.ask.as_ref());
    asks.any(|ask| ask.table.pool_name == *pool)
}

impl Settings {
    fn read(table: &Table<'_>, gate: Option<&Gate>, regexes: &RegexReader<'_>) -> Self {
        let budgets =
            table.or("budgets", Vec::new(), |diagnostics, node| budgets::read(diagnostics, node, regexes));
        // A plan may refer to consumers that a tenant does not have yet.
        let own: Vec<_> = budgets.iter().filter(|budget| !budget.location.is_inherited()).cloned().collect();
        budgets::check_consumers(table.diagnostics(), &own, gate);
        if let Some(gate) = gate {
            budgets::check_headers(table.diagnostics(), &own, gate);
        }
        Self {
            suspended: TenantKeys::suspended(table),
            acme: TenantKeys::acme(table),
            expose_region: TenantKeys::expose_region(table),
            redirect_http: TenantKeys::redirect_http(table),
            informational: TenantKeys::informational(table),
            idempotency_keys: TenantKeys::idempotency_keys(table),
            spill: TenantKeys::spill(table),
            limits: TenantKeys::limits(table),
            budgets,
            addresses: TenantKeys::record(table),
        }
    }
}

fn spill_scope(diagnostics: &Diagnostics, node: &Node) -> Option<SpillScope> {
    match node.as_boolean() {
        Some(false) => Some(SpillScope::Off),
        Some(true) => Some(SpillScope::Tier),
        None => one_of(SPILL_SCOPES)(diagnostics, node),
    }
}

keys! {
    /// The keys of a tenant, apart from the request policies that routes have too.
    struct TenantKeys;

    /// Raise it with each change.
    fn version: Option<Located<u64>> = integer(1..=u64::MAX).located().required("1");
    /// The tenant's unique name.
    fn id: Option<Located<TenantId>> = parsed().located().required("\"acme\"");
    /// A request belongs to the tenant if it meets any one match.
    key match = tables(TenantDocument::CLAIMS_MAX, claim::MatchKeys::KEYS)
        .optional()
        .example("[{ host = \"acme.example\" }]");
    /// Where requests may be served. Required unless the plan has it.
    key residency =
        table(residency_rules::ResidencyKeys::KEYS).optional().example("{ allow = [\"set:EU\"] }");
    /// Residency and request policies by path.
    key route = tables(TenantDocument::ROUTES_MAX, &route::KEYS);
    /// Backends by region, or the name of a shared pool.
    key pools = text()
        .also(pool::by_region_shape())
        .optional()
        .example("{ eu-central = { backends = [\"127.0.0.1:9001\"] } }");
    /// Whether nodes read requests, or forward connections.
    key mode = one_of(mode::MODES).or(Mode::Http);
    /// Orders certificates automatically.
    fn acme: bool = boolean().or(true);
    /// The file in plans/ whose keys the tenant inherits, without `.toml`.
    key plan = text();
    /// Refuses all requests.
    fn suspended: bool = boolean().or(false);
    /// The tenant's share of a busy shared pool.
    fn weight: u32 = integer(1..=Tenant::WEIGHT_MAX).or(1);
    /// Further pools by name: backends by region, or the name of a shared pool.
    key named_pools = map(Tenant::NAMED_POOLS_MAX, text().also(pool::by_region_shape()));
    /// Routing rules. The first whose conditions all match applies.
    key content = tables(TenantDocument::CONTENT_RULES_MAX, content::RuleKeys::KEYS);
    /// Adds `x-graticule-region` to responses.
    fn expose_region: bool = boolean().or(true);
    /// Redirects HTTP to HTTPS.
    fn redirect_http: Option<bool> = boolean().otherwise("true for hosts with a certificate");
    /// Forwards 1xx responses.
    fn informational: bool = boolean().or(false);
    /// The upload limit and the timeout of requests.
    fn limits: RequestLimits = RequestLimits::form().or_default();
    /// Rate limits, quotas and concurrency limits, by name.
    key budgets = map(TenantDocument::BUDGETS_MAX, table(budgets::BudgetKeys::KEYS));
    /// What logs and traces show of clients.
    fn record: AddressMask = RecordTable::form().then(|_, _, record| Some(record.address)).or_default();
    /// Language models, by the name that clients send.
    key models = map(models::ALIASES_MAX, table(models::ModelKeys::KEYS));
    /// The named pool that gets the cleartext requests of a TLS service.
    key forward_http = text();
    /// The only listener of the nodes at which clients reach the tenant.
    fn listener: Option<ListenerName> = parsed().otherwise("the default listener");
    /// Custom domains, besides the hosts of `match`.
    key domains = strings(TenantDocument::CLAIMS_MAX);
    /// Proofs of ownership by host, which the tenant API writes.
    key proofs = map(TenantDocument::CLAIMS_MAX, table(proofs::ProofKeys::KEYS));
    /// The owner whose tokens manage the tenant.
    fn owner: Option<OwnerName> = parsed().optional();
    /// Your own notes, such as a customer number.
    fn metadata: Option<u64> = custom(metadata::read, || map(metadata::KEYS_MAX, text())).optional();
    /// Lets the tenant only add restrictions to its plan.
    fn within_plan: bool = boolean().or(false);
    /// The tenant's own values, within `adjustable` of its plan.
    key values = table(values::ValueKeys::KEYS);
    /// Additions to quotas, by id.
    key top_ups = map(values::TOP_UPS_MAX, table(values::TopUpKeys::KEYS));
    /// The last change of the billing day, which the tenant API writes.
    key billing_change = table(values::BillingChangeKeys::KEYS);
    /// How long an isolated node serves the tenant.
    key unconfirmed_max = unconfirmed::form().otherwise("no limit");
    /// Retries requests that have an `Idempotency-Key`.
    fn idempotency_keys: bool = boolean().or(false);
    /// Where requests move while a region is degraded. Without it, writes and sessions stay in a region that is
    /// only slow.
    fn spill: Option<SpillScope> = custom(spill_scope, || boolean().also(one_of(SPILL_SCOPES))).optional();
    /// The one region that gets writes.
    key primary = table(primary::PrimaryKeys::KEYS);
    /// The places to which the application can confine a request: `true` for each region, or lists of places by name.
    key pins = map(pins::PINS_MAX, strings(TenantDocument::PLACES_MAX)).also(boolean()).optional().since(8);
    /// The developer portal.
    key portal = table(portal::PortalKeys::KEYS).or_false();
    /// Raise it to end all portal sessions.
    fn portal_epoch: u64 = integer(0..=u64::MAX).or(0);
    /// Clients and their credentials, by name. Needs `access`.
    key consumers = consumers::shape();
    /// The canonical host, to which the tenant's other hosts redirect.
    key redirect_host = text();
}

keys! {
    /// `[record]`.
    struct RecordTable {
        /// How much of a client's address is recorded.
        pub address: AddressMask = one_of(ADDRESSES).or(AddressMask::default());
    }
}

/// All keys of a tenant.
pub(in crate::document) static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    TenantKeys::KEYS.iter().copied().chain(tenant_policies().map(|policy| policy.declared)).collect()
});

const SPILL_SCOPES: &[(&str, SpillScope)] = &[("tier", SpillScope::Tier), ("fallback", SpillScope::Fallback)];
