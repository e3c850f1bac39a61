//! Remembers which requests the published tenants claim, so that a change is checked without parsing all of them.

use graticule_node_policy::document::{ClaimedRequests, Plans};
use graticule_node_policy::policy::PlanName;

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
        let mut known = std::mem::take(&mut self.tenants).into_iter().peekable();
        self.tenants.reserve(known.len());
        for active in catalogue.all_active().filter(|active| active.path.is_tenant()) {
            while known.next_if(|tenant| tenant.path < active.path).is_some() {}
            let same = known.next_if(|tenant| tenant.path == active.path).filter(|tenant| {
                tenant.signature == active.signature
                    && tenant.claimed.is_some()
                    && (keeps_claims || tenant.plan.is_none())
            });
            self.tenants.push(same.unwrap_or_else(|| IndexedTenant::of(active, &plans)));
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
