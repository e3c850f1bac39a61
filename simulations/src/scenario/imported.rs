//! The key `documents`: takes regions, tenants and their rules from an operator's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use graticule_node_base::RegionSet;
use graticule_node_policy::policy::{
    self, BudgetLimit, ClientCountry, ContentCondition, Residency, UnknownLocation,
};
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::text;
use graticule_node_routing::decide::PrimaryUse;
use graticule_node_runtime::world::World;

use super::context::{Context, entry};
use super::{Fault, Gate, Load, Permission, PlaceSet, Primary, Receive, Rules, Scenario, Shows, Unknown};
use crate::imported::{
    Call, Caller, Directory, Flows, Limits, Presented, PromptBody, TenantRequest, aim_at_model, stand_ins,
    validate,
};
use crate::plan::{BudgetPlan, TenantPlan, tenant_path};

/// A load of a tenant from the operator's documents.
#[derive(Debug, Clone)]
pub(crate) struct ImportedLoad {
    pub(crate) call: Call,
    /// The regions that have the pools for its requests.
    pub(crate) pools: Vec<String>,
    pub(crate) primary_use: Option<PrimaryUse>,
}

/// Reads the directory that the scenario in `file` names, if any, and completes `root` with its regions. Fails with the
/// diagnostics of the documents.
pub(super) fn open(
    page: &Diagnostics,
    root: &mut Node,
    file: &str,
) -> Result<Option<Directory>, Vec<Diagnostic>> {
    let Some(node) = root.get("documents") else { return Ok(None) };
    let location = node.location;
    let path = Path::new(file).with_file_name("").join(text(page, node).ok_or_else(Vec::new)?);
    let directory = Directory::read(&path, World::system().disk).inspect_err(|_| {
        let message = format!("cannot use the documents in `{}`", path.display());
        page.error_with(location, message, "correct their errors; the path is relative to this file");
    })?;
    let acme = root
        .get("fleet")
        .and_then(|fleet| entry(fleet, "acme"))
        .filter(|acme| acme.node.as_boolean() == Some(true));
    for entry in [entry(root, "tenants"), entry(root, "issuers"), acme].into_iter().flatten() {
        let help = "remove it: tenants come from the documents, and keys and certificates are simulated";
        page.error_with(entry.location, format!("`{}` cannot be used with `documents`", entry.key), help);
    }
    add(root, "tenants", location, Value::Table(Vec::new()));
    if let Some(regions) = add(root, "regions", location, Value::Table(Vec::new())) {
        add_regions(page, regions, &directory);
    }
    if page.has_errors() { Err(Vec::new()) } else { Ok(Some(directory)) }
}

fn add_regions(page: &Diagnostics, table: &mut Node, directory: &Directory) {
    let regions = directory.regions();
    for written in table.as_table().unwrap_or_default() {
        if !regions.iter().any(|region| region.name == written.key) {
            page.unknown(
                written.location,
                "region",
                &written.key,
                regions.iter().map(|region| &*region.name),
            );
        }
        for key in
            ["country", "latitude", "longitude", "labels"].iter().filter_map(|key| entry(&written.node, key))
        {
            page.error_with(key.location, format!("`{}` comes from fleet.toml", key.key), "remove it");
        }
    }
    let location = table.location;
    for region in regions {
        let Some(written) = add(table, &region.name, location, Value::Table(Vec::new())) else { return };
        add(written, "country", location, Value::Text(region.country.to_string()));
        add(
            written,
            "latitude",
            location,
            Value::Float { value: region.coordinates.latitude(), is_ambiguous: false },
        );
        add(
            written,
            "longitude",
            location,
            Value::Float { value: region.coordinates.longitude(), is_ambiguous: false },
        );
        add(written, "backends", location, Value::Integer(Some(region.backends.into())));
    }
}

