//! The admin server: serves the node's state as JSON to operators and other nodes.

use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::routing::{MethodRouter, get, post};
use graticule_gossip_core::{NodeName, RegionName, View};
use graticule_node_api::{Problem, Route};
use graticule_node_core::framing::{AdminAnswer, AdminCall};
use graticule_node_core::mesh::TunnelStatus;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::history::HistoryHandle;
use crate::node_state::{DrainControl, NodeState};
use crate::task::{self, Background};
use crate::usage::UsageLog;
use crate::world::{Clock, Listener, Stream, WriteTimeoutStream};

mod access;
mod budget_states;
mod budgets;
mod connection_slots;
mod drain;
mod event_stream;
mod events;
mod forecast;
mod handlers;
mod history;
mod host;
mod lists;
mod metrics_page;
mod paced;
mod peer_calls;
mod problems;
mod remote;
mod responses;
mod tls;
mod usage;
mod why;
mod why_gate;

pub use access::Access;
use connection_slots::{ConnectionSlot, ConnectionSlots, GuardedBody, SlotOutcome};
pub use events::Subscribers;
pub use lists::{FleetLists, OwnLists};
pub use metrics_page::MetricsPage;
use paced::Paced;

/// The state that the admin server serves.
#[derive(Debug)]
pub struct AdminState {
    /// Snapshot, load and drain state.
    pub shared: Arc<NodeState>,
    /// Receives drain and undrain commands.
    pub drain_control: Arc<DrainControl>,
    /// The members of the mesh that gossip knows.
    pub view: watch::Receiver<Arc<View>>,
    /// The peers that control tunnels are kept to.
    pub tunnels: watch::Receiver<Arc<Vec<TunnelStatus>>>,
    /// Carries calls to other nodes.
    pub remote: mpsc::Sender<RemoteCall>,
    /// The name of this node.
    pub node: NodeName,
    /// The region in this node's certificate.
    pub region: RegionName,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The address of the HTTP listener.
    pub http: SocketAddr,
    /// The address of the HTTPS listener, if there is one.
    pub https: Option<SocketAddr>,
    /// Renders the metrics for Prometheus.
    pub metrics: MetricsPage,
    /// Authorizes callers and limits their rate.
    pub access: Arc<Access>,
    /// The subscribers to events.
    pub subscribers: Arc<Subscribers>,
    /// Lists of this node's own state.
    pub own_lists: Arc<OwnLists>,
    /// Lists that are collected from the whole fleet.
    pub fleet_lists: Arc<FleetLists>,
    /// Limits the number of clients that watch lists.
    pub watchers: Arc<Semaphore>,
    /// The background thread that computes large responses.
    pub background: Arc<Background>,
    /// The history of the fleet's documents, if this node takes part in it.
    pub history: Option<HistoryHandle>,
    /// The usage records, if they are enabled.
    pub usage: Option<UsageLog>,
}

/// An admin call that is sent to another node.
#[derive(Debug)]
pub struct RemoteCall {
    /// The node that the call is for.
    pub node: NodeName,
    /// The call.
    pub call: AdminCall,
    /// Whether another node of its region may forward the call, if there is no tunnel to it.
    pub may_pass_on: bool,
    /// Receives the response, or the reason why there is none.
    pub answer: oneshot::Sender<Result<AdminAnswer, String>>,
}

/// Returns the semaphore that limits the number of clients that watch lists.
pub fn watchers() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(lists::WATCHERS_MAX))
}

/// Serves the admin API until the future is dropped, with TLS if `tls` is set.
pub async fn run(listener: Box<dyn Listener>, tls: Option<Arc<ServerConfig>>, state: Arc<AdminState>) {
    serve(listener, tls, state, LIMITS).await;
}

/// Limits on the connections of clients.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// The maximum number of open connections. Another one replaces the connection that has been idle
    /// longest. If all are processing requests, it waits.
    connections_max: usize,
    /// The maximum number of open connections from one address. Another one replaces the address's
    /// longest idle connection. If all are processing requests, it is closed.
    per_address_max: usize,
    /// The time from the start of a connection, or its last response, to the end of the next request
    /// head.
    head_timeout: Duration,
    /// How long a client may read nothing of a response.
    take_timeout: Duration,
}

async fn serve(
    listener: Box<dyn Listener>,
    tls: Option<Arc<ServerConfig>>,
    state: Arc<AdminState>,
    limits: Limits,
) {
    let places = ConnectionSlots::new(limits.connections_max, limits.per_address_max);
    let service = TowerToHyperService::new(router(state));
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(limits.head_timeout);
    loop {
        let (stream, peer) = accept(&*listener).await;
        let place = match places.take(peer.ip().to_canonical()).await {
            SlotOutcome::Free(place) => place,
            SlotOutcome::Instead(place) => {
                // Gives the client time to send its request before later connections can replace its
                // own.
                tokio::time::sleep(DISMISSAL_PAUSE).await;
                place
            }
            SlotOutcome::Refused => continue,
        };
        let stream: Stream = Box::new(WriteTimeoutStream::new(stream, limits.take_timeout));
        let secured = timeout(limits.head_timeout, tls::secure(stream, tls.clone()));
        task::spawn_detached(
            "admin connection",
            serve_client(server.clone(), secured, service.clone(), place),
        );
    }
}

