//! What one worker keeps between requests. The module `pipeline` leads each request through these parts.

use std::cell::OnceCell;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::InFlight;
use graticule_node_config::config::NamedListener;
use graticule_node_http::headers::{ClientAddressRule, HTTPS_PORT, NodeHeaders, RecentHosts};
use graticule_node_policy::policy::{ListenerName, TenantId};
use graticule_node_routing::termination::{self, Termination};
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::certificates::Certificates;
use tokio::sync::broadcast;

use crate::body::BodyBuffers;
use crate::ingress::{Intake, ListenerIndex};
use crate::message::Response;
use crate::relay::Tunnels;
use crate::response_body::{EncoderSlots, ResponseBody};
use crate::upstream::Connections;

mod api_record;
mod authenticator;
mod date;
mod holds;
mod meter;
mod random;
mod record;
mod recorder;
mod reviewer;
mod sampler;
mod slots;
mod snapshots;
mod terms;
mod witness;

pub(crate) use api_record::ApiRecord;
pub(crate) use authenticator::{Authenticator, Evidence, KeyWait, NotAuthorized};
use date::DateCache;
use holds::HeldRequests;
pub use meter::Meter;
use random::WorkerRandom;
pub(crate) use record::{Attempts, CallLog, DecisionSummary, FetchRecords, LoggedHead, RequestRecord};
pub use recorder::Recorders;
use recorder::RequestRecorder;
pub use reviewer::Reviewer;
use sampler::Sampler;
pub(crate) use sampler::{Observation, SampledAttempt};
use slots::Slots;
pub(crate) use slots::{Eviction, Revocable, RevocationSignal, Slot, UnlessEvicted};
use snapshots::SnapshotCache;
pub(crate) use snapshots::{ActivePolicy, SharedSnapshot};
pub(crate) use terms::{HeldHead, Origin, PrimaryTerms, Terms};
pub(crate) use witness::RuleCounters;
pub use witness::Witness;

/// The part of the node's configuration that a gateway needs.
#[derive(Debug)]
pub struct GatewaySettings {
    /// The header that carries the client's address, and the proxies that are trusted to set it.
    pub client_address: ClientAddressRule,
    pub name: NodeName,
    /// The maximum pause between two chunks of a request body.
    pub body_timeout: Duration,
    /// The memory of this worker for whole request bodies.
    pub buffered_bytes_max: usize,
    /// The maximum number of responses that this worker compresses at once.
    pub encoders_max: usize,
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
    /// The idle timeout of a connection whose bytes are passed on unread.
    pub tcp_timeout: Duration,
    /// The port of the admin API, to which no such connection is made at any address.
    pub admin_port: u16,
    /// The certificates of the HTTPS listener, if there is one.
    pub certificates: Option<Certificates>,
    /// The value of `Alt-Svc` for the hosts that this node serves over HTTP/3; `None` if it serves none.
    pub alt_svc: Option<String>,
    pub listeners: Vec<NamedListener>,
}

impl GatewaySettings {
    #[inline]
    pub(crate) fn listener_name(&self, index: Option<ListenerIndex>) -> Option<ListenerName> {
        Some(self.listeners.get(usize::from(index?.0))?.name)
    }

    /// Returns the port for redirects to HTTPS at a listener, unless that is the default port.
    pub(crate) fn https_port_at(&self, listener: Option<ListenerName>) -> Option<u16> {
        let Some(named) = self.listeners.iter().find(|named| Some(named.name) == listener) else {
            return self.https_port;
        };
        named.redirect_port.or(named.https.map(|address| address.port())).filter(|port| *port != HTTPS_PORT)
    }

    /// Returns the certificates, if this listener accepts TLS.
    #[inline]
    fn certificates_at(&self, listener: Option<ListenerName>) -> Option<&Certificates> {
        let certificates = self.certificates.as_ref()?;
        let named = self.listeners.iter().find(|named| Some(named.name) == listener);
        named.is_none_or(|named| named.https.is_some()).then_some(certificates)
    }

    /// Lets responses offer HTTP/3 at a UDP port, for an hour.
    pub fn offer_http3(&mut self, port: u16) {
        self.alt_svc = Some(format!("h3=\":{port}\"; ma=3600"));
    }
}