/// Adds a key unless it is there, and returns its value. Returns `None` if `table` is no table.
fn add<'n>(table: &'n mut Node, key: &str, location: Location, value: Value) -> Option<&'n mut Node> {
    let Value::Table(entries) = &mut table.value else { return None };
    let at = entries.binary_search_by(|entry| entry.key.as_str().cmp(key)).unwrap_or_else(|at| {
        entries.insert(at, Entry { key: key.to_owned(), location, node: Node { location, value } });
        at
    });
    Some(&mut entries[at].node)
}

/// Adds the labels of regions, and the tenants that loads and faults name. Others would only cost time.
pub(super) fn add_tenants(context: &mut Context<'_>, directory: &Directory) {
    // `complete` validates the documents that nodes really get.
    context.document = None;
    for known in directory.regions() {
        if let Some(region) = context.fleet.regions.iter_mut().find(|region| region.name == known.name) {
            region.labels = known.labels;
        }
    }
    let loads = context.root.get("load").and_then(Node::as_table).unwrap_or_default();
    let faults = context.root.get("fault").and_then(Node::as_list).unwrap_or_default();
    let tables = loads.iter().map(|load| &load.node).chain(faults.iter());
    let mut named: BTreeSet<_> =
        tables.filter_map(|table| directory.find(table.get("tenant")?.as_text()?)).collect();
    if named.is_empty() && !directory.policy().tenants.is_empty() {
        named.insert(0);
    }
    for tenant in named.into_iter().map(|position| directory.tenant(position)) {
        let routes = tenant
            .routes
            .iter()
            .map(|route| (route.path_prefix.as_str().to_owned(), rules(directory, &route.residency)));
        let primary = tenant.primary.as_ref().and_then(|primary| {
            let region = directory.policy().fleet.region(primary.region?)?.name.to_string();
            Some(Primary { region, requests: primary.requests })
        });
        let pins =
            tenant.pins.iter().map(|pin| (pin.name.to_string(), places(directory, pin.permission.all)));
        context.rules.insert(
            tenant.id.to_string(),
            Rules {
                primary,
                pins: pins.collect(),
                routes: routes.collect(),
                ..rules(directory, &tenant.residency)
            },
        );
        context.fleet.tenants.push(TenantPlan {
            id: tenant.id.to_string(),
            residency: String::new(),
            gate: String::new(),
            pools: directory.region_names(tenant.backend_regions()),
            response_timeout: tenant.all_pools().map(|(_, pool)| pool.response_timeout()).min(),
            budget: tenant.budgets.iter().find_map(strict_budget),
            shared_weight: tenant.shared_pool.as_ref().map(|_| tenant.weight),
        });
    }
}

/// Returns a strict budget that applies to all requests, with its rate rounded up.
fn strict_budget(budget: &policy::Budget) -> Option<BudgetPlan> {
    let BudgetLimit::Fleet { quota, strict: true } = budget.limit else { return None };
    let is_general = !budget.shadow
        && budget.condition == ContentCondition::default()
        && budget.rule.is_none()
        && budget.consumer.is_none()
        && budget.except == policy::BudgetExceptions::default();
    is_general.then(|| BudgetPlan {
        per_second: quota.rate.requests().div_ceil(quota.rate.seconds()),
        burst: quota.burst,
        strict: true,
    })
}

fn places(directory: &Directory, regions: RegionSet) -> PlaceSet {
    PlaceSet(directory.region_names(regions).iter().map(|name| format!("region:{name}")).collect())
}

fn rules(directory: &Directory, residency: &Residency) -> Rules {
    let permission = |permission: &policy::Permission| Permission {
        allow: places(directory, permission.all),
        deny: PlaceSet::default(),
        fallback: Vec::new(),
    };
    let by_client = residency.by_client.iter().map(|(countries, permitted)| {
        (
            PlaceSet(countries.iter().map(|country| format!("country:{country}")).collect()),
            permission(permitted),
        )
    });
    let home = match residency.unknown {
        UnknownLocation::Home(home) => directory.region_names(RegionSet::from_iter([home])).pop(),
        UnknownLocation::Refuse => None,
    };
    Rules {
        everybody: permission(&residency.permission),
        by_client: by_client.collect(),
        unknown: if home.is_some() { Unknown::Home } else { Unknown::Refuse },
        home,
        receive: if residency.receive == policy::Receive::Allowed { Receive::Allowed } else { Receive::Any },
        gate: Gate::default(),
        primary: None,
        pins: BTreeMap::new(),
        spill: None,
        routes: Vec::new(),
        is_imported: true,
    }
}

