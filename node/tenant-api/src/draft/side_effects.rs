//! Warns the caller of what its change takes away from the tenant.

use graticule_node_consensus::history::{DocumentPath, SignedDocument};
use graticule_node_editing::{Object, SideEffect, side_effects};
use graticule_node_policy::document::changes::{Move, key_regions};
use graticule_node_policy::document::load;
use graticule_node_policy::policy::Policy;

use super::{Draft, FINDINGS_MAX, Proposal};
use crate::destination::{Relocation, warning};

impl Proposal<'_> {
    /// Compares `signed`, the text of `document`, with the tenant in force.
    pub(super) fn add_side_effects(&self, draft: &mut Draft, signed: &SignedDocument, document: &Object) {
        let Some(policy) = self.load_alone(signed, document) else { return };
        let Some(new) = policy.tenants.first() else { return };
        let Some(old) = self.policy.tenant_by_id(&new.id).and_then(|index| self.policy.tenant(index)) else {
            return;
        };
        let found = side_effects((&self.policy.fleet, old), (&policy.fleet, new)).into_iter();
        draft
            .warnings
            .extend(found.take(FINDINGS_MAX).map(|SideEffect { detail, help }| warning(detail, help)));
        draft.relocation = Some(Box::new(Relocation {
            moves: Move::between(self.policy, &policy).collect(),
            key_regions: [key_regions(&self.policy.fleet, old), key_regions(&policy.fleet, new)],
        }));
    }

    fn load_alone(&self, signed: &SignedDocument, document: &Object) -> Option<Policy> {
        let source = |path: DocumentPath| self.history.catalogue.active(&path)?.source();
        let plan = document.get("plan").and_then(|name| name.as_str()?.parse().ok());
        let plan = plan.and_then(|name| source(DocumentPath::plan(&name)));
        let sources: Vec<_> = plan.into_iter().chain(signed.source()).collect();
        Some(load(&source(DocumentPath::fleet())?, &sources).ok()?.policy)
    }
}
