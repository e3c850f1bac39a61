//! One worker's connections to backends, with load balancing, reuse and retries.
//!
//! An HTTP/1.1 connection serves one request at a time, from its selection to the end of the response
//! body; HTTP/2 connections are shared. Dropping a request before that end closes its connection or
//! stream at once, so that the backend notices that the client has disconnected. A request that may have
//! reached a backend is retried only if it may be repeated and the tenant's retry budget allows it. If it has
//! only met a connection that the backend closed as idle, the budget is not needed.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use graticule_node_api::RequestAttempt;
use graticule_node_atomics::{Moment, RetryBudget, StreakEvent};
use graticule_node_base::Reason;
use graticule_node_config::config::WorkerLimits;
use graticule_node_http::headers::ConnectionAuth;
use graticule_node_policy::policy::{Policy, Pool, PoolIndex, Protocol, TenantId, TenantIndex};
use graticule_node_routing::fair;
use graticule_node_routing::pool::{MemberId, PoolState, SelectionContext, Session, request_key};
use graticule_node_routing::retry::{Failure, Replay, Step};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::World;
use http::StatusCode;
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;

use super::LastAttempt;
use super::Trust;
use crate::body::RequestBody;
use crate::delivery::Delivery;
use crate::http2::{SharedBudget, shared_budget};
use crate::informational::InformationalSender;
use crate::message::{Response, UpstreamRequest};

mod attempt_report;
mod backends;
mod connect_queue;
mod connection;
mod descriptors;
mod exchange;
mod frame_observer;
mod handle;
mod http1;
mod http2;
mod http2_state;
mod idle_timer;
mod in_flight;
mod opaque;
mod open;
mod pool_headers;
mod response_body;
mod response_timeout;
mod retries;
mod send;
mod session;
mod spares;
mod sweeper;
mod trial;
mod upgraded;
mod upload;
mod uploads;

use attempt_report::AttemptReport;
use backends::Backends;
use connection::Connection;
use descriptors::Descriptors;
use exchange::Exchange;
use handle::{PoolHandle, PoolHandles};
use http2::RequestContent;
use in_flight::InFlight;
pub(crate) use opaque::BackendConnection;
pub use response_body::PooledBody;
use retries::Attempts;
use send::{BROKEN, ExchangeError, Exchanged};
pub use spares::SpareConnections;
use upload::anticipates_content;

/// One worker's connections to recently used backends. Must be created and used on that worker's
/// runtime.
#[derive(Debug)]
pub struct Connections {
    world: World,
    trust: Trust,
    backends: Rc<Backends>,
    handles: Rc<PoolHandles>,
    window_budget: SharedBudget,
    _sweeper: Task,
}

/// Connects a worker's connections to the control runtime, and to the other workers.
#[derive(Debug, Clone)]
pub struct PoolContext {
    /// Receives a report when a streak of failures begins at a backend, or becomes long enough for an
    /// ejection.
    pub failing: mpsc::Sender<(MemberId, StreakEvent)>,
    /// The authorities that verify backends' certificates.
    pub trust: Trust,
    pub limits: WorkerLimits,
    pub spares: SpareConnections,
}

/// The pool that a request is sent to, as of one snapshot.
#[derive(Debug, Clone, Copy)]
pub struct TargetPool<'a> {
    /// The tenant of the request.
    pub tenant: TenantIndex,
    /// The index of the pool within the tenant.
    pub index: PoolIndex,
    /// The configuration of the pool.
    pub pool: &'a Pool,
    /// The state of its backends.
    pub state: &'a Arc<PoolState>,
    pub budget: &'a RetryBudget,
    /// The policy that has the pool, if tenants share it.
    pub shared: Option<&'a Policy>,
    /// The client's address, for pools that select backends by it.
    pub client: Option<IpAddr>,
    /// Records the last attempt, if it is needed for logs.
    pub last_attempt: Option<&'a LastAttempt>,
}

/// An attempt to send a request to a backend.
#[derive(Debug, Clone, Copy)]
pub struct BackendAttempt {
    /// The index of the backend's pool within the tenant.
    pub pool: PoolIndex,
    pub backend: SocketAddr,
    /// The number of attempts so far, including this one.
    pub attempts: u8,
    /// Whether any of them has got as far as a connection.
    pub is_written: bool,
}