/// Gives the path of a load a route of its own if it is another spelling of a route's path.
fn add_similar_route(directory: &Directory, load: &Load, of_tenant: &mut Rules) {
    let Some(tenant) = directory.find(&load.tenant).map(|position| directory.tenant(position)) else {
        return;
    };
    let path = load.path.split('?').next().unwrap_or_default();
    let exact = tenant.routes.iter().find(|route| route.path_prefix.matches(path));
    let residency = tenant.residency_for(path);
    if residency != exact.map_or(&tenant.residency, |route| &route.residency) {
        of_tenant.routes.push((load.path.clone(), rules(directory, residency)));
        of_tenant.routes.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
    }
}

/// Gives the loads their requests and credentials, and the fleet its documents.
pub(super) fn complete(context: &Context<'_>, directory: &Directory, scenario: &mut Scenario) {
    for load in &mut scenario.loads {
        let reader = LoadReader { context, directory, load };
        if let Some(imported) = reader.read() {
            load.path.clone_from(&imported.call.request.path);
            load.pin.clone_from(&imported.call.request.pin);
            load.method = imported.call.request.method.clone();
            if let Some(of_tenant) = scenario.rules.get_mut(&load.tenant) {
                add_similar_route(directory, load, of_tenant);
            }
            scenario.imported_loads.insert(load.name.clone(), imported);
        }
    }
    if context.diagnostics.has_errors() {
        return;
    }
    let tenants = scenario.rules.keys().filter_map(|id| directory.find(id)).collect();
    let calls: Vec<_> = scenario.imported_loads.values().map(|load| &load.call).collect();
    let made = stand_ins(directory, &scenario.fleet.regions, &tenants, &calls, Limits::Kept)
        .map_err(|error| error.to_string());
    match made.and_then(|made| validate(&made.documents).map(|()| Arc::new(made))) {
        Ok(made) => {
            scenario.fleet.stand_ins = Some(Arc::clone(&made));
            check_changes(context.diagnostics, scenario, &made.documents);
        }
        Err(problem) => {
            context.diagnostics.error(scenario.documents_location, format!("cannot simulate {problem}"));
        }
    }
}

/// Reports faults whose documents cannot be made, or would be refused.
fn check_changes(page: &Diagnostics, scenario: &Scenario, documents: &BTreeMap<String, String>) {
    for timed in &scenario.faults {
        let (Fault::Document { tenant, rules, .. } | Fault::Publish { tenant, rules, .. }) = &timed.fault
        else {
            continue;
        };
        let Some(plan) = scenario.fleet.tenant(tenant) else { continue };
        let text = scenario.fleet.tenant_document(&rules.applied_to(plan), 2);
        if !rules.gate.is_empty() {
            page.error_with(
                timed.location,
                "with `documents`, a fault cannot change request policies",
                "change only `residency`",
            );
        }
        if matches!(timed.fault, Fault::Publish { backends: false, .. }) && !text.contains("[pools.") {
            page.error_with(
                timed.location,
                format!("the document of `{tenant}` names no backends"),
                "use a fault of the kind `backends`",
            );
        }
        let mut changed = documents.clone();
        changed.insert(tenant_path(tenant), text);
        if let Err(problem) = validate(&changed) {
            page.error(timed.location, format!("nodes refuse {problem}"));
        }
    }
}

struct LoadReader<'r> {
    context: &'r Context<'r>,
    directory: &'r Directory,
    load: &'r Load,
}

