//! What the task that erases tenants shares with the tasks that own their data.

use std::sync::Arc;

use graticule_node_consensus::history::Erasures;
use graticule_node_policy::policy::{Life, Policy};
use graticule_node_runtime::task::Background;
use tokio::sync::{Mutex, mpsc, oneshot, watch};

use crate::NodeState;

#[derive(Debug, Default)]
pub struct ErasureControl {
    /// Those of the history. A successor is here before it is in any policy.
    pub known: watch::Sender<Erasures>,
    pub progress: watch::Sender<ErasureProgress>,
    /// The orders for the owners of files.
    pub history: ErasureOrders,
    pub key_uses: ErasureOrders,
    pub quotas: ErasureOrders,
    pub symptoms: ErasureOrders,
}

/// How far this node has got.
#[derive(Debug, Clone, Default)]
pub struct ErasureProgress {
    /// The erasures of which nothing is left here.
    pub done: Erasures,
    /// Why the last attempt at the others has failed.
    pub failure: Option<String>,
}

/// The queue of a task that owns a file.
#[derive(Debug)]
pub struct ErasureOrders {
    sender: mpsc::Sender<ErasureOrder>,
    receiver: Mutex<mpsc::Receiver<ErasureOrder>>,
}

/// Asks for a file without any data of the tenants that are erased by now.
#[derive(Debug)]
pub struct ErasureOrder {
    /// A thread with a low priority that nothing else waits for.
    pub thread: Arc<Background>,
    reply: oneshot::Sender<Result<(), String>>,
}

/// Tells the data of erased tenants from that of all others. It does not know later successors, so it is valid only
/// for data that is older than itself.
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

impl Default for ErasureOrders {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        Self { sender, receiver: Mutex::new(receiver) }
    }
}

impl ErasureOrders {
    /// Returns when the owner has erased. The error is for the operator.
    pub async fn order(&self, thread: &Arc<Background>) -> Result<(), String> {
        let (reply, result) = oneshot::channel();
        // The receiver lives as long as the sender.
        drop(self.sender.send(ErasureOrder { thread: Arc::clone(thread), reply }).await);
        result.await.map_err(|_| "this node is stopping")?
    }

    /// Waits for the next order. No order is lost if the future is dropped.
    pub async fn next(&self) -> ErasureOrder {
        let order = self.receiver.lock().await.recv().await;
        match order {
            Some(order) => order,
            None => std::future::pending().await,
        }
    }
}

impl ErasureOrder {
    pub fn finish(self, result: Result<(), String>) {
        // The node may be stopping.
        drop(self.reply.send(result));
    }
}
