//! Serves requests: reads their heads, routes them, and returns the responses.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::outcome::{Outcome, Protocol};
use graticule_node_base::shared::{InFlight, Rejection};
use graticule_node_base::{Moment, Reason, RegionIndex};
use graticule_node_http::frame_meter::Flood;
use graticule_node_http::headers::{self, ClientAddressRule, Headers, NodeHeaders, RecentHosts};
use graticule_node_link::node_state::{AccessLogBuffer, NodeState, SpanSender};
use graticule_node_policy::gate::{CredentialCache, VerifiedToken};
use graticule_node_policy::policy::{AuthorityNames, HashKey, Policy, PoolIndex, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::request_counters::RequestCounters;
use graticule_node_runtime::world::World;
use graticule_node_telemetry::access_log::Entry;
use http::Version;
use rand::RngCore;
use rand::rngs::SmallRng;

use crate::ingress::{Client, Handler, Upload};
use crate::message::{ClientRequest, Response};
use crate::relay::Tunnels;
use crate::response_body::{EncoderSlots, ResponseBody};
use crate::upstream::{Connections, TargetPool};

mod account;
mod answer;
mod arrival;
mod compression;
mod credentials;
mod date;
mod dispatch;
mod facts;
mod gated;
mod last_stages;
mod limits;
mod meter;
mod relayed_gate;
mod serving;
mod slots;

use date::DateCache;
pub use meter::Meter;
use slots::Slots;

/// The part of the node's configuration that a gateway needs.
#[derive(Debug)]
pub struct GatewaySettings {
    /// The header that carries the client's address, and the proxies that are trusted to set it.
    pub client_address: ClientAddressRule,
    /// The node's name.
    pub name: NodeName,
    /// The maximum pause between two chunks of a request body.
    pub body_timeout: Duration,
    /// How long a request waits for a free stream in a tunnel.
    pub open_timeout: Duration,
    /// The maximum number of requests in flight on this worker.
    pub requests_in_flight_max: u32,
    /// The index of this worker.
    pub worker: usize,
    /// The path of the readiness check for load balancers; `None` disables the check.
    pub ready_path: Option<String>,
    /// The port of this node for HTTPS, if it has one and it is not the default port.
    pub https_port: Option<u16>,
}

/// Outputs for one worker's finished requests, in addition to counters.
#[derive(Debug, Default)]
pub struct Recorders {
    /// The access log, if it is enabled.
    pub access_log: Option<AccessLogBuffer>,
    /// The exported spans, if tracing is enabled.
    pub traces: Option<SpanSender>,
}

/// One worker's gateway.
#[derive(Debug)]
pub struct Gateway {
    shared: Arc<NodeState>,
    world: World,
    backends: Connections,
    tunnels: Rc<Tunnels>,
    own_lines: NodeHeaders,
    settings: GatewaySettings,
    in_flight: InFlight,
    slots: Rc<Slots>,
    recorders: Recorders,
    /// The counts by tenant and consumer.
    pub meter: Rc<Meter>,
    random: RefCell<SmallRng>,
    dates: DateCache,
    hosts: RecentHosts,
    tokens: RefCell<CredentialCache<Rc<VerifiedToken>>>,
    /// The positions of the consumers of API keys.
    api_keys: RefCell<CredentialCache<usize>>,
    encoders: EncoderSlots,
    /// The newest snapshot, with its number.
    current: RefCell<(u64, SharedSnapshot)>,
    active: RefCell<Rc<ActivePolicy>>,
}

/// The part of a snapshot that is needed until a request has ended. It changes only with the documents,
/// while a snapshot changes all the time and is too large for every slow request to keep one.
#[derive(Debug)]
struct ActivePolicy {
    policy: Arc<Policy>,
    request_counters: Arc<RequestCounters>,
    /// This node's region in the policy.
    region: RegionIndex,
    /// Whether any pool preserves the spelling of header names.
    preserves_header_case: bool,
}

impl ActivePolicy {
    fn of(snapshot: &Snapshot) -> Self {
        let Snapshot { policy, request_counters, here, .. } = snapshot;
        Self {
            policy: Arc::clone(policy),
            request_counters: Arc::clone(request_counters),
            region: here.region,
            preserves_header_case: policy.tenants.iter().any(|tenant| tenant.preserves_header_case()),
        }
    }

    fn is_of(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.policy, &snapshot.policy)
            && Arc::ptr_eq(&self.request_counters, &snapshot.request_counters)
    }
}

/// A worker's reference to a snapshot, with a count of its own, so that workers do not contend for one
/// counter.
type SharedSnapshot = Rc<Arc<Snapshot>>;

