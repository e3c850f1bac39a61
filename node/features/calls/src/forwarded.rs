//! Queues the calls that this node has answered, but that residency forbids it to log. They wait in memory until they are sent to
//! a node that may log them.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_calls_core::Owner;
use graticule_node_policy::policy::{ClientCountry, Policy, Tenant, TenantIndex};
use graticule_node_state::{BatchedCall, FinishedCall};
use serde::{Deserialize, Serialize};

/// The calls of all tenants that wait for the next round.
#[derive(Debug, Default)]
pub(crate) struct ForwardQueue {
    pub(crate) tenants: BTreeMap<Owner, Vec<ForwardBatch>>,
    bytes: usize,
}

/// As many calls of one tenant as fit into a call between nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ForwardBatch {
    pub(crate) calls: Vec<ForwardedCall>,
    /// The number of further calls that have found no room.
    pub(crate) lost: u64,
    #[serde(skip)]
    bytes: usize,
}

/// A call with names in place of indexes, because the other node may have other documents.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ForwardedCall {
    pub(crate) method: String,
    pub(crate) request_id: String,
    /// The prefix of the route whose residency rules have applied.
    route: Option<String>,
    consumer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<u64>,
    /// The prefix of the API.
    api: Option<String>,
    operation: Option<String>,
    receiving: Option<RegionName>,
    serving: Option<RegionName>,
    latency_us: u64,
    duration_us: u64,
    status: Option<u16>,
    reason: Option<String>,
    detail: Option<Box<str>>,
}

impl ForwardQueue {
    /// Adds a call, or counts it as lost. While the queue is crowded, each tenant has room for only one.
    #[cold]
    pub(crate) fn push(&mut self, batched: &BatchedCall<'_>) {
        let Some(tenant) = batched.policy.tenant(batched.call.tenant) else { return };
        let waiting = self.tenants.entry(Owner::of(tenant)).or_default();
        let is_full = waiting.len() >= BATCHES_PER_TENANT_MAX || self.bytes >= QUEUE_BYTES_MAX;
        if is_full && let Some(first) = waiting.first_mut() {
            first.lost += 1;
            return;
        }
        let call = ForwardedCall::of(batched, tenant);
        let bytes = serde_json::to_vec(&call).map_or(0, |json| json.len());
        self.bytes += bytes;
        match waiting.last_mut() {
            Some(last) if last.bytes + bytes <= BATCH_BYTES_MAX => {
                last.bytes += bytes;
                last.calls.push(call);
            }
            _ => waiting.push(ForwardBatch { calls: vec![call], lost: 0, bytes }),
        }
    }
}

impl ForwardedCall {
    fn of(batched: &BatchedCall<'_>, tenant: &Tenant) -> Self {
        let call = batched.call;
        let region = |index: Option<RegionIndex>| Some(batched.policy.fleet.region(index?)?.name.clone());
        let route = call.route.and_then(|route| tenant.routes.get(usize::from(route)));
        let operation = call
            .api
            .as_ref()
            .and_then(|api| api.table.api.as_ref()?.description.operations().get(call.operation? as usize));
        Self {
            method: String::from_utf8_lossy(batched.method).into_owned(),
            request_id: String::from_utf8_lossy(batched.request_id).into_owned(),
            route: route.map(|route| route.path_prefix.as_path().to_owned()),
            consumer: call.consumer.as_ref().map(ToString::to_string),
            key: call.key,
            api: call.api.as_ref().map(|api| api.path_prefix.as_path().to_owned()),
            operation: operation.map(|operation| operation.name.to_string()),
            receiving: region(call.receiving),
            serving: region(call.serving),
            latency_us: call.latency_us,
            duration_us: call.duration_us,
            status: call.status,
            reason: call.reason.map(|reason| reason.row().label.to_owned()),
            detail: call.detail.clone(),
        }
    }

    /// Returns the call as if it had ended `now` at this node. `tenant` is the one at `index` in `policy`.
    pub(crate) fn resolve(
        &self,
        policy: &Policy,
        index: TenantIndex,
        tenant: &Tenant,
        now: Moment,
    ) -> FinishedCall {
        let region = |name: Option<&RegionName>| policy.fleet.region_by_name(name?);
        let route = self
            .route
            .as_deref()
            .and_then(|prefix| tenant.routes.iter().position(|route| route.path_prefix.matches(prefix)));
        let mut apis =
            tenant.gate.iter().flat_map(|gate| gate.apis()).filter_map(|(route, _)| route.openapi.as_ref());
        let api = apis.find(|api| Some(api.path_prefix.as_path()) == self.api.as_deref());
        let operation = api.zip(self.operation.as_deref()).and_then(|(api, name)| {
            api.table.api.as_ref()?.description.operations().iter().position(|known| *known.name == *name)
        });
        FinishedCall {
            tenant: index,
            route: route.map(|position| position as u16),
            // The scope of all clients, which this node's region is permitted for.
            client: ClientCountry::NotAsked,
            consumer: self.consumer.as_ref().and_then(|name| name.parse().ok()),
            key: self.key,
            api: api.map(Arc::clone),
            operation: operation.map(|position| position as u32),
            receiving: region(self.receiving.as_ref()),
            serving: region(self.serving.as_ref()),
            ended: now,
            latency_us: self.latency_us,
            duration_us: self.duration_us,
            status: self.status,
            reason: self.reason.as_deref().and_then(Reason::from_label),
            detail: self.detail.clone(),
            is_cached: false,
            is_forwarded: false,
        }
    }
}

/// The path of a call between nodes has at most 32 KiB.
const BATCH_BYTES_MAX: usize = 24 << 10;
const BATCHES_PER_TENANT_MAX: usize = 16;
const QUEUE_BYTES_MAX: usize = 4 << 20;