/// A request to send to a backend.
#[derive(Debug, Clone, Copy)]
pub struct OutgoingRequest<'r> {
    pub request: &'r UpstreamRequest,
    /// The body, or what is sent after an upgrade.
    pub body: &'r RequestBody,
    /// Receives informational responses; `None` if they are not wanted.
    pub informational: Option<&'r InformationalSender>,
    /// The tenant that the backend is told; `None` for a provider of models.
    pub tenant: Option<&'r TenantId>,
    /// The host that the client has asked for, if a rule may have replaced it.
    pub client_host: Option<&'r http::uri::Authority>,
    /// What the client expects. Without it, no backend is blamed if the client leaves.
    pub(crate) delivery: Option<&'r Delivery>,
}

/// The result of sending a request to one backend, or to a pool.
type SendResult = Result<Response<PooledBody>, Failure>;

impl TargetPool<'_> {
    /// Returns how many requests the pool may have, from the selection of a backend to the end of the response.
    #[inline]
    pub(crate) fn requests_max(&self) -> u32 {
        if self.shared.is_some() {
            fair::open_requests_max(self.pool)
        } else {
            self.pool.limits.effective_requests_max()
        }
    }

    /// Returns the usable member that the request's affinity cookie names.
    #[inline]
    fn cookie_member(&self, request: &UpstreamRequest) -> Option<usize> {
        Session::of_cookie(self.pool.affinity_cookie.as_ref()?, &request.headers)?.usable_member(self.state)
    }

    fn record_attempt(&self, backend: SocketAddr) {
        let Some(last_attempt) = self.last_attempt else { return };
        let before = last_attempt.get().map_or(0, |attempt| attempt.attempts);
        last_attempt.set(Some(BackendAttempt {
            pool: self.index,
            backend,
            attempts: before.saturating_add(1),
            is_written: last_attempt.get().is_some_and(|attempt| attempt.is_written),
        }));
    }

    /// Records that the request is about to be written to a connection.
    #[inline]
    fn record_writing(&self) {
        if let Some(last_attempt) = self.last_attempt {
            last_attempt
                .set(last_attempt.get().map(|attempt| BackendAttempt { is_written: true, ..attempt }));
        }
    }
}

impl<'r> OutgoingRequest<'r> {
    /// Creates a request that names no tenant yet.
    #[inline]
    pub fn new(
        request: &'r UpstreamRequest,
        body: &'r RequestBody,
        informational: Option<&'r InformationalSender>,
    ) -> Self {
        Self { request, body, informational, tenant: None, client_host: None, delivery: None }
    }

    /// Returns after which failures the request can be sent again.
    fn replay(&self) -> Replay {
        self.body.replay(self.request.is_repeatable())
    }
}

impl Connections {
    /// Creates an empty set of connections. Must be called on the runtime that will use them.
    pub fn new(world: &World, context: PoolContext) -> Self {
        let descriptors = Descriptors::new(context.limits.backend_connections_max);
        let backends = Rc::new(Backends::new(context.spares, descriptors));
        let handles = Rc::new(PoolHandles::new(context.failing, Arc::clone(&world.clock)));
        // The sweep polls every idle connection, which exceeds tokio's default budget for a task.
        let sweeping = unconstrained(sweeper::run(Rc::clone(&backends), Rc::clone(&handles)));
        let sweeper = task::spawn("backend connections", sweeping);
        Self {
            world: world.clone(),
            trust: context.trust,
            backends,
            handles,
            window_budget: shared_budget(context.limits.growth_bytes_max),
            _sweeper: sweeper,
        }
    }

    /// Returns the number of this worker's requests to `backend`, from its selection to the end of the
    /// response body.
    pub fn in_flight(&self, backend: SocketAddr) -> u32 {
        self.backends.in_flight(backend)
    }

