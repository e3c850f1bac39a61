//! The counts for evidence of residency, on their way from the workers to the node's chain of records.
//!
//! The recorder asks, and every worker answers. So the recorder knows up to which moment it has all counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use graticule_node_policy::policy::{ClientCountry, ModelTarget, Policy, Tenant};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The queue in which workers hand their counts to the recorder of evidence. Requests never take its locks: workers do, about
/// once a second.
#[derive(Debug)]
pub struct EvidenceQueue {
    /// The number of the last round that the recorder has begun.
    asked: watch::Sender<u64>,
    /// For each worker, the last round that it has answered.
    answered: watch::Sender<Vec<u64>>,
    batch: Mutex<TallyBatch>,
    /// Whether the last attempt to save counts or to sign a record has failed.
    pub is_failing: AtomicBool,
    /// The records that this process has signed.
    pub records: AtomicU64,
    /// Those of them that report lost time or lost counts.
    pub gaps: AtomicU64,
}

/// The counts that workers have handed over, and that the recorder has not taken yet.
#[derive(Debug, Default)]
pub struct TallyBatch {
    pub tallies: Vec<Tally>,
    /// Whether a worker has discarded counts.
    pub has_loss: bool,
}

/// What one worker has done under one rule of one version of a tenant.
#[derive(Debug)]
pub struct Tally {
    /// The documents that the tenant was resolved with.
    pub policy: Arc<Policy>,
    pub tenant: Arc<Tenant>,
    pub rule: AppliedRule,
    /// Indexed by [`Handling`].
    pub counts: [u64; Handling::COUNT],
    pub model_calls: Vec<(ModelTarget, u64)>,
    /// The requests and connections that have not ended yet.
    pub open: u64,
}

/// The ways in which a node handles a request or a connection. Each is counted when it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handling {
    /// It has decrypted the request of a client, whatever has followed.
    Decrypted,
    /// It has read the request of a client that has not used TLS.
    Cleartext,
    /// In addition to either, a trusted proxy has read the request first, and may have ended the client's TLS.
    Proxied,
    /// It has read a request that another node has relayed, whatever has followed.
    Received,
    /// It has sent a request on to another node.
    Relayed,
    /// It has given a request to a pool, a model, the portal or the cache of its own region.
    Served,
    /// It has responded with a redirect or a fixed response.
    Answered,
    Refused,
    CacheHit,
    /// It has passed a connection on to another node without reading it.
    ConnectionForwarded,
    /// It has given the connection of a TCP or TLS service to a pool of its own region.
    ConnectionServed,
    /// It has written a line of its access log, or of its log of calls.
    Logged,
    /// It has queued a line for the collector of logs.
    LogExported,
    /// It has queued a span for the collector of traces.
    SpanExported,
}

/// The residency rule of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AppliedRule {
    /// The node has not read the path, or has refused the request before it has selected a rule.
    Unmatched,
    /// The request is for the portal, to which all rules apply at once.
    Portal,
    Matched {
        /// The position in [`routes`](graticule_node_policy::policy::TenantSettings::routes); `None` for the tenant's
        /// general rules.
        route: Option<u16>,
        client: ClientRule,
    },
}

/// The part of a route's rules that applies to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientRule {
    /// No rule names the client's country.
    General,
    /// The position in [`by_client`](graticule_node_policy::policy::Residency::by_client).
    Listed(u16),
    /// The rules depend on the client's country, which is unknown.
    Unlocated,
}

impl EvidenceQueue {
    pub fn new(workers: usize) -> Self {
        Self {
            asked: watch::Sender::new(0),
            answered: watch::Sender::new(vec![0; workers]),
            batch: Mutex::default(),
            is_failing: AtomicBool::new(false),
            records: AtomicU64::new(0),
            gaps: AtomicU64::new(0),
        }
    }

    /// Asks all workers for their counts, and returns when each has handed over what it had at the call.
    pub async fn collect(&self) {
        self.asked.send_modify(|round| *round += 1);
        let round = *self.asked.borrow();
        let mut answered = self.answered.subscribe();
        // Cannot fail, because `self` holds the sender.
        drop(answered.wait_for(|rounds| rounds.iter().all(|answered| *answered >= round)).await);
    }

