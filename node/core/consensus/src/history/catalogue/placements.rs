//! Keeps the placement of each tenant beside the versions of its document, where no change or rollback touches it.

use std::sync::Arc;

use graticule_node_policy::policy::{Life, Tenant, TenantId};
use graticule_node_routing::placement::PlacementOrder;

use super::Catalogue;
use super::document_record::RecordedPlacement;
use crate::history::document_path::DocumentPath;
use crate::history::entry::PlacementStep;

impl Catalogue {
    pub fn placement(&self, tenant: &TenantId, life: &Life) -> Option<&PlacementOrder> {
        let order = &*self.document(&DocumentPath::tenant(tenant))?.placement.as_ref()?.0;
        (order.life == *life).then_some(order)
    }

    pub fn placements(&self) -> impl Iterator<Item = Arc<PlacementOrder>> {
        self.documents().filter_map(|record| Some(Arc::clone(&record.placement.as_ref()?.0)))
    }

    /// Returns whether a tenant is published, and all nodes are to use the same versions of it and of its plan.
    pub fn is_settled(&self, tenant: &Tenant) -> bool {
        let plan = tenant.plan.as_ref().map(DocumentPath::plan);
        plan.into_iter().chain([DocumentPath::tenant(&tenant.id)]).all(|path| {
            self.active(&path).is_some()
                && self.versions_of(&path).is_some_and(|versions| versions.partial.is_empty())
        })
    }

    /// Returns whether a document may be, or be the plan of, a tenant whose primary is held or has moved.
    pub(in crate::history) fn concerns_a_move(&self, path: &DocumentPath) -> bool {
        if path.is_plan() {
            return self.placements().any(|order| order.is_moving_or_moved());
        }
        let recorded = self.document(path).and_then(|record| record.placement.as_ref());
        recorded.is_some_and(|recorded| recorded.0.is_moving_or_moved())
    }

    /// Takes all steps, or none if a tenant is gone or another step has come first. Returns whether it has taken them.
    pub(super) fn place(&mut self, steps: &[PlacementStep]) -> bool {
        let is_possible = |PlacementStep { previous, next }: &PlacementStep| {
            let known = self.placement(&next.tenant, &next.life);
            // `previous` is ahead of the history after a forced order.
            self.active(&DocumentPath::tenant(&next.tenant)).is_some()
                && known.is_none_or(|known| known == next || known <= previous && known < next)
        };
        if !steps.iter().all(is_possible) {
            return false;
        }
        for PlacementStep { next, .. } in steps {
            let Some(mut record) = self.document(&DocumentPath::tenant(&next.tenant)).cloned() else {
                continue;
            };
            record.modified = self.index;
            record.placement = Some(RecordedPlacement(Arc::new(next.clone())));
            self.put_document(record);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_routing::placement::Phase;

    use super::*;
    use crate::history::entry::Entry;
    use crate::history::testing::{Author, BOTH, GERMANY, append, founded, published};

    fn take(catalogue: &mut Catalogue, previous: &PlacementOrder, next: &PlacementOrder) -> bool {
        let entry = Entry::Placements(vec![PlacementStep { previous: previous.clone(), next: next.clone() }]);
        catalogue.apply(catalogue.index() + 1, &Entry::decode(&entry.encode()).unwrap()).is_ok()
    }

    #[test]
    fn hold_ends_either_in_a_move_or_in_its_expiry() {
        let root = Author::new(1);
        let held: PlacementOrder = "acme first 0 2 eu - held:5".parse().unwrap();
        let moved = held.moved("us".parse().unwrap(), None);
        let expired = held.in_phase(Phase::Expired);
        for [first, second] in [[&moved, &expired], [&expired, &moved]] {
            let mut catalogue = founded(&root);
            let taken = [&held, first, second, first].map(|next| take(&mut catalogue, &held, next));
            assert_eq!(taken, [true, true, false, true]);
            append(&mut catalogue, [published(vec![root.revise("acme", 2, [GERMANY, BOTH])])]);
            assert_eq!(catalogue.placement(&held.tenant, &held.life), Some(first));
            assert_eq!(catalogue.placement(&held.tenant, &"next".parse().unwrap()), None);
        }
    }

    #[test]
    fn unknown_tenant_gets_no_placement() {
        let order = "nobody first 0 0 eu - open".parse().unwrap();
        assert!(!take(&mut founded(&Author::new(1)), &order, &order));
    }
}
