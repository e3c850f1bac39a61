//! Lets the control runtime have all workers end, count or sample their requests in flight. It also counts *revocations*:
//! requests that were ended in flight, for example because new rules forbid them.

use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_base::Revocation;
use graticule_node_mesh::shutdown::AwaitedRequests;
use graticule_node_policy::document::changes::MovingTenants;
use graticule_node_policy::policy::{ConsumerName, TenantId};
use graticule_node_routing::demand::FailoverSample;
use parking_lot::{Mutex, MutexGuard};
use strum::VariantArray;
use tokio::sync::{mpsc, oneshot};

/// The number of revoked requests by cause, and a channel to each worker for `ReviewOrder`s.
#[derive(Debug, Default)]
pub struct Revocations {
    counts: [AtomicU64; Revocation::VARIANTS.len()],
    workers: Mutex<Vec<mpsc::Sender<ReviewOrder>>>,
}

/// The requests and connections that an operator wants to end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disconnection {
    pub tenant: TenantId,
    /// `None` for all consumers, and anonymous clients.
    pub consumer: Option<ConsumerName>,
}

/// What a worker does with its requests in flight.
#[derive(Debug, Clone)]
pub enum ReviewTask {
    /// It revokes them, and counts those of its own clients.
    Disconnect(Disconnection),
    CountWrites(TenantId),
    CountHeldWrites(MovingTenants),
    CountAwaited(AwaitedRequests),
    SampleFailover(mpsc::Sender<Vec<FailoverSample>>),
}

/// A task for one worker.
#[derive(Debug)]
pub struct ReviewOrder {
    pub task: ReviewTask,
    /// Receives the worker's count.
    pub done: oneshot::Sender<u64>,
}

impl Revocations {
    pub fn count(&self, cause: Revocation) {
        self.counts[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the label of each cause with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Revocation::VARIANTS
            .iter()
            .map(|&cause| (cause.into_str(), self.counts[cause as usize].load(Ordering::Relaxed)))
    }

    /// Adds a worker, which must carry out the orders that it receives.
    pub fn subscribe(&self) -> mpsc::Receiver<ReviewOrder> {
        let (sender, receiver) = mpsc::channel(ORDERS_MAX);
        self.workers().push(sender);
        receiver
    }

    /// Returns when every worker has revoked the requests, with the number of those whose edge this node is.
    pub async fn disconnect(&self, disconnection: &Disconnection) -> u64 {
        self.order(ReviewTask::Disconnect(disconnection.clone())).await
    }

    /// Returns the number of a tenant's writes that this node has admitted to its backends, and that have not ended.
    ///
    /// If the snapshot had a hold before the call, no further write starts while that lasts: on a worker, checking the
    /// snapshot and marking a write are one step, which comes before or after the count.
    pub async fn writes_in_flight(&self, tenant: &TenantId) -> u64 {
        self.order(ReviewTask::CountWrites(tenant.clone())).await
    }

    /// Like [`writes_in_flight`](Self::writes_in_flight), for all tenants whose writes a move holds.
    pub async fn held_writes_in_flight(&self, tenants: MovingTenants) -> u64 {
        self.order(ReviewTask::CountHeldWrites(tenants)).await
    }

    /// Returns the number of requests for which a restart waits.
    pub async fn awaited(&self, awaited: AwaitedRequests) -> u64 {
        self.order(ReviewTask::CountAwaited(awaited)).await
    }

    /// Returns each worker's samples of its requests at pools.
    pub async fn sample_failover(&self) -> Vec<Vec<FailoverSample>> {
        let (sender, mut receiver) = mpsc::channel(self.workers().len().max(1));
        self.order(ReviewTask::SampleFailover(sender)).await;
        std::iter::from_fn(|| receiver.try_recv().ok()).collect()
    }

    /// Returns the sum of the workers' counts.
    async fn order(&self, task: ReviewTask) -> u64 {
        let workers = self.workers().clone();
        let mut replies = Vec::new();
        for worker in workers {
            let (done, reply) = oneshot::channel();
            // A worker that has stopped has no requests, and its reply fails.
            drop(worker.send(ReviewOrder { task: task.clone(), done }).await);
            replies.push(reply);
        }
        let mut sum = 0;
        for reply in replies {
            sum += reply.await.unwrap_or_default();
        }
        sum
    }

    fn workers(&self) -> MutexGuard<'_, Vec<mpsc::Sender<ReviewOrder>>> {
        self.workers.lock()
    }
}

/// The orders that wait for one worker. Further callers wait for a place.
const ORDERS_MAX: usize = 16;
