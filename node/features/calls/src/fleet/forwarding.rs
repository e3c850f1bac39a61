//! Sends the calls that an edge has answered, and may not record, to the log of a node in the tenant's regions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use graticule_node_calls_core::Owner;
use graticule_node_control::peer_calls::{Access, CallRefusal, CallRouter, Empty, PeerCall};
use graticule_node_control::service::supervise;
use graticule_node_runtime::task::Task;
use tokio::time::timeout;

use super::FleetCalls;
use super::handover::recipients;
use crate::CallLog;
use crate::forwarded::ForwardBatch;

/// Asks a node to record calls. The reply says that they are in its queue.
struct RecordCalls {
    owner: Owner,
    batch: ForwardBatch,
}

/// Forwards calls until the task is dropped. Returns `None` without a call log.
pub fn start_forwarding(fleet_calls: &Arc<FleetCalls>) -> Option<Task> {
    let handles = (Arc::clone(fleet_calls), fleet_calls.log.clone()?);
    Some(supervise("forwarding of calls", handles, async |(fleet_calls, log)| {
        loop {
            log.has_forwarded.notified().await;
            forward_all(fleet_calls, log).await;
        }
    }))
}

pub(super) fn add_calls(router: &mut CallRouter, fleet_calls: &Arc<FleetCalls>) {
    router.add(fleet_calls, accept);
}

async fn forward_all(fleet_calls: &FleetCalls, log: &CallLog) {
    let Ok(queue) = log.on_thread(|store, _| Ok(std::mem::take(&mut store.forwarded))).await else { return };
    let forwarding = stream::iter(queue.tenants)
        .for_each_concurrent(CONCURRENT_TENANTS_MAX, |(owner, batches)| {
            forward(fleet_calls, log, owner, batches)
        });
    forwarding.await;
}

/// Asks no node again that has failed, and drops what none takes. `Peers` logs the failures.
async fn forward(fleet_calls: &FleetCalls, log: &CallLog, owner: Owner, batches: Vec<ForwardBatch>) {
    let mut nodes = recipients(fleet_calls, &owner.id).into_iter().peekable();
    for batch in batches {
        let call = RecordCalls { owner: owner.clone(), batch };
        while let Some(node) = nodes.peek()
            && !matches!(timeout(ANSWER_TIME_MAX, fleet_calls.peers.ask(node, &call, None)).await, Ok(Ok(_)))
        {
            nodes.next();
        }
        if nodes.peek().is_none() {
            log.counts().lost.fetch_add(call.batch.calls.len() as u64 + call.batch.lost, Ordering::Relaxed);
        }
    }
}

async fn accept(fleet_calls: &Arc<FleetCalls>, call: RecordCalls) -> Result<Empty<200>, CallRefusal> {
    let log = fleet_calls.log.clone().ok_or(REFUSED)?;
    let recording = fleet_calls.background.run(move || log.record_forwarded(call.owner, &call.batch));
    recording.await.ok().flatten().map(|()| Empty).ok_or(REFUSED)
}

impl PeerCall for RecordCalls {
    type Reply = Empty<200>;
    const PREFIX: &'static str = "/v1/forwarded-calls/";

    /// Any member can be an edge, and the reply reveals nothing.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        let Owner { id, life } = &self.owner;
        format!("{id}/{life}/{}", serde_json::to_string(&self.batch).unwrap_or_default())
    }

    fn decode(arguments: &str) -> Option<Self> {
        let [id, life, json] = arguments.splitn(3, '/').collect::<Vec<_>>()[..] else { return None };
        let owner = Owner { id: id.parse().ok()?, life: life.parse().ok()? };
        Some(Self { owner, batch: serde_json::from_str(json).ok()? })
    }
}

const REFUSED: CallRefusal = CallRefusal::Status(503);
const CONCURRENT_TENANTS_MAX: usize = 16;
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
