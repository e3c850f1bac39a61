//! Reads one tenant's document with its plan, and resolves it in the fleet.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location};
use graticule_node_reader::source::{Source, is_managed};
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::parsed;

use crate::digest::Canonical;
use crate::document::fleet::{FleetDocument, FleetNames};
use crate::document::life_text;
use crate::document::plans::{PlanDocument, Plans, Template};
use crate::document::resolve::{Weakening, check_names, resolve, with_settings};
use crate::document::spellings::parse;
use crate::document::tenant::plan::merge;
use crate::document::tenant::reading::{self, Origin, is_identity};
use crate::document::tenant::{
    TenantParseResult, merge_with_plan, protections, shared_credentials, within_plan,
};
use crate::policy::{PlanName, Tenant};
use crate::rules::shared::canonical_text;
use crate::rules::shared::files::Files;

/// Everything that the documents of tenants refer to.
#[derive(Clone, Copy)]
pub(in crate::document) struct TenantReader<'r> {
    pub(in crate::document) fleet: Option<&'r FleetDocument>,
    /// If the fleet document is invalid, at least these are checked.
    pub(in crate::document) names: Option<&'r FleetNames>,
    /// `None` if the plans are not known. Tenants with a plan are then only partly checked.
    pub(in crate::document) plans: Option<&'r Plans>,
    pub(in crate::document) files: &'r Files,
    /// Whether no history has admitted the documents.
    pub(in crate::document) is_copied: bool,
}

/// The result of reading one tenant's document.
#[derive(Debug)]
pub(in crate::document) struct TenantReading {
    /// The file name that diagnostics show.
    pub(in crate::document) file: Arc<str>,
    /// The document's diagnostics, in the order of its text.
    pub(in crate::document) diagnostics: Vec<Diagnostic>,
    /// The parts that could be read.
    pub(in crate::document) reading: TenantParseResult,
    /// The resolved form, if this document and the fleet document are valid.
    pub(in crate::document) tenant: Option<Arc<Tenant>>,
}

impl TenantReading {
    fn new(reading: TenantParseResult, tenant: Option<Arc<Tenant>>, diagnostics: Diagnostics) -> Self {
        Self {
            file: Arc::clone(diagnostics.file()),
            diagnostics: diagnostics.into_diagnostics(),
            reading,
            tenant,
        }
    }

    pub(in crate::document) fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }
}