/// One worker's gateway.
#[derive(Debug)]
pub struct Gateway {
    pub(crate) shared: Arc<NodeState>,
    pub(crate) world: World,
    pub(crate) backends: Connections,
    pub(crate) tunnels: Rc<Tunnels>,
    pub(crate) node_headers: NodeHeaders,
    pub(crate) settings: GatewaySettings,
    pub(crate) slots: Rc<Slots>,
    pub(crate) held: HeldRequests,
    pub(crate) sampler: Rc<Sampler>,
    pub(crate) snapshots: Rc<SnapshotCache>,
    pub(crate) authenticator: Authenticator,
    pub(crate) recorder: Rc<RequestRecorder>,
    /// The counts by tenant and consumer.
    pub meter: Rc<Meter>,
    /// The counts for evidence of residency, if the node records it.
    pub witness: Option<Rc<Witness>>,
    pub(crate) random: WorkerRandom,
    pub(crate) hosts: RecentHosts,
    pub(crate) encoders: EncoderSlots,
    /// Limits the stored bodies that wait for their compressed copies.
    pub(crate) copy_encoders: EncoderSlots,
    pub buffers: BodyBuffers,
    /// The ingress, once it accepts clients.
    pub(crate) intake: OnceCell<Weak<dyn Intake>>,
    /// The tenants that operators disconnect, for the forwarded connections, which have no slots.
    pub(crate) disconnected: broadcast::Sender<TenantId>,
    dates: DateCache,
}

impl Gateway {
    /// Creates the gateway of one worker. `in_flight` counts its requests.
    pub fn new(
        shared: Arc<NodeState>,
        world: World,
        backends: Connections,
        tunnels: Rc<Tunnels>,
        settings: GatewaySettings,
        in_flight: InFlight,
        recorders: Recorders,
    ) -> Self {
        let slots =
            Slots::new(Arc::clone(&shared), settings.worker, in_flight, settings.requests_in_flight_max);
        let random = WorkerRandom::new(world.random.generator());
        let snapshots = Rc::new(SnapshotCache::new(Arc::clone(&shared)));
        let meter = Rc::new(Meter::new(Arc::clone(&shared), Arc::clone(&world.clock)));
        let recorder = Rc::new(RequestRecorder::new(
            Arc::clone(&shared),
            Arc::clone(&world.clock),
            &settings,
            Rc::clone(&snapshots),
            Rc::clone(&meter),
            recorders,
        ));
        let evidence = shared.accounting.evidence.get();
        let witness = evidence.map(|queue| Rc::new(Witness::new(Arc::clone(queue), settings.worker)));
        Self {
            held: HeldRequests::new(Arc::clone(&shared), settings.requests_in_flight_max),
            sampler: Sampler::new(Arc::clone(&shared), Arc::clone(&world.clock)),
            authenticator: Authenticator::new(Arc::clone(&shared), Arc::clone(&world.clock)),
            shared,
            world,
            backends,
            tunnels,
            node_headers: NodeHeaders::new(&settings.name),
            buffers: BodyBuffers::new(settings.buffered_bytes_max),
            encoders: EncoderSlots::new(settings.encoders_max),
            copy_encoders: EncoderSlots::new(PENDING_COPIES_MAX),
            settings,
            slots,
            snapshots,
            recorder,
            meter,
            witness,
            random,
            hosts: RecentHosts::default(),
            intake: OnceCell::new(),
            disconnected: broadcast::Sender::new(DISCONNECTED_MAX),
            dates: DateCache::default(),
        }
    }

    /// Flushes the buffers of the request tails, the access log and the call log.
    pub fn flush(&self) {
        self.recorder.flush();
    }

    /// Replaces the references to an earlier snapshot, which would otherwise remain in memory until the next
    /// request.
    pub fn refresh(&self) {
        self.snapshots.active(&self.snapshot());
    }

    pub(crate) fn snapshot(&self) -> SharedSnapshot {
        self.snapshots.newest()
    }

    /// Returns whether a listener accepts TLS for `host`: with a certificate of its own, or with that of a region to which
    /// it forwards the client's connections.
    #[inline]
    pub(crate) fn serves_https(
        &self,
        listener: Option<ListenerName>,
        host: &str,
        client: Option<IpAddr>,
    ) -> bool {
        let Some(certificates) = self.settings.certificates_at(listener) else { return false };
        let is_served_elsewhere = || {
            let snapshot = self.snapshot();
            let Termination::Elsewhere(_, regions) = termination::decide(&snapshot, listener, host, client)
            else {
                return false;
            };
            let mut regions = regions.iter().filter_map(|index| snapshot.policy.fleet.region(index));
            regions.any(|region| certificates.exists_in(&region.name, listener, host))
        };
        !host.is_empty() && (certificates.covers_at(listener, host) || is_served_elsewhere())
    }

    pub(crate) fn add_date(&self, response: &mut Response<ResponseBody>) {
        self.dates.add_to(response, || self.world.clock.wall());
    }
}

/// The disconnected tenants that a forwarded connection may be behind by.
const DISCONNECTED_MAX: usize = 256;
/// Further copies are left to later hits.
const PENDING_COPIES_MAX: usize = 32;

#[cfg(test)]
mod tests;