    /// Returns the numbers of the rounds that a worker has to answer.
    pub fn rounds(&self) -> watch::Receiver<u64> {
        self.asked.subscribe()
    }

    /// Hands over the counts of a worker. One that stops answers the round `u64::MAX`, and thereby all later ones.
    pub fn answer(&self, worker: usize, round: u64, mut more: TallyBatch) {
        let mut batch = self.batch.lock();
        batch.tallies.append(&mut more.tallies);
        batch.has_loss |= more.has_loss;
        drop(batch);
        self.answered.send_modify(|rounds| {
            if let Some(answered) = rounds.get_mut(worker) {
                *answered = round.max(*answered);
            }
        });
    }

    /// Counts calls that this node logs for an edge. No worker sees them, and all rules apply to them as to the portal.
    pub fn count_forwarded_calls(&self, policy: &Arc<Policy>, tenant: &Arc<Tenant>, calls: u64) {
        let mut batch = self.batch.lock();
        let rule = AppliedRule::Portal;
        let is_same = |tally: &&mut Tally| tally.rule == rule && Arc::ptr_eq(&tally.tenant, tenant);
        if let Some(tally) = batch.tallies.iter_mut().find(is_same) {
            tally.counts[Handling::Logged as usize] += calls;
            return;
        }
        let mut counts = [0; Handling::COUNT];
        counts[Handling::Logged as usize] = calls;
        let (policy, tenant) = (Arc::clone(policy), Arc::clone(tenant));
        batch.tallies.push(Tally { policy, tenant, rule, counts, model_calls: Vec::new(), open: 0 });
    }

    /// Takes what has been handed over.
    pub fn take(&self) -> TallyBatch {
        std::mem::take(&mut *self.batch.lock())
    }
}

impl Handling {
    pub const COUNT: usize = Self::SpanExported as usize + 1;
}

impl Tally {
    pub fn count(&self, handling: Handling) -> u64 {
        self.counts[handling as usize]
    }
}

impl AppliedRule {
    /// Returns the rule for a normalized path, and for a client that was located as far as the tenant's rules need.
    #[inline]
    pub fn of(tenant: &Tenant, path: &str, client: ClientCountry) -> Self {
        let route = tenant.route_for(path).and_then(|at| Some((at, tenant.routes.get(at)?)));
        let by_client = &route.map_or(&tenant.residency, |(_, route)| &route.residency).by_client;
        let client = match client {
            _ if by_client.is_empty() => ClientRule::General,
            ClientCountry::NotAsked => return Self::Unmatched,
            ClientCountry::Unknown => ClientRule::Unlocated,
            ClientCountry::Known(country) => {
                let listed = by_client.iter().position(|(countries, _)| countries.contains(country));
                listed.map_or(ClientRule::General, |at| ClientRule::Listed(at as u16))
            }
        };
        Self::Matched { route: route.map(|(at, _)| at as u16), client }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn round_ends_when_every_worker_has_answered_it_or_has_stopped() {
        let queue = EvidenceQueue::new(2);
        queue.answer(0, u64::MAX, TallyBatch::default());
        for round in [1, 2] {
            let mut collecting = pin!(queue.collect());
            assert_eq!(collecting.as_mut().now_or_never(), None);
            assert_eq!(*queue.rounds().borrow(), round);
            queue.answer(1, round - 1, TallyBatch::default());
            assert_eq!(collecting.as_mut().now_or_never(), None, "that is the answer to an earlier round");
            queue.answer(1, round, TallyBatch::default());
            assert_eq!(collecting.now_or_never(), Some(()));
        }
    }

    #[test]
    fn loss_of_one_worker_is_reported_once() {
        let queue = EvidenceQueue::new(2);
        queue.answer(0, 1, TallyBatch { tallies: Vec::new(), has_loss: true });
        queue.answer(1, 1, TallyBatch::default());
        assert_eq!([queue.take().has_loss, queue.take().has_loss], [true, false]);
    }
}