/// Serves one connection until it ends or is closed to make room for another one.
async fn serve_client(
    server: http1::Builder,
    secured: impl Future<Output = Result<std::io::Result<Stream>, Elapsed>>,
    service: TowerToHyperService<Router>,
    place: ConnectionSlot,
) {
    let place = Rc::new(place);
    let answering = Rc::clone(&place);
    let counted = service_fn(move |request| {
        let (answering, answer) = (answering.begin_request(), service.call(request));
        async move { answer.await.map(|answer| answer.map(|body| GuardedBody::new(body, answering))) }
    });
    let connection = async {
        match secured.await {
            Ok(Ok(stream)) => {
                let ended = server.serve_connection(TokioIo::new(Paced::new(stream)), counted).await;
                ended.map_err(|error| error.to_string())
            }
            Ok(Err(error)) => Err(format!("the TLS handshake failed: {error}")),
            Err(_) => Err("the TLS handshake timed out".to_owned()),
        }
    };
    tokio::select! {
        ended = connection => if let Err(error) = ended {
            tracing::debug!(%error, "admin connection ended");
        },
        () = place.evicted() => tracing::debug!("closed an idle admin connection to make room for a new one"),
    }
}

async fn accept(listener: &dyn Listener) -> (Stream, SocketAddr) {
    loop {
        match poll_fn(|cx| listener.poll_accept(cx)).await {
            Ok(arrival) => return (arrival.stream, arrival.peer),
            Err(error) => {
                tracing::warn!(%error, "admin server cannot accept a connection; retrying");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Responds to a call from another node. A call for a third node is forwarded to it once.
pub(crate) async fn answer_remote(state: Arc<AdminState>, call: AdminCall) -> AdminAnswer {
    peer_calls::answer(&state, call).await
}

fn router(state: Arc<AdminState>) -> Router {
    let add = |router: Router<Arc<AdminState>>, route: Route| router.route(route.path(), handler(route));
    let router = Route::ALL.into_iter().fold(Router::new(), add);
    let guard = axum::middleware::from_fn_with_state(Arc::clone(&state), access::guard);
    router.fallback(handlers::unknown).layer(guard).with_state(state)
}

/// Returns the handler of a route.
fn handler(route: Route) -> MethodRouter<Arc<AdminState>> {
    match route {
        Route::Health => get(handlers::health),
        Route::Ready => get(handlers::ready),
        Route::Nodes => get(handlers::nodes),
        Route::Regions => get(handlers::regions),
        Route::Tenants => get(handlers::tenants),
        Route::Pools => get(handlers::pools),
        Route::Tunnels => get(handlers::tunnels),
        Route::Reloads => get(handlers::reloads),
        Route::Why => get(handlers::why),
        Route::Events => get(handlers::events),
        Route::Watch => get(handlers::watch),
        Route::Forecast => get(handlers::forecast),
        Route::Budgets => get(handlers::budgets),
        Route::Usage => get(usage::totals),
        Route::UsageRecords => get(usage::records),
        Route::UsageAcknowledge => post(usage::acknowledge),
        Route::Session => get(handlers::session),
        Route::Drain | Route::Undrain => post(handlers::drain),
        Route::History => get(history::overview),
        Route::HistoryDocuments => get(history::documents),
        Route::HistoryFound => post(history::found).layer(history::body_limit()),
        Route::HistoryRecover => post(history::recover),
        Route::HistoryChanges => post(history::change).layer(history::body_limit()),
        Route::HistoryVoters => post(history::voters),
        Route::HistoryHalt => post(history::halt),
        Route::Metrics => get(handlers::metrics),
        Route::OpenApi => get(handlers::openapi),
    }
}

/// Returns why a query was rejected, without the prefix of axum's own message.
fn rejection_reason(query: &QueryRejection) -> String {
    query.source().map_or_else(|| "the query cannot be read".to_owned(), ToString::to_string)
}

fn problem(status: u16, kind: &str, title: &str, detail: String) -> Problem {
    Problem { r#type: format!("urn:graticule:admin:{kind}"), title: title.to_owned(), status, detail }
}

const LIMITS: Limits = Limits {
    connections_max: 128,
    per_address_max: 64,
    head_timeout: Duration::from_secs(10),
    take_timeout: Duration::from_secs(10),
};
/// The pause after a connection was closed to make room. Multiplied by the connections per address, it
/// is the time that each new connection has to send a request.
const DISMISSAL_PAUSE: Duration = Duration::from_millis(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
