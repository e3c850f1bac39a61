//! Finds what a valid document does to its tenant that the caller may not intend.

use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::{DocumentPath, SignedDocument};
use graticule_node_editing::{Object, SideEffect, side_effects};
use graticule_node_policy::document::changes::{Move, key_regions};
use graticule_node_policy::document::load;
use graticule_node_policy::policy::Policy;
use graticule_node_routing::placement::Placements;

use super::{Draft, FINDINGS_MAX, Proposal};
use crate::destination::{Relocation, warning};
use crate::refusal::Refusal;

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

    /// Refuses a new tenant that could never write, usually because it forbids the primary region of its plan.
    pub(super) fn check_first_primary(
        &self,
        signed: &SignedDocument,
        document: &Object,
    ) -> Result<(), Refusal> {
        let error = self.load_alone(signed, document).and_then(|policy| {
            let tenant = policy.tenants.first()?;
            let order = Placements::default().order_for(&policy, tenant)?;
            let cause = order.locate(&policy, tenant).err()?.description();
            Some(FieldError {
                pointer: "/primary/region".to_owned(),
                detail: format!("`{}` cannot be the primary: {cause}", order.region),
                help: Some("set `primary.region` to the region that has the tenant's database".to_owned()),
            })
        });
        error.map_or(Ok(()), |error| Err(Refusal::invalid(vec![error])))
    }

    fn load_alone(&self, signed: &SignedDocument, document: &Object) -> Option<Policy> {
        let source = |path: DocumentPath| self.history.catalogue.active(&path)?.source();
        let plan = document.get("plan").and_then(|name| name.as_str()?.parse().ok());
        let plan = plan.and_then(|name| source(DocumentPath::plan(&name)));
        let sources: Vec<_> = plan.into_iter().chain(signed.source()).collect();
        Some(load(&source(DocumentPath::fleet())?, &sources).ok()?.policy)
    }
}
