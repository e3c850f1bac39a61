//! Passes the requests for portals from the workers to the control runtime, and their responses back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::shares::{Lane, ShareLimits, Shares};
use graticule_node_base::turns::Turns;
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use graticule_node_routing::retry::Failure;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// The requests of one node. Tenants take turns, and of a tenant's clients, the one with the fewest waiting goes first.
///
/// Each waiting request is in flight at a worker, whose limits therefore bound the number of tenants here.
#[derive(Debug, Default)]
pub struct PortalQueue(Arc<Shared>);

/// A request that residency and the tenant's networks permit here.
pub struct PortalRequest {
    /// The documents that have admitted it.
    pub policy: Arc<Policy>,
    /// Its tenant in `policy`, which has a portal.
    pub tenant: Arc<Tenant>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// The host and port that the client has asked for, in lower case.
    pub authority: String,
    pub method: Method,
    /// The query may have a token, and must not be logged.
    pub target: PathAndQuery,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub request_id: Option<String>,
}

pub type PortalResponse = http::Response<Bytes>;

/// Returns the response to one request. Until it is dropped, the request counts against its tenant's share.
#[derive(Debug)]
pub struct PortalResponder {
    sender: oneshot::Sender<PortalResponse>,
    _permit: Permit,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a request may be able to start.
    changed: Notify,
}

#[derive(Debug)]
struct State {
    turns: Turns<TenantId, Place>,
    /// Only the tenants that have requests waiting.
    waiting: BTreeMap<TenantId, BTreeMap<Place, Waiting>>,
    downloads: Shares<TenantId>,
    numbers_issued: u64,
}

/// The order of a tenant's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// How many requests of its client were waiting when it came.
    rank: usize,
    number: u64,
}

#[derive(Debug)]
struct Waiting {
    request: PortalRequest,
    client: ClientKey,
    sender: oneshot::Sender<PortalResponse>,
}

/// Removes a request that still waits when it is dropped.
struct Ticket<'q> {
    shared: &'q Shared,
    lane: Lane<TenantId>,
    place: Place,
}

/// A tenant's turn.
#[derive(Debug)]
struct Permit {
    shared: Arc<Shared>,
    lane: Lane<TenantId>,
}

/// A long body, which counts against its tenant's share for as long as any part of it is in memory.
struct Download {
    body: Bytes,
    shared: Arc<Shared>,
    lane: Lane<TenantId>,
}

impl PortalQueue {
    /// The limit for the body of a request.
    pub const BODY_BYTES_MAX: usize = 64 * 1024;
    /// The limit for the body of a response.
    pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
    /// The most responders that exist at once.
    pub const RUNNING_MAX: usize = 32;
    /// How long a request takes at most, including its wait.
    pub const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);

    /// Waits for the portal's response. A failure is unprocessed only if the request may be sent to another node.
    pub async fn call(&self, request: PortalRequest, client: ClientKey) -> Result<PortalResponse, Failure> {
        let is_safe = request.method.is_safe();
        let (sender, mut receiver) = oneshot::channel();
        let ticket = self.push(Waiting { request, client, sender }).ok_or(OVERLOADED)?;
        let outcome = match timeout(WAIT_MAX, &mut receiver).await {
            Ok(outcome) => outcome,
            Err(_) if ticket.withdraw() => return Err(OVERLOADED),
            Err(_) => timeout(Self::RESPONSE_TIMEOUT.saturating_sub(WAIT_MAX), receiver)
                .await
                .map_err(|_| Failure::sent(Reason::DeadlineExceeded))?,
        };
        let response = outcome.map_err(|_| FAILED)?;
        match response.body().len() {
            0..=PAGE_BYTES_MAX => Ok(response),
            bytes if bytes > Self::RESPONSE_BYTES_MAX => Err(FAILED),
            _ if lock(&self.0).downloads.try_take(&ticket.lane) => Ok(response.map(|body| {
                Bytes::from_owner(Download { body, shared: Arc::clone(&self.0), lane: ticket.lane.clone() })
            })),
            _ => Err(if is_safe { OVERLOADED } else { FAILED }),
        }
    }

    /// Waits for the request whose turn it is. Only one task may call this. No request is lost if the future is dropped.
    pub async fn next(&self) -> (PortalRequest, PortalResponder) {
        loop {
            let next = lock(&self.0).pop();
            if let Some((lane, Waiting { request, sender, .. })) = next {
                let permit = Permit { shared: Arc::clone(&self.0), lane };
                return (request, PortalResponder { sender, _permit: permit });
            }
            self.0.changed.notified().await;
        }
    }

    /// Returns `None` if the tenant or the client has too many requests waiting.
    fn push(&self, waiting: Waiting) -> Option<Ticket<'_>> {
        let lane = Lane::of(waiting.request.tenant.id.clone());
        let mut state = lock(&self.0);
        state.numbers_issued += 1;
        let number = state.numbers_issued;
        let of_tenant = state.waiting.entry(lane.tenant.clone()).or_default();
        let rank = of_tenant.values().filter(|other| other.client == waiting.client).count();
        if of_tenant.len() >= TENANT_WAITING_MAX || rank >= CLIENT_WAITING_MAX {
            return None;
        }
        let place = Place { rank, number };
        of_tenant.insert(place, waiting);
        state.turns.push(&lane, Moment::default(), place);
        drop(state);
        self.0.changed.notify_one();
        Some(Ticket { shared: &self.0, lane, place })
    }
}