impl LoadReader<'_> {
    fn read(&self) -> Option<ImportedLoad> {
        let Self { directory, load, .. } = *self;
        let path = load.path.split('?').next().unwrap_or_default();
        if path.contains(['%', ';'])
            || path.contains("//")
            || path.split('/').any(|segment| [".", ".."].contains(&segment))
        {
            return self.error(
                "path",
                "expected a normalised path",
                "write it without `%`, `;`, `//` and dot segments",
            );
        }
        let tenant = directory.find(&load.tenant)?;
        let flows = Flows::of(directory, tenant).flows.into_iter().map(|flow| flow.request);
        let requests =
            flows.chain(TenantRequest::for_matches(directory, tenant)).map(|request| self.adapt(request));
        let mut own = requests.filter_map(|request| Some((request.outlook(directory)?, request)));
        let Some((outlook, request)) = own.find(|(outlook, _)| !outlook.is_fixed) else {
            let message = format!("this request reaches no backend of `{}`", load.tenant);
            return self.error(
                "path",
                &message,
                "use a path that the tenant matches, and that has no `respond`",
            );
        };
        let presented = match load.caller.shows {
            Shows::Expired => Presented::Expired,
            Shows::Forged => Presented::Forged,
            Shows::Valid | Shows::Nothing => Presented::Valid,
        };
        let call = self.caller(&request).and_then(|caller| {
            Call::new(directory, &request, caller.as_ref(), presented).map_err(|error| error.to_string())
        });
        let pools = outlook.pools.intersection(outlook.authorizers.unwrap_or(outlook.pools));
        match call {
            Ok(call) => Some(ImportedLoad {
                call,
                pools: directory.region_names(pools),
                primary_use: request.primary_use(directory),
            }),
            Err(problem) => self.error(
                "consumer",
                &problem,
                "name a consumer of the tenant, or write `shows = \"nothing\"`",
            ),
        }
    }

    /// Applies the keys that the load has.
    fn adapt(&self, mut request: TenantRequest) -> TenantRequest {
        let load = self.load;
        if self.has("path") {
            let (path, query) = load.path.split_once('?').unwrap_or((&load.path, ""));
            path.clone_into(&mut request.path);
            query.clone_into(&mut request.query);
        }
        request.pin.clone_from(&load.pin);
        aim_at_model(self.directory, &mut request);
        let client = load.country.map_or(ClientCountry::Unknown, ClientCountry::Known);
        request.prompt = PromptBody::new(self.directory, &request, client).map(|prompt| prompt.json);
        if self.has("method") {
            request.method = load.method.clone();
        }
        request.headers.retain(|(name, _)| !load.headers.iter().any(|(own, _)| own == name));
        request.headers.extend_from_slice(&load.headers);
        request
    }

    fn caller(&self, request: &TenantRequest) -> Result<Option<Caller>, String> {
        let written = &self.load.caller;
        if written.key.is_some() {
            self.error("key", "with `documents`, each consumer has one simulated key", "remove `key`");
        }
        let mut caller = match &written.consumer {
            _ if written.shows == Shows::Nothing => return Ok(None),
            None => request.any_caller(self.directory)?,
            Some(name) => {
                let consumer = self
                    .directory
                    .tenant(request.tenant)
                    .gate
                    .as_ref()
                    .and_then(|gate| gate.consumers.named(name));
                let consumer =
                    consumer.ok_or_else(|| format!("`{}` has no consumer `{name}`", self.load.tenant))?;
                Some(request.caller(self.directory, consumer).0)
            }
        };
        match &mut caller {
            Some(caller) if request.pin.is_some() && !request.suits(self.directory, caller) => {
                return Err("the consumer has another pin than the load".to_owned());
            }
            Some(caller) if self.has("scopes") => caller.scopes.clone_from(&written.scopes),
            None if written.shows != Shows::Valid => {
                return Err("these credentials belong to no consumer".to_owned());
            }
            _ => {}
        }
        Ok(caller)
    }

    fn has(&self, key: &str) -> bool {
        self.context.root.get("load").and_then(|loads| loads.get(&self.load.name)?.get(key)).is_some()
    }

    fn error(&self, key: &str, message: &str, help: &str) -> Option<ImportedLoad> {
        self.context.diagnostics.error_with(
            self.context.location(&["load", &self.load.name, key]),
            message,
            help,
        );
        None
    }
}
