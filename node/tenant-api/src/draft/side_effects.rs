//! Warns the caller of what its change takes away from the tenant.

use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::{DocumentPath, SignedDocument};
use graticule_node_editing::{Object, SideEffect, has_something_to_lose, side_effects};
use graticule_node_policy::document::load;
use graticule_node_policy::policy::TenantId;

use super::{FINDINGS_MAX, Proposal};

impl Proposal<'_> {
    /// Compares `signed`, the text of `document`, with the tenant in force. Returns `None` if there is nothing to compare.
    pub(super) fn side_effects(
        &self,
        id: &TenantId,
        signed: &SignedDocument,
        document: &Object,
    ) -> Option<Vec<FieldError>> {
        let before = self.policy.tenant(self.policy.tenant_by_id(id)?)?;
        if !has_something_to_lose(before) {
            return None;
        }
        let source = |path: DocumentPath| self.history.catalogue.active(&path)?.source();
        let plan = document.get("plan").and_then(|name| name.as_str()?.parse().ok());
        let plan = plan.and_then(|name| source(DocumentPath::plan(&name)));
        let sources: Vec<_> = plan.into_iter().chain(signed.source()).collect();
        let after = load(&source(DocumentPath::fleet())?, &sources).ok()?.policy;
        let found = side_effects((&self.policy.fleet, before), (&after.fleet, after.tenants.first()?));
        let warning = |SideEffect { detail, help }| FieldError {
            pointer: String::new(),
            detail,
            help: Some(help.to_owned()),
        };
        Some(found.into_iter().take(FINDINGS_MAX).map(warning).collect())
    }
}
