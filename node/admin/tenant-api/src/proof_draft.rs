//! Drafts the change that marks a tenant's host as proven, once DNS records show that its customer owns the host.
//!
//! The same change takes the host from the other tenants that are served there.

use std::sync::Arc;

use crate::ownership::{Claimant, Holder, Observation, Obstacle, Verdict, new_token};
use graticule_node_consensus::history::{Change, ChangeRefusal, Revision};
use graticule_node_control::history::HistoryState;
use graticule_node_editing::set_proof;
use graticule_node_policy::document::{Plans, TenantDocument};
use graticule_node_policy::policy::{HostPattern, Policy, ProofState, TenantId};

use crate::draft::{NOTE_PREFIX, NextVersion, Signer, immediate_change};
use crate::resources::Latest;

/// An unproven claim, and the state that its proof applies to.
pub(super) struct ProofDraft<'p> {
    /// `None` if this node cannot sign.
    pub(super) signer: Option<&'p Signer>,
    pub(super) history: &'p HistoryState,
    pub(super) policy: &'p Policy,
    pub(super) tenant: &'p TenantId,
    pub(super) host: &'p HostPattern,
    /// Random bytes for the new TXT values of those who lose the host.
    pub(super) seed: &'p [u8; 16],
}

/// A tenant whose document the change replaces.
struct Party {
    latest: Latest,
    document: Arc<TenantDocument>,
}

impl ProofDraft<'_> {
    /// Returns the change; `None` if there is nothing to record.
    pub(super) fn change(&self, found: &Observation) -> Result<Option<Change>, Obstacle> {
        let plans = self.history.catalogue.plans();
        let Some(own) = self.party(self.tenant, &plans) else { return Ok(None) };
        let Some(proof) = own.document.proof(self.host).filter(|proof| !proof.state.is_final()) else {
            return Ok(None);
        };
        let claimant = self.claimant(&own);
        if proof.state.is_proven() {
            if !claimant.has_arrived(found) {
                return Ok(None);
            }
            return self
                .examined(vec![self.revise(&own, Some((proof.state.arrived(), &proof.token)))?])
                .map(Some);
        }
        // Only a claim that would get a free host is worth the search for those who have it.
        claimant.judge(proof, found, &[])?;
        let others = self.others(&plans);
        let holders: Vec<_> = others.iter().map(|other| self.holder(other)).collect();
        let proven = match claimant.judge(proof, found, &holders)? {
            Verdict::Proven(state) => Some((state, &*proof.token)),
            Verdict::Exempt => None,
        };
        let mut revisions = vec![self.revise(&own, proven)?];
        for other in &others {
            // The TXT record with which it has once proven the host must not take it back.
            let token = new_token(self.seed, &other.document, self.host);
            revisions.push(self.revise(other, Some((ProofState::Lost, &token)))?);
        }
        self.examined(revisions).map(Some)
    }

    fn examined(&self, revisions: Vec<Revision>) -> Result<Change, Obstacle> {
        let mut change = immediate_change(format!("{NOTE_PREFIX}proof by DNS"), revisions);
        match self.signer()?.examine(&self.history.catalogue, &self.policy.fleet.mesh, &mut change) {
            Ok(()) => Ok(change),
            Err(ChangeRefusal::Conflict(_)) => Err(Obstacle::Taken),
            Err(ChangeRefusal::Signature(_)) => {
                Err(Obstacle::CannotRecord("this node's signer may not change a tenant that claims the host"))
            }
            Err(ChangeRefusal::Invalid(_)) => Err(INVALID),
        }
    }

    fn party(&self, tenant: &TenantId, plans: &Plans) -> Option<Party> {
        let latest = Latest::of(&self.history.catalogue, tenant);
        Some(Party { document: latest.checked(tenant, plans).ok()?, latest })
    }

    /// Returns the other tenants that are served at the host.
    fn others(&self, plans: &Plans) -> Vec<Party> {
        let others = self.policy.tenants.iter().filter(|other| {
            other.claims.iter().any(|claim| claim.host.as_ref() == Some(self.host))
                && other.id != *self.tenant
        });
        // The policy can be older than the history.
        let still_has_it = |other: &Party| {
            other.document.hosts().iter().any(|claimed| {
                claimed.host == *self.host
                    && claimed.proof.as_ref().is_none_or(|proof| proof.state.is_proven())
            })
        };
        // If there are more, the host is one of a plan.
        others
            .take(HOLDERS_MAX)
            .filter_map(|other| self.party(&other.id, plans))
            .filter(still_has_it)
            .collect()
    }

    fn claimant(&self, party: &Party) -> Claimant {
        let life = party.latest.continued_life(party.document.id(), self.policy).unwrap_or_default();
        Claimant::of(&party.document, &life, self.policy.fleet.dns.as_ref())
    }

    fn holder(&self, party: &Party) -> Holder {
        let is_of_plan =
            party.document.hosts().iter().any(|claimed| claimed.is_inherited && claimed.host == *self.host);
        Holder { claimant: self.claimant(party), is_protected: is_of_plan || !party.latest.is_managed() }
    }

    fn revise(&self, party: &Party, proof: Option<(ProofState, &str)>) -> Result<Revision, Obstacle> {
        let latest = &party.latest;
        if !latest.is_managed() {
            return Err(Obstacle::CannotRecord(
                "the tenant is from a file, whose `proofs` only an operator changes",
            ));
        }
        if latest.is_mixed {
            return Err(Obstacle::CannotRecord("a change of a tenant that claims the host is halted"));
        }
        if latest.rollout.is_some() {
            return Err(Obstacle::NotRecorded);
        }
        let mut document = latest.document().ok().flatten().ok_or(INVALID)?;
        set_proof(&mut document, self.host, proof);
        let tenant = party.document.id();
        let life = latest.continued_life(tenant, self.policy);
        let next = NextVersion { tenant, document: Some(&document), life: life.as_ref(), nonce: None };
        self.signer()?.revise(&self.history.catalogue, &self.policy.fleet.mesh, &next).map_err(|_| INVALID)
    }

    fn signer(&self) -> Result<&Signer, Obstacle> {
        self.signer.ok_or(Obstacle::NotRecorded)
    }
}

const INVALID: Obstacle =
    Obstacle::CannotRecord("the history refuses the document of a tenant that claims the host");
const HOLDERS_MAX: usize = 256;