impl PortalResponder {
    pub fn respond(self, response: PortalResponse) {
        // The client may be gone.
        drop(self.sender.send(response));
    }

    /// Returns whether nobody waits for the response any more.
    pub fn is_abandoned(&self) -> bool {
        self.sender.is_closed()
    }
}

impl State {
    /// All requests are due at once, so only the turns decide.
    fn pop(&mut self) -> Option<(Lane<TenantId>, Waiting)> {
        let (lane, place) = self.turns.pop(Moment::default())?;
        let waiting = self.take(&lane.tenant, place)?;
        Some((lane, waiting))
    }

    fn take(&mut self, tenant: &TenantId, place: Place) -> Option<Waiting> {
        let of_tenant = self.waiting.get_mut(tenant)?;
        let waiting = of_tenant.remove(&place);
        if of_tenant.is_empty() {
            self.waiting.remove(tenant);
        }
        waiting
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            turns: Turns::new(RUNNING),
            waiting: BTreeMap::new(),
            downloads: Shares::new(DOWNLOADS),
            numbers_issued: 0,
        }
    }
}

impl Ticket<'_> {
    /// Returns whether the request was still waiting, so that the portal never gets it.
    fn withdraw(&self) -> bool {
        let mut state = lock(self.shared);
        state.turns.remove(&self.lane, Moment::default(), self.place);
        state.take(&self.lane.tenant, self.place).is_some()
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        lock(&self.shared).turns.finish(&self.lane);
        self.shared.changed.notify_one();
    }
}

impl AsRef<[u8]> for Download {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        lock(&self.shared).downloads.release(&self.lane);
    }
}

/// Omits the query, the headers and the body, which have secrets.
impl std::fmt::Debug for PortalRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PortalRequest")
            .field("tenant", &self.tenant.id)
            .field("method", &self.method)
            .field("path", &self.target.path())
            .finish_non_exhaustive()
    }
}

fn lock(shared: &Shared) -> MutexGuard<'_, State> {
    shared.state.lock()
}

const RUNNING: ShareLimits = ShareLimits { permits: PortalQueue::RUNNING_MAX, reserved: 16 };
const DOWNLOADS: ShareLimits = ShareLimits { permits: 8, reserved: 4 };
/// A longer body is a download.
const PAGE_BYTES_MAX: usize = 4 << 20;
const TENANT_WAITING_MAX: usize = 256;
const CLIENT_WAITING_MAX: usize = 64;
const WAIT_MAX: Duration = Duration::from_secs(10);
const OVERLOADED: Failure = Failure::not_sent(Reason::Overloaded);
const FAILED: Failure = Failure::sent(Reason::BackendFailed);

#[cfg(test)]
mod tests;