impl TenantReader<'_> {
    pub(in crate::document) fn read(self, source: &Source) -> TenantReading {
        let diagnostics = Diagnostics::new(&source.name);
        let text = Text::of(source, &diagnostics);
        let Some((text, tree)) =
            text.and_then(|text| parse(&text, &reading::KEYS, &diagnostics).map(|tree| (text, tree)))
        else {
            return finished(TenantParseResult::default(), None, diagnostics);
        };
        shared_credentials::check_directories(tree.as_table().unwrap_or_default(), &diagnostics);
        let life = life_text::read(text.as_str(), &diagnostics);
        let origin = Origin {
            signed_by: source.signed_by.as_ref(),
            life: life.as_ref(),
            is_managed: is_managed(text.as_str().as_bytes()),
            own_keys: own_keys(tree.as_table().unwrap_or_default()),
            ..Origin::default()
        };
        let Some(name) = tree.get("plan") else {
            let reading = reading::read(&tree, &origin, &diagnostics, self.files);
            return self.resolved(reading, diagnostics);
        };
        let Some(plans) = self.plans else { return self.read_without_plan(&tree, name, origin, diagnostics) };
        let Some(plan) = plans.named_by(name, &diagnostics) else {
            let id = reading::read_id(&tree, &diagnostics);
            let plan = name.as_text().and_then(|name| name.parse().ok());
            return finished(
                TenantParseResult { id, plan, ..TenantParseResult::default() },
                None,
                diagnostics,
            );
        };
        let mut read = self.read_with_plan(&tree, plans, plan, &origin, diagnostics);
        read.reading.plan = Some(plan.name().clone());
        read
    }

    /// Reads the keys that a tenant has itself. Errors in their values are ignored, because the plan may have what
    /// they refer to.
    fn read_without_plan(
        self,
        tree: &Node,
        name: &Node,
        origin: Origin<'_>,
        diagnostics: Diagnostics,
    ) -> TenantReading {
        reading::read_id(tree, &diagnostics);
        let plan: Option<PlanName> = parsed(&diagnostics, name);
        let tree = merge(&[], tree, |_| true).tree;
        let ignored = Diagnostics::new(diagnostics.file());
        let reading = reading::read(&tree, &Origin { is_part: true, ..origin }, &ignored, self.files);
        if reading.document.is_none() && !diagnostics.has_errors() {
            return finished(reading, None, ignored);
        }
        finished(TenantParseResult { plan, ..reading }, None, diagnostics)
    }

    fn read_with_plan(
        self,
        own: &Node,
        plans: &Plans,
        plan: &Arc<PlanDocument>,
        origin: &Origin<'_>,
        mut diagnostics: Diagnostics,
    ) -> TenantReading {
        diagnostics.inherit_from(&plan.text.file);
        let entries = own.as_table().unwrap_or_default();
        // It depends on the tenant's hosts, so no template covers it.
        shared_credentials::check_tenant(entries, &plan.text.entries, &diagnostics);
        let plan_budgets = plan.specimen.budgets.clone();
        let origin =
            Origin { plan: Some(&plan.text), plan_budgets, plan_regexes: &plan.specimen.regexes, ..*origin };
        // No two tenants have the same consumers or their own routes.
        let is_unique = own.get("consumers").is_some() || within_plan::is_set(own);
        let key = (!is_unique).then(|| self.template_key(entries, plan, &origin));
        let template = key.as_ref().and_then(|key| plans.template(key));
        if let Some(template) = template.filter(|template| self.files.are_unchanged(&template.files)) {
            let identity = merge(&plan.text.entries, own, is_identity).tree;
            let mut read = from_template(&identity, &template, &origin, diagnostics);
            attribute_hazards(&mut read, plan);
            return with_warnings(read, template.warnings.iter().cloned());
        }
        let merged = merge_with_plan(&plan.text, own, &diagnostics);
        let specimen = if merged.uses_id { plan.specimen_for(own, self.files) } else { None };
        let origin = Origin {
            plan_headers: &merged.plan_headers,
            plan_body: Some(&*specimen.as_ref().unwrap_or(&plan.specimen).body),
            inherits_protections: !protections::are_affected_by(own),
            bound: (within_plan::is_set(own) || self.is_copied && plan.text.is_binding)
                .then_some(&plan.specimen),
            ..origin
        };
        let reading = reading::read(&merged.tree, &origin, &diagnostics, self.files);
        let mut read = self.resolved(reading, diagnostics);
        attribute_hazards(&mut read, plan);
        let weakening = match (&read.reading.document, self.fleet) {
            (Some(document), Some(fleet)) if !read.has_errors() => {
                Weakening::warning(document, &plan.specimen, fleet)
            }
            _ => None,
        };
        // Warnings about the plan are shown once for all its tenants.
        let warnings = || read.diagnostics.iter().filter(|found| found.file != plan.file());
        let is_shared =
            !merged.uses_id && warnings().all(|found| matches!(found.cause, Cause::LostProtections(_)));
        let document =
            read.reading.document.as_ref().filter(|document| is_shared && !document.depends_on_identity());
        if let Some((key, document)) = key.zip(document.cloned()).filter(|_| !read.has_errors()) {
            let files = read.reading.files.clone();
            let warnings = warnings().chain(&weakening).cloned().collect();
            plans.add_template(key, Template { document, tenant: read.tenant.clone(), files, warnings });
        }
        with_warnings(read, weakening)
    }

    /// Returns everything that the body of a tenant with these keys depends on, apart from files.
    fn template_key(self, own: &[Entry], plan: &PlanDocument, origin: &Origin<'_>) -> Canonical {
        let key = Canonical::default()
            .bytes(&plan.text.source_digest.0)
            .maybe(self.fleet.map(|fleet| Canonical::default().bytes(&fleet.digest().0)))
            .maybe(origin.signed_by.map(|signer| Canonical::default().bytes(signer.key.as_bytes())));
        let of_body = own.iter().filter(|entry| !is_identity(&entry.key) && entry.key != "plan");
        of_body.fold(key, append_entry)
    }

    fn resolved(self, mut reading: TenantParseResult, diagnostics: Diagnostics) -> TenantReading {
        reading.document.take_if(|_| diagnostics.has_errors());
        let document = reading.document.as_deref();
        if let Some((document, names)) = document.zip(self.names) {
            check_names(document, names, &diagnostics);
        }
        let valid = document.zip(self.fleet).filter(|_| !diagnostics.has_errors());
        let tenant = valid.map(|(document, fleet)| resolve(document, fleet, &diagnostics));
        let tenant = tenant.filter(|_| !diagnostics.has_errors()).map(Arc::new);
        TenantReading::new(reading, tenant, diagnostics)
    }
}

