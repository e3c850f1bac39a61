//! Caches which requests each published tenant *claims*, such as those for its hosts. A change can then be checked for
//! conflicts with other tenants without parsing all their documents.

use graticule_node_policy::document::{ClaimedRequests, Plans};
use graticule_node_policy::policy::{PlanName, TenantMatch};

use super::catalogue::Catalogue;
use super::document_path::DocumentPath;
use super::signature::{Signature, SignedDocument};

/// The claims and plans of the active tenants. It follows any catalogue, and parses only the documents that differ from
/// those that it has seen last.
#[derive(Debug, Default)]
pub struct ClaimIndex {
    /// The plans that the tenants were read with.
    plans: Plans,
    /// Ordered by path.
    tenants: Vec<IndexedTenant>,
}

#[derive(Debug)]
struct IndexedTenant {
    path: DocumentPath,
    /// Identifies the version.
    signature: Signature,
    plan: Option<PlanName>,
    /// `None` if the document is invalid.
    claimed: Option<ClaimedRequests>,
}

impl ClaimIndex {
    pub(super) fn follow(&mut self, catalogue: &Catalogue) {
        let plans = catalogue.plans();
        let keeps_claims = self.plans.have_claims_of(&plans);
        let mut active = catalogue.all_active().filter(|active| active.path.is_tenant()).peekable();
        let mut new = Vec::new();
        self.tenants.retain(|tenant| {
            new.extend(std::iter::from_fn(|| active.next_if(|active| active.path < tenant.path)));
            let is_reusable = tenant.claimed.is_some() && (keeps_claims || tenant.plan.is_none());
            is_reusable
                && active
                    .next_if(|active| active.path == tenant.path && active.signature == tenant.signature)
                    .is_some()
        });
        new.extend(active);
        if self.tenants.capacity() < self.tenants.len() + new.len() {
            self.tenants.reserve_exact(new.len() + (self.tenants.len() + new.len()) / 16);
        }
        let indexed = new.iter().map(|active| IndexedTenant::of(active, &plans));
        if new.len() > INSERTED_MAX {
            self.tenants.extend(indexed);
            self.tenants.sort_unstable_by(|one, other| one.path.cmp(&other.path));
        } else {
            for tenant in indexed {
                let at = self.tenants.partition_point(|other| other.path < tenant.path);
                self.tenants.insert(at, tenant);
            }
        }
        self.plans = plans;
    }

    /// Returns the number of active tenants.
    pub(super) fn len(&self) -> usize {
        self.tenants.len()
    }

    /// Returns whether the indexed claims are also those under other plans.
    pub(super) fn holds_with(&self, plans: &Plans) -> bool {
        self.plans.have_claims_of(plans)
    }

    /// Returns the tenants that may conflict with any of `claimed`, or lose requests to it.
    pub(super) fn neighbours<'i>(
        &'i self,
        claimed: &'i [ClaimedRequests],
    ) -> impl Iterator<Item = &'i DocumentPath> {
        let touches = |own: &ClaimedRequests| {
            claimed.len() > COMPARED_MAX || claimed.iter().any(|other| own.touch(other))
        };
        self.tenants
            .iter()
            .filter(move |tenant| tenant.claimed.as_ref().is_some_and(touches))
            .map(|tenant| &tenant.path)
    }

    /// Returns all claims of hosts, each with its tenant.
    pub(super) fn claims(&self) -> impl Iterator<Item = (&DocumentPath, &TenantMatch)> {
        self.tenants.iter().flat_map(|tenant| {
            tenant.claimed.iter().flat_map(ClaimedRequests::of_hosts).map(move |claim| (&tenant.path, claim))
        })
    }

    /// Returns the tenants that have one of `plans`.
    pub(super) fn tenants_of<'i>(&'i self, plans: &'i [PlanName]) -> impl Iterator<Item = &'i DocumentPath> {
        let has_one = |tenant: &&IndexedTenant| tenant.plan.as_ref().is_some_and(|plan| plans.contains(plan));
        self.tenants.iter().filter(has_one).map(|tenant| &tenant.path)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &DocumentPath> {
        self.tenants.iter().map(|tenant| &tenant.path)
    }
}

impl IndexedTenant {
    fn of(signed: &SignedDocument, plans: &Plans) -> Self {
        let document = signed.source().and_then(|source| plans.check_tenant(&source, None).0);
        Self {
            path: signed.path.clone(),
            signature: signed.signature,
            plan: document.as_ref().and_then(|document| document.plan().cloned()),
            claimed: document.map(|document| document.claimed_requests()),
        }
    }
}

/// Comparing more tenants than these with each of the others takes longer than parsing all.
const COMPARED_MAX: usize = 256;
/// Inserting more tenants than these one by one takes longer than sorting all.
const INSERTED_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, append, founded, immediate};

    #[test]
    fn index_has_the_active_versions_in_order_after_few_and_many_changes() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let mut index = ClaimIndex::default();
        let added = |id: &str| root.revise(id, 1, [BOTH, ""]);
        for revisions in [
            vec![added("zeta"), added("a")],
            (0..=INSERTED_MAX).map(|number| added(&format!("t{number}"))).collect(),
            vec![root.revise("acme", 2, [GERMANY, BOTH]), root.revise("t7", 3, ["", BOTH]), added("m")],
            vec![root.revise("zeta", 3, ["", BOTH])],
        ] {
            append(&mut catalogue, revisions.into_iter().map(immediate));
            index.follow(&catalogue);
            let active = catalogue.all_active().filter(|active| active.path.is_tenant());
            let expected: Vec<_> = active.map(|active| (&active.path, active.signature)).collect();
            let indexed: Vec<_> =
                index.tenants.iter().map(|tenant| (&tenant.path, tenant.signature)).collect();
            assert_eq!(indexed, expected);
        }
        assert_eq!(index.len(), INSERTED_MAX + 3);
    }
}
