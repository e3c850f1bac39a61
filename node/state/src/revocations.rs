//! Counts the requests that workers have revoked, and passes them the orders of operators to disconnect a tenant.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use graticule_node_base::Revocation;
use graticule_node_policy::policy::{ConsumerName, TenantId};
use tokio::sync::{mpsc, oneshot};

#[derive(Debug, Default)]
pub struct Revocations {
    counts: [AtomicU64; Revocation::ALL.len()],
    workers: Mutex<Vec<mpsc::Sender<DisconnectOrder>>>,
}

/// The requests and connections that an operator wants to end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disconnection {
    pub tenant: TenantId,
    /// `None` for all consumers, and anonymous clients.
    pub consumer: Option<ConsumerName>,
}

/// A [`Disconnection`] for one worker.
#[derive(Debug)]
pub struct DisconnectOrder {
    pub disconnection: Disconnection,
    /// Receives the number of requests of its own clients that the worker has revoked.
    pub done: oneshot::Sender<u64>,
}

impl Revocations {
    pub fn count(&self, cause: Revocation) {
        self.counts[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the label of each cause with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Revocation::ALL
            .into_iter()
            .map(|cause| (cause.label(), self.counts[cause as usize].load(Ordering::Relaxed)))
    }

    /// Adds a worker, which must carry out the orders that it receives.
    pub fn subscribe(&self) -> mpsc::Receiver<DisconnectOrder> {
        let (sender, receiver) = mpsc::channel(ORDERS_MAX);
        self.workers().push(sender);
        receiver
    }

    /// Returns when every worker has revoked the requests, with the number of those whose edge this node is.
    pub async fn disconnect(&self, disconnection: &Disconnection) -> u64 {
        let workers = self.workers().clone();
        let mut replies = Vec::new();
        for worker in workers {
            let (done, reply) = oneshot::channel();
            // A worker that has stopped has no requests, and its reply fails.
            drop(worker.send(DisconnectOrder { disconnection: disconnection.clone(), done }).await);
            replies.push(reply);
        }
        let mut revoked = 0;
        for reply in replies {
            revoked += reply.await.unwrap_or_default();
        }
        revoked
    }

    fn workers(&self) -> MutexGuard<'_, Vec<mpsc::Sender<DisconnectOrder>>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The orders that wait for one worker. Further callers wait for a place.
const ORDERS_MAX: usize = 16;
