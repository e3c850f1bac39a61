//! What the task that erases tenants shares with the tasks that own their data.

use std::sync::Arc;

use graticule_node_consensus::history::Erasures;
use graticule_node_policy::policy::{Life, Policy};
use tokio::sync::watch;

use crate::NodeState;

/// The erasures that the history demands, and which of them this node has carried out.
#[derive(Debug, Default)]
pub struct ErasureControl {
    /// Those of the history. A successor is here before it is in any policy.
    pub known: watch::Sender<Erasures>,
    pub progress: watch::Sender<ErasureProgress>,
}

/// Which erasures this node has completed, and why the others are still pending.
#[derive(Debug, Clone, Default)]
pub struct ErasureProgress {
    /// The erasures of which nothing is left here.
    pub done: Erasures,
    /// Why the last attempt at the others has failed.
    pub failure: Option<String>,
}

/// Tells whether stored data belongs to an erased tenant. It does not know tenants that reuse an id after this value was
/// created, so apply it only to data that existed before then.
#[derive(Debug)]
pub struct ErasedLives {
    erasures: Erasures,
    policy: Arc<Policy>,
}

impl NodeState {
    pub fn erased_lives(&self) -> ErasedLives {
        let policy = Arc::clone(&self.snapshot().policy);
        ErasedLives { erasures: self.erasure.erasures(), policy }
    }
}

impl ErasureControl {
    pub fn erasures(&self) -> Erasures {
        self.known.borrow().clone()
    }
}

impl ErasedLives {
    pub fn covers(&self, id: &str, life: &Life) -> bool {
        self.erasures.covers(id, life)
            && id.parse().is_ok_and(|id| self.policy.tenant_in_life(&id, life).is_none())
    }

    /// Returns whether an id was erased, and no tenant has it now.
    pub fn covers_id(&self, id: &str) -> bool {
        self.erasures.get(id).is_some() && id.parse().is_ok_and(|id| self.policy.tenant_by_id(&id).is_none())
    }
}
