//! Collects the finished calls of a worker, and sends them to the call log in batches.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_policy::policy::{
    ClientCountry, ConsumerName, Inherited, Life, OpenApi, Policy, TenantId, TenantIndex,
};
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

/// The calls of one worker that the call log does not have yet. It never blocks, and allocates once for each batch.
#[derive(Debug)]
pub struct CallBuffer {
    batch: RefCell<CallBatch>,
    batches: Sender<CallBatch>,
}

/// A request of a tenant with a portal that has ended. Its indexes belong to the policy that it was decided with.
#[derive(Debug, Clone)]
pub struct FinishedCall {
    pub tenant: TenantIndex,
    /// The position in the tenant's `routes` of the one whose residency rules have applied.
    pub route: Option<u16>,
    pub client: ClientCountry,
    pub consumer: Option<ConsumerName>,
    /// The fingerprint of the generated API key that the client has presented, even if that is not valid.
    pub key: Option<u64>,
    pub api: Option<Inherited<OpenApi>>,
    /// The position of the operation in the description of `api`.
    pub operation: Option<u32>,
    /// `None` if the region of the edge is not in this node's fleet document.
    pub receiving: Option<RegionIndex>,
    /// `None` if the request was not sent anywhere.
    pub serving: Option<RegionIndex>,
    pub ended: Moment,
    /// The time until the head of the response.
    pub latency_us: u64,
    /// The time until the end of the response.
    pub duration_us: u64,
    /// `None` if the client has left before there was a response.
    pub status: Option<u16>,
    pub reason: Option<Reason>,
    /// More about a refusal. It has nothing that the client has chosen.
    pub detail: Option<Box<str>>,
    pub is_cached: bool,
    /// Whether this node may not record it, and sends it to one that may.
    pub is_forwarded: bool,
}

/// Calls of one worker, in the order in which they have ended.
#[derive(Debug, Default)]
pub struct CallBatch {
    entries: Vec<Entry>,
    /// The method and the request id of each entry.
    text: Vec<u8>,
    policies: Vec<Arc<Policy>>,
    /// The number of earlier calls of each tenant that were dropped because the queue was full.
    pub lost: BTreeMap<(TenantId, Life), u64>,
}

/// A call with what its batch holds for it.
#[derive(Debug, Clone, Copy)]
pub struct BatchedCall<'b> {
    pub call: &'b FinishedCall,
    pub policy: &'b Arc<Policy>,
    pub method: &'b [u8],
    pub request_id: &'b [u8],
}

#[derive(Debug)]
struct Entry {
    call: FinishedCall,
    policy: u16,
    text_start: u16,
    method_bytes: u8,
    request_id_bytes: u8,
}

impl CallBuffer {
    pub fn new(batches: Sender<CallBatch>) -> Self {
        Self { batch: RefCell::default(), batches }
    }

    /// Adds a call that was decided with `policy`. Texts that exceed their limits are shortened.
    #[inline]
    pub fn push(&self, policy: &Arc<Policy>, call: FinishedCall, method: &[u8], request_id: &[u8]) {
        let batch = &mut *self.batch.borrow_mut();
        if batch.entries.is_empty() {
            batch.entries.reserve_exact(CALLS_MAX);
            batch.text.reserve_exact(TEXT_BYTES_MAX);
        }
        if !batch.policies.last().is_some_and(|last| Arc::ptr_eq(last, policy)) {
            batch.policies.push(Arc::clone(policy));
        }
        let method = &method[..method.len().min(METHOD_BYTES_MAX)];
        let request_id = &request_id[..request_id.len().min(REQUEST_ID_BYTES_MAX)];
        batch.entries.push(Entry {
            call,
            policy: (batch.policies.len() - 1) as u16,
            text_start: batch.text.len() as u16,
            method_bytes: method.len() as u8,
            request_id_bytes: request_id.len() as u8,
        });
        batch.text.extend_from_slice(method);
        batch.text.extend_from_slice(request_id);
        let has_room = batch.text.len() + METHOD_BYTES_MAX + REQUEST_ID_BYTES_MAX <= TEXT_BYTES_MAX;
        if batch.entries.len() == CALLS_MAX || !has_room {
            self.pass_on(batch);
        }
    }

