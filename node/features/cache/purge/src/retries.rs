//! Repeats purges whose tokens nodes have rejected, until they confirm them or can no longer have the responses.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_cache_core::Purge;
use graticule_node_control::peer_calls::{Audience, Deadline, Pace};
use graticule_node_policy::policy::TenantId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Purger;
use crate::order::Order;

/// The purges that nodes have refused.
#[derive(Default)]
pub(super) struct PurgeRetries {
    queues: Mutex<BTreeMap<NodeName, Queue>>,
    added: Notify,
}

#[derive(Default)]
struct Queue(VecDeque<Pending>);

struct Pending {
    order: Order,
    expires: Moment,
}

impl fmt::Debug for PurgeRetries {
    /// Omits the orders, which contain tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PurgeRetries").finish_non_exhaustive()
    }
}

impl PurgeRetries {
    pub(super) fn add(&self, node: &NodeName, order: Order, expires: Moment) {
        self.queues.lock().entry(node.clone()).or_default().push(Pending { order, expires });
        self.added.notify_one();
    }

    /// Drops the purges of erased tenants. A node drops their responses when it learns of their removal.
    pub(crate) fn forget(&self, is_erased: impl Fn(&TenantId) -> bool) {
        for queue in self.queues.lock().values_mut() {
            queue.0.retain(|pending| !is_erased(&pending.order.tenant));
        }
    }
}

impl Queue {
    /// Too many purges of a tenant become one purge of everything.
    fn push(&mut self, mut new: Pending) {
        let is_of_tenant = |pending: &Pending| pending.order.tenant == new.order.tenant;
        if self.0.iter().filter(|pending| is_of_tenant(pending)).count() >= TENANT_PURGES_MAX {
            self.0.retain(|pending| !is_of_tenant(pending));
            new.order.purge = Purge::All;
        }
        self.0.push_back(new);
    }
}

/// Never ends.
pub(super) async fn retry(purger: &Purger) {
    let retries = &purger.retries;
    loop {
        let nodes: Vec<_> = {
            let mut queues = retries.queues.lock();
            queues.retain(|_, queue| !queue.0.is_empty());
            purger
                .shared
                .cache
                .pending_purges
                .store(queues.values().map(|queue| queue.0.len()).sum(), Ordering::Relaxed);
            queues.keys().cloned().collect()
        };
        if nodes.is_empty() {
            retries.added.notified().await;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let retry = |node| async move {
                retry_at(purger, &node).await;
                Ok(())
            };
            purger.peers.ask_all(Audience::Nodes(nodes), Pace::AllAtOnce, Deadline::PerCall, retry).await;
        }
    }
}

/// Sends batches until one has a failure. Failed purges go to the end, so that one with a rejected token blocks no other.
async fn retry_at(purger: &Purger, node: &NodeName) {
    loop {
        let batch: Vec<_> = {
            let mut queues = purger.retries.queues.lock();
            let queue = &mut queues.entry(node.clone()).or_default().0;
            queue.drain(..queue.len().min(BATCH_PURGES_MAX)).collect()
        };
        let is_last = batch.len() < BATCH_PURGES_MAX;
        let sending = batch.into_iter().map(|pending| async move {
            // A restart may have preceded the purge without this node knowing, so the new run gets it too.
            let is_settled =
                purger.world.clock.now() >= pending.expires || pending.order.send(purger, node).await.is_ok();
            (!is_settled).then_some(pending)
        });
        let failed: Vec<_> = join_all(sending).await.into_iter().flatten().collect();
        if is_last || !failed.is_empty() {
            return purger.retries.queues.lock().entry(node.clone()).or_default().0.extend(failed);
        }
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const BATCH_PURGES_MAX: usize = 16;
/// For each node.
const TENANT_PURGES_MAX: usize = 64;