impl Gateway {
    /// Creates the gateway of one worker.
    pub fn new(
        shared: Arc<NodeState>,
        world: World,
        (backends, tunnels): (Connections, Rc<Tunnels>),
        settings: GatewaySettings,
        (in_flight, recorders): (InFlight, Recorders),
    ) -> Self {
        let slots = Slots::new(Arc::clone(&shared), settings.worker);
        let random = RefCell::new(world.random.generator());
        let snapshot = shared.snapshot();
        let active = RefCell::new(Rc::new(ActivePolicy::of(&snapshot)));
        // The first request loads another one if this is not the node's first snapshot.
        let current = RefCell::new((0, Rc::new(snapshot)));
        Self {
            meter: Rc::new(Meter::new(Arc::clone(&shared), Arc::clone(&world.clock))),
            shared,
            world,
            backends,
            tunnels,
            own_lines: NodeHeaders::new(&settings.name),
            settings,
            in_flight,
            slots,
            recorders,
            random,
            dates: DateCache::default(),
            hosts: RecentHosts::default(),
            tokens: RefCell::default(),
            api_keys: RefCell::default(),
            encoders: EncoderSlots::default(),
            current,
            active,
        }
    }

    /// Returns whether requests are written to an access log.
    pub fn is_logging(&self) -> bool {
        self.recorders.access_log.is_some()
    }

    /// Flushes the buffer of the access log.
    pub fn flush(&self) {
        if let Some(buffer) = &self.recorders.access_log {
            buffer.flush();
        }
    }

    /// Returns whether requests that end at `now` are logged or watched.
    fn is_recording(&self, now: Moment) -> bool {
        self.recorders.access_log.is_some() || self.shared.request_tails.is_watched(now)
    }

    /// Writes an entry to the access log, and to the consumers that watch requests.
    fn record(&self, entry: &Entry<'_>, now: Moment) {
        if let Some(buffer) = &self.recorders.access_log {
            buffer.write(entry);
        }
        self.shared.request_tails.record(entry, now);
    }

    fn count(&self, active: &ActivePolicy, tenant: Option<TenantIndex>, outcome: &Outcome) {
        active.request_counters.count(tenant, self.settings.worker, outcome);
    }

    /// Returns the newest snapshot. Writes no shared memory while nothing has changed.
    fn snapshot(&self) -> SharedSnapshot {
        let (number, current) = &mut *self.current.borrow_mut();
        if let Some(newer) = self.shared.snapshot_if_newer(number) {
            *current = Rc::new(newer);
        }
        Rc::clone(current)
    }

    /// Replaces the references to an earlier snapshot, which would otherwise remain in memory until the next
    /// request.
    pub fn refresh(&self) {
        self.active(&self.snapshot());
    }

    /// Returns the part of a snapshot that is needed until a request has ended.
    fn active(&self, snapshot: &Snapshot) -> Rc<ActivePolicy> {
        let mut active = self.active.borrow_mut();
        if !active.is_of(snapshot) {
            *active = Rc::new(ActivePolicy::of(snapshot));
        }
        Rc::clone(&active)
    }

    /// Returns a pool of this region for a request with these headers, which are those that backends
    /// receive.
    fn asked<'s>(
        &self,
        snapshot: &'s Snapshot,
        (tenant, index): (TenantIndex, PoolIndex),
        headers: &Headers,
    ) -> Option<TargetPool<'s>> {
        let pool = snapshot.policy.tenant(tenant)?.pool_at(snapshot.here.region, index)?;
        let pools = snapshot.pools.of(tenant)?;
        let by_address = pool.balance.hash_key() == Some(&HashKey::Address);
        let rule = &self.settings.client_address;
        let client = by_address.then(|| headers::forwarded_client_address(headers, rule)).flatten();
        let state = pools.pool(index)?;
        let budget = &*pools.budget;
        Some(TargetPool { tenant, index, pool, state, budget, client, last_attempt: None })
    }

    fn random(&self) -> u32 {
        self.random.borrow_mut().next_u32()
    }

    /// Decides at random whether a request without a trace begins one.
    fn begins_trace(&self) -> bool {
        self.recorders.traces.as_ref().is_some_and(|traces| traces.samples(self.random()))
    }

    fn chance_bits(&self) -> u128 {
        let random = &mut *self.random.borrow_mut();
        u128::from(random.next_u64()) << 64 | u128::from(random.next_u64())
    }
}

impl Handler for Gateway {
    fn handle(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<> {
        self.serve(request, client)
    }

    fn refused(&self, version: Version, reason: Reason) {
        account::record_early_refusal(self, Protocol::of(version), |_| None, reason);
    }

    fn flooded(&self, flood: Flood) {
        self.shared.counters.floods.count(flood);
    }

    fn rejected(&self, rejection: Rejection) {
        self.shared.counters.rejections.count(rejection);
    }

    fn readiness(&self, path: &str) -> Option<bool> {
        (self.settings.ready_path.as_deref() == Some(path)).then(|| self.shared.is_ready())
    }

    fn wants_spellings(&self) -> bool {
        self.active(&self.snapshot()).preserves_header_case
    }

    fn client_authorities(&self, server_name: Option<&str>) -> Option<AuthorityNames> {
        let policy = &self.snapshot().policy;
        policy.client_authorities.for_server_name(&policy.claims, server_name.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