    /// Sends the calls, even if the batch is not full.
    pub fn flush(&self) {
        let batch = &mut *self.batch.borrow_mut();
        if !batch.entries.is_empty() || !batch.lost.is_empty() {
            self.pass_on(batch);
        }
    }

    #[cold]
    fn pass_on(&self, batch: &mut CallBatch) {
        if let Err(TrySendError::Full(mut dropped)) = self.batches.try_send(std::mem::take(batch)) {
            batch.lost = std::mem::take(&mut dropped.lost);
            for tenant in dropped.calls().filter_map(|batched| batched.policy.tenant(batched.call.tenant)) {
                *batch.lost.entry((tenant.id.clone(), tenant.life.clone())).or_default() += 1;
            }
        }
    }
}

impl Drop for CallBuffer {
    fn drop(&mut self) {
        self.flush();
    }
}

impl CallBatch {
    pub fn calls(&self) -> impl ExactSizeIterator<Item = BatchedCall<'_>> {
        (0..self.entries.len()).map(|position| self.call(position))
    }

    /// Returns the call at a position that [`calls`](Self::calls) has.
    #[inline]
    pub fn call(&self, position: usize) -> BatchedCall<'_> {
        let entry = &self.entries[position];
        let (method, rest) = self.text[entry.text_start.into()..].split_at(entry.method_bytes.into());
        let request_id = &rest[..entry.request_id_bytes.into()];
        BatchedCall {
            call: &entry.call,
            policy: &self.policies[usize::from(entry.policy)],
            method,
            request_id,
        }
    }
}

const CALLS_MAX: usize = 512;
/// Enough for a full batch with the request ids that nodes generate.
const TEXT_BYTES_MAX: usize = 24 * 1024;
const METHOD_BYTES_MAX: usize = 24;
const REQUEST_ID_BYTES_MAX: usize = graticule_node_http::headers::REQUEST_ID_BYTES_MAX;

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::{loaded, tenant};
    use tokio::sync::mpsc;

    use super::*;

    fn policy(id: &str) -> Arc<Policy> {
        Arc::new(loaded(&[tenant(id, "allow = ['any']")]).policy)
    }

    fn call() -> FinishedCall {
        FinishedCall {
            tenant: TenantIndex(0),
            route: None,
            client: ClientCountry::NotAsked,
            consumer: None,
            key: None,
            api: None,
            operation: None,
            receiving: None,
            serving: None,
            ended: Moment::from_micros(0),
            latency_us: 0,
            duration_us: 0,
            status: Some(200),
            reason: None,
            detail: None,
            is_cached: false,
            is_forwarded: false,
        }
    }

    #[test]
    fn calls_keep_their_order_their_policies_and_their_texts() {
        let (sender, mut batches) = mpsc::channel(100);
        let buffer = CallBuffer::new(sender);
        let policies = [policy("a"), policy("b")];
        let request_id = |number: usize| format!("{number:0width$}", width = number % 129);
        for number in 0..2_000 {
            buffer.push(&policies[number / 3 % 2], call(), b"GET", request_id(number).as_bytes());
        }
        drop(buffer);
        let batches: Vec<_> = std::iter::from_fn(|| batches.try_recv().ok()).collect();
        let calls: Vec<_> = batches.iter().flat_map(CallBatch::calls).collect();
        assert_eq!(calls.len(), 2_000);
        for (number, batched) in calls.into_iter().enumerate() {
            assert_eq!((batched.method, batched.request_id), (&b"GET"[..], request_id(number).as_bytes()));
            assert!(Arc::ptr_eq(batched.policy, &policies[number / 3 % 2]));
        }
    }

    #[test]
    fn calls_that_find_the_queue_full_are_reported_by_a_later_batch() {
        let (sender, mut batches) = mpsc::channel(1);
        let buffer = CallBuffer::new(sender);
        let policy = policy("a");
        for _ in 0..3 {
            buffer.push(&policy, call(), b"GET", b"id");
            buffer.flush();
        }
        assert!(batches.try_recv().unwrap().lost.is_empty());
        buffer.flush();
        let lost = batches.try_recv().unwrap().lost;
        assert_eq!(lost, BTreeMap::from([(("a".parse().unwrap(), Life::UNNAMED), 2)]));
    }
}
