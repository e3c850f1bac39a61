//! Reads all documents as far as possible, whatever errors some of them have.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};
use graticule_node_reader::source::Source;

use super::Documents;
use super::conflicts::{Claimant, build_policy};
use super::fleet::{self, FleetDocument, FleetNames, FleetParseResult};
use super::resolve::{check_names, resolve};
use super::tenant::{self, TenantDocument, TenantParseResult};
use crate::policy::{DocumentVersion, Policy, Tenant};
use crate::rules::shared::files::Files;

mod cache;

pub use cache::DocumentCache;

/// The results of reading a fleet document and the tenants' documents.
#[derive(Debug)]
pub(super) struct ParsedDocuments {
    fleet_diagnostics: Diagnostics,
    /// The result of reading the fleet document.
    pub(super) fleet: FleetParseResult,
    /// The results of reading the tenants' documents, ordered by id and file; those without an id come
    /// first.
    pub(super) tenants: Vec<Arc<ParsedTenant>>,
}

/// The result of reading one tenant's document.
#[derive(Debug)]
pub(super) struct ParsedTenant {
    /// The file name that diagnostics show.
    pub(super) file: Arc<str>,
    /// The document's diagnostics, in the order of its text.
    pub(super) diagnostics: Vec<Diagnostic>,
    /// The parts that could be read.
    pub(super) reading: TenantParseResult,
    /// The resolved form, if this document and the fleet document are valid.
    pub(super) tenant: Option<Arc<Tenant>>,
}

impl ParsedDocuments {
    /// Reads all documents, and stores them in `cache`. Tenants' documents that `cache` already has are
    /// not parsed again.
    pub(super) fn of(fleet: &Source, tenants: &[Source], cache: &mut DocumentCache) -> Self {
        let mut cached = cache.take(fleet);
        let fleet_diagnostics = Diagnostics::new(&fleet.name);
        let fleet = fleet::read(fleet, &fleet_diagnostics);
        if tenants.len() > Documents::TENANTS_MAX {
            fleet_diagnostics
                .error(Location::Document, format!("more than {} tenants", Documents::TENANTS_MAX));
        }
        let tenants = tenants.iter().take(Documents::TENANTS_MAX);
        let mut tenants: Vec<Arc<ParsedTenant>> = tenants
            .map(|source| {
                let read = |files: &Files| {
                    ParsedTenant::of(source, fleet.document.as_deref(), fleet.names.as_ref(), files)
                };
                cache.get_or_read(source, cached.remove(&source.name), read)
            })
            .collect();
        cache.finish();
        tenants.sort_by(|a, b| a.order().cmp(&b.order()));
        Self { fleet_diagnostics, fleet, tenants }
    }

    /// Returns whether the fleet document has no errors.
    pub(super) fn fleet_is_valid(&self) -> bool {
        !self.fleet_diagnostics.has_errors()
    }

    /// Reports an error if the fleet document is older than the active one.
    pub(super) fn reject_older_fleet(&self, active: &FleetDocument) {
        let Some(new) = &self.fleet.document else { return };
        let change = VersionChange { active: active.fleet().version, new: new.fleet().version };
        if change.is_decrease() {
            let location = self.fleet.version.unwrap_or(Location::Document);
            self.fleet_diagnostics.error_with(location, change.message("the fleet document"), change.help());
        }
    }