    /// Sends a request to a backend of the pool and waits for the head of the response, which may arrive
    /// before the request body is sent.
    ///
    /// The pool's balance selects the backend. If it cannot be reached, or fails a request that may be
    /// repeated, the request is sent to another one, to each at most once, as often as the pool's rule
    /// and the tenant's budget allow. If there is no other backend, one whose connection broke is tried
    /// again. A request that reached no backend fails with `BackendUnreachable`, or `Overloaded` if the
    /// pool is at its limits. `pool.response_timeout` runs while the backend has to act: it restarts
    /// with each chunk of the request body, and pauses while the client has to send the next one. A
    /// request body that fails is `BadRequest`.
    ///
    /// A 101 response is a failure unless the request asks for an upgrade. After it, the bodies of
    /// request and response carry the new protocol.
    pub async fn send(
        &self,
        target: &TargetPool<'_>,
        random: u32,
        outgoing: OutgoingRequest<'_>,
    ) -> Result<Response<PooledBody>, Failure> {
        let auth = ConnectionAuth::of_request(&outgoing.request.headers);
        if auth == ConnectionAuth::NtlmHandshake {
            // No node supports this handshake, so the request must not be sent elsewhere.
            return Err(Failure::not_sent(Reason::NtlmNotSupported));
        }
        if outgoing.body.length().is_none() {
            if target.pool.protocol == Protocol::Http2 && !outgoing.request.upgrade_body.is_empty() {
                return Box::pin(self.send_without_upgrade(target, random, outgoing)).await;
            }
            Box::pin(find_length(&outgoing, target.pool)).await.map_err(Failure::not_sent)?;
        }
        if let Some(header) = &target.pool.session_header {
            // Boxed, because it would enlarge the future of every request.
            return Box::pin(self.send_in_session(header, target, random, outgoing, auth)).await;
        }
        let handle = self.handles.get(target, &self.backends);
        let key = request_key(target.pool, &outgoing.request.headers, target.client);
        let pinned = target.cookie_member(outgoing.request);
        let pool_request = PoolRequest { connections: self, target, handle: &handle, outgoing, auth };
        if key.is_none()
            && pinned.is_none()
            && let Some(ejected) = trial::candidate(target.state, random)
            && let Some(response) = Box::pin(pool_request.try_ejected(ejected, handle.now())).await
        {
            return Ok(response);
        }
        let now = self.world.clock.now();
        let context = SelectionContext { tried: &[], key, turn: handle.next_turn(), random, now };
        let Some(member) = pinned.or_else(|| handle.choose(&context)) else {
            return Err(Failure::not_sent(Reason::BackendUnreachable));
        };
        let first = pool_request.send_to(member, now).await;
        let mut attempts = Attempts::new(member, context);
        match attempts.next_step(&pool_request, &first) {
            Step::Stop => attempts.finish(&pool_request, first),
            // Boxed, because retries are rare and would enlarge the future of every request.
            step @ Step::Retry { .. } => Box::pin(pool_request.retry(attempts, first, step)).await,
        }
    }

    /// Sends a request for an upgrade as an ordinary one, because an upgrade has no body in HTTP/2.
    async fn send_without_upgrade(
        &self,
        target: &TargetPool<'_>,
        random: u32,
        outgoing: OutgoingRequest<'_>,
    ) -> SendResult {
        let mut request = outgoing.request.clone();
        let body = RequestBody::whole(request.ignore_upgrade(), request.is_repeatable());
        self.send(target, random, OutgoingRequest { request: &request, body: &body, ..outgoing }).await
    }
}

/// A request that is being sent to the backends of one pool.
struct PoolRequest<'a> {
    connections: &'a Connections,
    target: &'a TargetPool<'a>,
    handle: &'a Rc<PoolHandle>,
    outgoing: OutgoingRequest<'a>,
    auth: ConnectionAuth,
}