/// Leaves the plan's own hazards to it, so that they block no change of a tenant. The others belong to the tenant, also
/// if they show in a table of the plan.
fn attribute_hazards(read: &mut TenantReading, plan: &PlanDocument) {
    let id = read.reading.id.as_ref().map_or("", |id| id.value.as_str());
    read.diagnostics.retain(|found| !plan.has_hazards_of(found, id));
    for found in read.diagnostics.iter_mut().filter(|found| found.is_hazard() && found.file == plan.file()) {
        found.help = found.help.take().map(|help| format!("at {}:{}, {help}", found.file, found.line));
        (found.file, found.line, found.column) = (read.file.to_string(), 0, 0);
    }
}

/// Reads the tenant with the keys `identity` that is otherwise like `template`.
fn from_template(
    identity: &Node,
    template: &Template,
    origin: &Origin<'_>,
    diagnostics: Diagnostics,
) -> TenantReading {
    let reading = reading::read_with_body(identity, &template.document.body, origin, &diagnostics);
    let resolved = reading.document.as_ref().zip(template.tenant.as_ref());
    let tenant = resolved.map(|(document, like)| with_settings(document, Arc::clone(&like.settings)));
    finished(TenantParseResult { files: template.files.clone(), ..reading }, tenant, diagnostics)
}

/// Adds warnings that were found for this tenant, or at the same places of one with the same keys.
fn with_warnings(mut read: TenantReading, warnings: impl IntoIterator<Item = Diagnostic>) -> TenantReading {
    for warning in warnings {
        read.diagnostics.push(Diagnostic { file: read.file.to_string(), ..warning });
    }
    read.diagnostics.sort_by_key(|found| (found.line, found.column));
    read
}

/// Returns the result, without the document if there are errors.
fn finished(
    mut reading: TenantParseResult,
    tenant: Option<Tenant>,
    diagnostics: Diagnostics,
) -> TenantReading {
    reading.document.take_if(|_| diagnostics.has_errors());
    TenantReading::new(reading, tenant.filter(|_| !diagnostics.has_errors()).map(Arc::new), diagnostics)
}

fn own_keys(entries: &[Entry]) -> u64 {
    let written = entries.iter().filter(|entry| !matches!(entry.key.as_str(), "version" | "id" | "plan"));
    let written = written.map(|entry| Canonical::of(&entry.key).list([canonical_text(&entry.node)]));
    let digest = Canonical::default().list(written).digest();
    digest.0.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Appends a key with its value and their locations, which later diagnostics show.
fn append_entry(key: Canonical, entry: &Entry) -> Canonical {
    append_node(append_location(key.text(&entry.key), entry.location), &entry.node)
}

fn append_node(key: Canonical, node: &Node) -> Canonical {
    let key = append_location(key, node.location).text(node.kind());
    match &node.value {
        Value::List(items) => items.iter().fold(key.number(items.len() as u64), append_node),
        Value::Table(entries) => entries.iter().fold(key.number(entries.len() as u64), append_entry),
        _ => key.list([canonical_text(node)]),
    }
}

fn append_location(key: Canonical, location: Location) -> Canonical {
    let Location::Text { line, column } = location else { return key.number(0) };
    key.number(u64::from(line) << 32 | u64::from(column))
}
