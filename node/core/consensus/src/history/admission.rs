//! Checks a new version of a tenant's document against the limits of its signer and its plan. Only additions are checked:
//! whatever a version in force already has may stay, even if the limits have narrowed since.

use std::sync::Arc;

use graticule_node_policy::document::{
    Admission, FleetDocument, Plans, TenantDocument, check_tenant, with_version,
};
use graticule_node_policy::policy::Signer;
use graticule_node_reader::diagnostics::Diagnostic;

use super::catalogue::Catalogue;
use super::change_refusal::InvalidChange;
use super::hazards::{PublishedHazards, diagnostics, in_force};
use super::signature::SignedDocument;
use super::signer_rights::SignerRights;

/// The catalogue, signers, fleet document and plans against which the tenants of one change are checked.
pub(super) struct Admissions<'a> {
    pub(super) catalogue: &'a Catalogue,
    pub(super) rights: &'a SignerRights,
    /// The fleet document after the change.
    pub(super) fleet: &'a FleetDocument,
    pub(super) plans_before: &'a Plans,
    pub(super) plans_after: &'a Plans,
}

impl Admissions<'_> {
    /// Returns an error for everything new in `tenant`, the text of `signed`, that its signer or its plan forbids.
    pub(super) fn errors(&self, signed: &SignedDocument, tenant: &TenantDocument) -> Vec<Diagnostic> {
        self.errors_with(self.plans_after, signed, tenant)
    }

    /// Like [`errors`](Self::errors), for what a token that is limited to tenants may not ask the signer for.
    pub(super) fn errors_of_tenant_token(
        &self,
        signed: &SignedDocument,
        tenant: &TenantDocument,
    ) -> Vec<Diagnostic> {
        let held: Vec<_> = in_force(self.catalogue, &signed.path).filter_map(|old| self.read(old)).collect();
        Admission { signer: self.rights.listed(&signed.key), fleet: self.fleet, plans: self.plans_after }
            .errors_of_tenant_token(tenant, &held)
    }

    /// Fails if there are any [`errors`](Self::errors).
    pub(super) fn check(
        &self,
        signed: &SignedDocument,
        tenant: &TenantDocument,
    ) -> Result<(), InvalidChange> {
        refuse(self.errors(signed, tenant))
    }

    /// Checks the version to return to. The signer chooses its text too, and can make a rollout fail.
    pub(super) fn check_fallback(&self, fallback: &SignedDocument) -> Result<(), InvalidChange> {
        let has_limits = self.rights.listed(&fallback.key).is_some() || self.plans_before.has_limits();
        if !has_limits || !fallback.path.is_tenant() {
            return Ok(());
        }
        let Some(tenant) = self.read(fallback) else { return self.check_unreadable(fallback) };
        let errors = self.errors_with(self.plans_before, fallback, &tenant);
        let found = diagnostics(fallback, self.plans_before, None);
        refuse(errors)
            .and_then(|()| PublishedHazards::of(self.catalogue).check(&fallback.path, found))
            .map_err(|problem| InvalidChange::InFallback(Box::new(problem)))
    }

    /// What an invalid text names is unknown, so a limited signer can only return to one that is in force.
    fn check_unreadable(&self, fallback: &SignedDocument) -> Result<(), InvalidChange> {
        let signer = self.rights.listed(&fallback.key);
        let is_limited = signer.is_some_and(Signer::is_limited);
        let Some(text) = fallback.contents.as_deref() else { return Ok(()) };
        let active = self.catalogue.active(&fallback.path).and_then(SignedDocument::source);
        let restored = active.and_then(|active| with_version(&active, fallback.version).ok());
        if is_limited && restored.is_none_or(|restored| restored.as_bytes() != text) {
            return Err(InvalidChange::FallbackUnreadable(fallback.path.clone()));
        }
        Ok(())
    }

    fn errors_with(
        &self,
        plans: &Plans,
        signed: &SignedDocument,
        tenant: &TenantDocument,
    ) -> Vec<Diagnostic> {
        let admission = Admission { signer: self.rights.listed(&signed.key), fleet: self.fleet, plans };
        // Most documents need nothing of the versions in force, which are then not parsed.
        if admission.errors(tenant, &[]).is_empty() {
            return Vec::new();
        }
        let held = in_force(self.catalogue, &signed.path).filter_map(|signed| self.read(signed));
        admission.errors(tenant, &held.collect::<Vec<_>>())
    }

    /// Reads a document with its plan, or else its own keys: another version of the plan could make it valid.
    fn read(&self, signed: &SignedDocument) -> Option<Arc<TenantDocument>> {
        let source = signed.source()?;
        self.plans_before.check_tenant(&source, None).0.or_else(|| check_tenant(&source, None).0)
    }
}

fn refuse(errors: Vec<Diagnostic>) -> Result<(), InvalidChange> {
    if errors.is_empty() { Ok(()) } else { Err(InvalidChange::Document(errors)) }
}