impl PoolRequest<'_> {
    /// Sends the request to one backend, and records the outcome and latency.
    async fn send_to(&self, member: usize, started_at: Moment) -> SendResult {
        let delivery = self.outgoing.delivery.cloned().unwrap_or_default();
        let report = AttemptReport::begin(self.handle, member, self.target.tenant, delivery, started_at);
        if let Some(last_attempt) = self.target.last_attempt {
            last_attempt.trail.begin(started_at);
        }
        let mut result = self.exchange_with(member).await;
        if result.as_ref().map_or(true, |response| response.status().is_server_error()) {
            self.record_failure(&result);
        }
        match &mut result {
            Ok(response) => {
                if let Some(report) = report.handle_head(response) {
                    response.body_mut().report_to(report);
                }
            }
            Err(failure) => report.handle_failure(*failure),
        }
        result
    }

    /// Adds the attempt to those that the request's record has as failed.
    #[cold]
    fn record_failure(&self, result: &SendResult) {
        let Some(last_attempt) = self.target.last_attempt else { return };
        let result = match result {
            Ok(response) => response.status().as_str().to_owned(),
            // This node's own limits are not the fault of a backend.
            Err(Failure { reason: Reason::Overloaded, .. }) => return,
            Err(failure) => failure.reason.row().label.to_owned(),
        };
        let backend = last_attempt.get().map(|attempt| attempt.backend.to_string());
        let attempt = RequestAttempt { backend, result, ..RequestAttempt::default() };
        last_attempt.trail.fail(attempt, self.connections.world.clock.now());
    }

    /// Sends the request to one backend: on an open connection if there is one, and on a new one if
    /// there is none, the backend closed the open one before it processed the request, or it was stale.
    async fn exchange_with(&self, member: usize) -> SendResult {
        let Self { connections, target, handle, outgoing, auth } = self;
        let in_flight = connections.enter(handle, member)?;
        let address = in_flight.backend().endpoint.address;
        target.record_attempt(address);
        let load = RequestContent::of(outgoing, *auth);
        let Some(connection) = connections.find_open_connection(in_flight.backend(), load, outgoing).await
        else {
            return Box::pin(self.exchange_on_new_connection(in_flight, load)).await;
        };
        let exchange = Exchange::new(in_flight, connection, *auth);
        target.record_writing();
        let may_be_processed = match exchange.run(outgoing, target.pool).await {
            Err(ExchangeError::Failed(failure)) if failure.is_unprocessed() => false,
            done if is_stale(&done) && outgoing.replay() == Replay::Always => true,
            done => return done.map_err(Failure::from),
        };
        outgoing.body.end_reader();
        if may_be_processed {
            target.record_attempt(address);
        }
        let again = async { self.exchange_on_new_connection(connections.enter(handle, member)?, load).await };
        match Box::pin(again).await {
            Err(failure) if may_be_processed && failure.is_unprocessed() => Err(BROKEN),
            done => done,
        }
    }

    async fn exchange_on_new_connection(&self, in_flight: InFlight, load: RequestContent) -> SendResult {
        let Self { connections, target, handle, outgoing, auth } = self;
        let connection = connections.open(handle, target, in_flight.backend(), load).await;
        let exchange = Exchange::new(in_flight, connection.map_err(Failure::not_sent)?, *auth);
        target.record_writing();
        exchange.run(outgoing, target.pool).await.map_err(Failure::from)
    }
}

/// Returns whether the result on a reused connection means that the backend had given the connection up as idle. Some
/// backends send 408 before they close it.
fn is_stale(result: &Exchanged) -> bool {
    match result {
        Ok(response) => {
            response.status() == StatusCode::REQUEST_TIMEOUT
                && response.headers().has_element("connection", "close")
        }
        Err(error) => matches!(error, ExchangeError::Closed),
    }
}

/// Reads as much of a body of unknown length as the pool needs before the head is sent.
async fn find_length(outgoing: &OutgoingRequest<'_>, pool: &Pool) -> Result<(), Reason> {
    match (pool.options.buffer_body_bytes_max, pool.protocol) {
        _ if outgoing.request.is_upgrade => {}
        (0, Protocol::Http1) => read_first(outgoing).await,
        (0, Protocol::Http2) => {}
        (bytes_max, _) => outgoing.body.read_ahead(bytes_max as usize).await?,
    }
    Ok(())
}

/// Determines whether a body of unknown length is empty, which HTTP/1.1 declares in the head. If the
/// method usually has no content, this waits for the first chunk or the end; with other methods, the
/// body may begin after the response.
async fn read_first(outgoing: &OutgoingRequest<'_>) {
    let may_wait = !anticipates_content(&outgoing.request.method);
    let first = poll_fn(|cx| match outgoing.body.poll_first(cx) {
        Poll::Pending if may_wait => Poll::Pending,
        _ => Poll::Ready(()),
    });
    first.await;
}

impl Connections {
    fn enter(&self, handle: &Rc<PoolHandle>, member: usize) -> Result<InFlight, Failure> {
        InFlight::enter(&self.backends, handle, member).ok_or(Failure::not_sent(Reason::Overloaded))
    }

    /// Returns an open connection that can take the request.
    async fn find_open_connection(
        &self,
        backend: &backends::Backend,
        load: RequestContent,
        outgoing: &OutgoingRequest<'_>,
    ) -> Option<Connection> {
        match backend.endpoint.protocol {
            Protocol::Http1 if load == RequestContent::Authentication => None,
            Protocol::Http1 => {
                self.backends.take_idle(backend, !outgoing.request.method.is_idempotent()).await
            }
            Protocol::Http2 => backend.multiplexed.permit(load).map(Connection::Http2),
        }
    }
}

#[cfg(test)]
mod tests;
