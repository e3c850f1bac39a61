//! Finds all errors in the document of one tenant, so that the tenant API can point at them.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_policy::document::FieldCheck;
use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location, refuse_hazards};

use super::admission::Admissions;
use super::catalogue::Catalogue;
use super::document_path::DocumentPath;
use super::hazards::{PublishedHazards, in_force};
use super::outcome::Outcome;
use super::signature::SignedDocument;
use super::signer_rights::SignerRights;

/// Returns the errors and warnings of one tenant's document with the active fleet document, plans and files, and with
/// the limits of its signer. Other tenants are not compared.
pub fn check_tenant_document(
    catalogue: &Catalogue,
    rights: &SignerRights,
    document: &SignedDocument,
) -> Vec<Diagnostic> {
    check_tenant_document_with(catalogue, rights, document, None, false)
}

/// Like [`check_tenant_document`], for a document that is published together with a `file`. With
/// `has_tenant_token`, the limits of a token for certain tenants apply too. The leader does not know of these.
pub fn check_tenant_document_with(
    catalogue: &Catalogue,
    rights: &SignerRights,
    document: &SignedDocument,
    file: Option<&SignedDocument>,
    has_tenant_token: bool,
) -> Vec<Diagnostic> {
    let Some(source) = document.source() else { return Vec::new() };
    let exceeded = rights.exceeded_plan_limits(&document.key, &source);
    let active = Outcome::active(catalogue).with(file);
    let plans = active.plans();
    let fleet = active.fleet().ok();
    let (tenant, mut more) = plans.check_tenant(&source, fleet.as_deref());
    PublishedHazards::of(catalogue).refuse_new(&document.path, &mut more);
    let mut found = causes(exceeded, more);
    // The leader checks this too, but no dry run reaches it, and its refusal names only the first error.
    if let Some((tenant, fleet)) = tenant.as_ref().zip(fleet.as_ref())
        && !found.iter().any(Diagnostic::is_error)
    {
        let admissions = Admissions { catalogue, rights, fleet, plans_before: &plans, plans_after: &plans };
        found.extend(admissions.errors(document, tenant));
        if has_tenant_token {
            found.extend(admissions.errors_of_tenant_token(document, tenant));
        }
    }
    if let Some(Err(problem)) = tenant.map(|tenant| active.check_files(&tenant)) {
        let diagnostics = Diagnostics::new(&source.name);
        diagnostics.error(Location::Document, problem.to_string());
        found.extend(diagnostics.into_diagnostics());
    }
    found
}

/// Returns the diagnostics of a [`FieldCheck`] for a tenant's document that is published together with a `file`. New hazards
/// are errors. With large descriptions, this takes long.
pub fn check_tenant_fields(
    catalogue: &Catalogue,
    document: &SignedDocument,
    file: Option<&SignedDocument>,
) -> Vec<Diagnostic> {
    let active = Outcome::active(catalogue);
    let mut found = check_fields(&active.clone().with(file), document);
    if found.iter().any(Diagnostic::is_hazard) {
        let published = in_force(catalogue, &document.path).flat_map(|old| check_fields(&active, old));
        refuse_hazards(&mut found, &published.collect::<Vec<_>>());
    }
    found
}

fn check_fields(active: &Outcome<'_>, document: &SignedDocument) -> Vec<Diagnostic> {
    let Some(tenant) = document.source().and_then(|source| active.plans().check_tenant(&source, None).0)
    else {
        return Vec::new();
    };
    let paths = tenant.gate_files().iter().filter_map(|path| path.parse::<DocumentPath>().ok());
    let files: BTreeMap<_, _> = paths.filter_map(|path| active.get(&path)?.file()).collect();
    FieldCheck::with_files(Arc::new(files)).tenant(&tenant)
}

/// Combines the limits that a signer has `exceeded` with the `other` diagnostics of a document, without those that
/// only follow from another.
fn causes(mut exceeded: Vec<Diagnostic>, mut other: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let is_unknown_name = |found: &Diagnostic| matches!(found.cause, Cause::UnknownKey | Cause::UnknownBase);
    // No signer can write a misspelled key or plan.
    exceeded.retain(|limit| {
        let is_here = |found: &Diagnostic| {
            found.file == limit.file && found.line == limit.line && found.column == limit.column
        };
        !other.iter().any(|found| is_here(found) && is_unknown_name(found))
    });
    // The plan may have all that the tenant lacks without it.
    let lacks_plan =
        exceeded.iter().any(|limit| matches!(&limit.cause, Cause::MissingKey(key) if &**key == "plan"));
    other.retain(|found| !exceeded.contains(found) && (!lacks_plan || is_unknown_name(found)));
    exceeded.extend(other);
    exceeded
}