    /// Returns all tenants whose id is known.
    pub(super) fn claimants(&self) -> Vec<Claimant<'_>> {
        self.tenants.iter().filter_map(|read| read.claimant()).collect()
    }

    /// Returns the policy and the documents, if all of them are valid.
    pub(super) fn build_policy(&self) -> Option<(Policy, Documents)> {
        let fleet = self.fleet.document.as_ref().filter(|_| self.fleet_is_valid())?;
        let valid =
            self.tenants.iter().map(|read| Some((read.reading.document.as_ref()?, read.tenant.as_ref()?)));
        let valid = valid.collect::<Option<Vec<_>>>()?;
        let documents = Documents {
            fleet: Arc::clone(fleet),
            tenants: valid.iter().map(|(document, _)| Arc::clone(document)).collect(),
        };
        let tenants = valid.into_iter().map(|(document, tenant)| (&**document, Arc::clone(tenant))).collect();
        Some((build_policy(fleet, tenants)?, documents))
    }

    /// Returns all diagnostics and `more`: those of the fleet document first, then by file.
    pub(super) fn into_diagnostics(self, more: Vec<Diagnostic>) -> Vec<Diagnostic> {
        let found = self.tenants.iter().flat_map(|read| &read.diagnostics).cloned();
        let mut found: Vec<_> = found.chain(more).collect();
        found.sort_by(|a, b| (&a.file, a.line, a.column).cmp(&(&b.file, b.line, b.column)));
        let mut diagnostics = self.fleet_diagnostics.into_diagnostics();
        diagnostics.extend(found);
        diagnostics
    }
}

impl ParsedTenant {
    /// Reads one document and resolves it in `fleet`. If the fleet document is invalid, at least the
    /// names are checked.
    pub(super) fn of(
        source: &Source,
        fleet: Option<&FleetDocument>,
        names: Option<&FleetNames>,
        files: &Files,
    ) -> Self {
        let diagnostics = Diagnostics::new(&source.name);
        let reading = tenant::read(source, &diagnostics, files);
        let document = reading.document.as_deref();
        if let Some((document, names)) = document.zip(names) {
            check_names(document, names, &diagnostics);
        }
        let valid = document.zip(fleet).filter(|_| !diagnostics.has_errors());
        let tenant = valid.map(|(document, fleet)| resolve(document, fleet, &diagnostics));
        let tenant = tenant.filter(|_| !diagnostics.has_errors()).map(Arc::new);
        Self {
            file: Arc::clone(diagnostics.file()),
            diagnostics: diagnostics.into_diagnostics(),
            reading,
            tenant,
        }
    }

    /// Returns the parts that can conflict with other tenants, if the id is known.
    pub(super) fn claimant(&self) -> Option<Claimant<'_>> {
        Some(Claimant {
            file: &self.file,
            id: self.reading.id.as_ref()?,
            claims: &self.reading.claims,
            exclusive_hosts: self.reading.exclusive_hosts,
        })
    }

    /// Returns whether the document is older than `active`, the tenant's active document.
    ///
    /// Adds an error to `found` if it is, and a warning if its contents differ under the same version.
    pub(super) fn reject_if_older(&self, active: &TenantDocument, found: &mut Vec<Diagnostic>) -> bool {
        let Some(new) = &self.reading.document else { return false };
        let change = VersionChange { active: active.version(), new: new.version() };
        let diagnostics = Diagnostics::new(&self.file);
        let what = || format!("tenant `{}`", new.id());
        if change.is_decrease() {
            diagnostics.error_with(new.version.location, change.message(&what()), change.help());
        } else if change.new == change.active && new.digest() != active.digest() && !new.has_text_of(active) {
            let message =
                format!("other contents under version {} of {}, which is in force", change.active.0, what());
            let problem = "nodes with the one and with the other cannot be told apart by version";
            diagnostics.warn(new.version.location, message, format!("{problem}: {}", change.remedy()));
        }
        found.extend(diagnostics.into_diagnostics());
        change.is_decrease()
    }

    fn order(&self) -> (Option<&str>, &str) {
        (self.reading.id.as_ref().map(|id| id.value.as_str()), &self.file)
    }
}

/// The versions of the active document and of the one that is to replace it.
#[derive(Clone, Copy)]
struct VersionChange {
    active: DocumentVersion,
    new: DocumentVersion,
}

impl VersionChange {
    fn is_decrease(self) -> bool {
        self.new < self.active
    }

    /// Returns the error for a decrease of the version of `what`.
    fn message(self, what: &str) -> String {
        format!("version {} of {what} is lower than version {}, which is in force", self.new.0, self.active.0)
    }

    /// Returns the help for a decrease.
    fn help(self) -> String {
        format!("versions only rise: {}", self.remedy())
    }

    fn remedy(self) -> String {
        format!("write `version = {}`", self.active.0.saturating_add(1))
    }
}
