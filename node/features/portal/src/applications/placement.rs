//! Decides which nodes a file of names is offered to, and when this node deletes its own copy.
//!
//! The file has the texts that people have entered in one tenant's portal. It belongs on the tenant's *keepers*: two or three
//! live nodes in the regions that may have all of the tenant's data. Any other node hands its copy over to them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, View};
use graticule_node_control::regional::permits_all_data;
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::{Digest, Policy};
use graticule_node_portal_core::keepers::{self, COPIES};
use tokio::time::Instant;

use super::store::{Files, NameStore, Owner};

/// The live nodes that may have the names of a tenant.
#[derive(Debug)]
pub(super) struct Candidates {
    pub(super) role: Role,
    /// The keepers other than this node.
    pub(super) keepers: Vec<NodeName>,
    /// The other nodes that would be next.
    pub(super) spares: Vec<NodeName>,
    /// Changes with the keepers, and when one restarts, perhaps with an empty disk.
    identity: Digest,
}

/// What this node is for the names of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Keeper,
    /// It keeps names only until the keepers have them.
    Permitted,
    Forbidden,
}

/// A version of a file that other nodes should have.
#[derive(Debug)]
pub(super) struct Placement {
    pub(super) owner: Owner,
    pub(super) digest: Digest,
    pub(super) candidates: Candidates,
    pins: u64,
}

/// The responses to the offers of a [`Placement`].
#[derive(Debug, Default)]
pub(super) struct Receipts {
    /// The number of other nodes that have saved it.
    pub(super) saved: usize,
    pub(super) failed_keepers: Vec<NodeName>,
}

impl Candidates {
    /// Returns `None` if the tenant is not in force with this life. Its names then stay where they are until it is erased.
    pub(super) fn of(store: &NameStore, policy: &Policy, view: &View, owner: &Owner) -> Option<Self> {
        let tenant = owner.find(policy)?;
        let mut nodes: Vec<_> =
            view.live().filter(|node| permits_all_data(policy, tenant, &node.region)).collect();
        let count = keepers::rank(owner.tenant.as_str(), &mut nodes, |node| {
            (node.node.as_str(), node.region.as_str())
        });
        let (keepers, spares) = nodes.split_at(count);
        let role = if !permits_all_data(policy, tenant, &store.peers.region) {
            Role::Forbidden
        } else if keepers.len() < COPIES || keepers.iter().any(|keeper| keeper.node == store.peers.node) {
            Role::Keeper
        } else {
            Role::Permitted
        };
        let runs = keepers
            .iter()
            .map(|keeper| Canonical::default().text(keeper.node.as_str()).number(keeper.generation.0));
        let identity = Canonical::default().list(runs).digest();
        let [keepers, spares] = [keepers, spares].map(|nodes| {
            let others = nodes.iter().filter(|other| other.node != store.peers.node);
            others.take(SPARES_MAX).map(|other| other.node.clone()).collect()
        });
        Some(Self { role, keepers, spares, identity })
    }

    /// Returns whether there are enough copies in permitted regions if `saved` other nodes have one.
    pub(super) fn is_enough(&self, saved: usize) -> bool {
        let own = usize::from(self.role != Role::Forbidden);
        own + saved >= (own + self.keepers.len()).clamp(1, COPIES)
    }
}

impl Placement {
    fn identity(&self) -> Digest {
        Canonical::default().bytes(&self.digest.0).bytes(&self.candidates.identity.0).digest()
    }
}

impl Files<'_> {
    pub(super) fn placement(&self, owner: &Owner, policy: &Policy, view: &View) -> Option<Placement> {
        let slot = self.slots.get(owner)?;
        let candidates = Candidates::of(self.store, policy, view, owner)?;
        Some(Placement { owner: owner.clone(), digest: slot.digest, candidates, pins: slot.pins })
    }

    /// Returns the files that a keeper may lack, or that this node should not keep. Those that keep failing come last.
    pub(super) fn unsettled(&self) -> Vec<Placement> {
        let policy = Arc::clone(&self.store.shared.snapshot().policy);
        let view = Arc::clone(&self.store.peers.view.borrow());
        let mut found = Vec::new();
        for (owner, slot) in &*self.slots {
            if let Some(placement) = self.placement(owner, &policy, &view)
                && (placement.candidates.role != Role::Keeper || slot.settled != Some(placement.identity()))
            {
                found.push((slot.failures, placement));
            }
        }
        found.sort_by_key(|(failures, _)| *failures);
        found.into_iter().take(ROUND_FILES_MAX).map(|(_, placement)| placement).collect()
    }

    /// Records the responses, and deletes a file that has been handed over. Returns whether nothing has failed.
    pub(super) fn settle(
        &mut self,
        placement: &Placement,
        receipts: &Receipts,
        now: Instant,
    ) -> io::Result<bool> {
        let Placement { owner, candidates, .. } = placement;
        let Some(slot) = self.slots.get_mut(owner) else { return Ok(true) };
        let is_forbidden = candidates.role == Role::Forbidden;
        slot.forbidden_since = is_forbidden.then(|| slot.forbidden_since.unwrap_or(now));
        let is_done = if is_forbidden {
            candidates.is_enough(receipts.saved)
        } else {
            receipts.failed_keepers.is_empty()
        };
        let is_overdue =
            slot.forbidden_since.is_some_and(|since| now.duration_since(since) >= HANDOVER_TIME_MAX);
        slot.failures = if is_done { 0 } else { slot.failures.saturating_add(1) };
        slot.settled = (is_done && candidates.role == Role::Keeper).then(|| placement.identity());
        if candidates.role == Role::Keeper {
            return Ok(is_done);
        }
        if slot.pins != placement.pins || !is_done && !is_overdue {
            return Ok(false);
        }
        if !is_done {
            tracing::warn!(tenant = %owner.tenant, "deleting the names of a portal that its new regions have not taken over");
        }
        self.remove(owner).map(|()| true)
    }
}

/// The nodes after the keepers that are asked for names, and that get them while a keeper fails.
const SPARES_MAX: usize = 5;
const ROUND_FILES_MAX: usize = 1_024;
/// How long a region that has lost its permission tries to hand over, before it deletes the names anyway.
const HANDOVER_TIME_MAX: Duration = Duration::from_hours(1);
