//! Starts the tasks of the control runtime: mesh, gossip, health checks, admin API and reloads.

use std::rc::Rc;
use std::sync::Arc;

use graticule_gossip::Codec;
use graticule_gossip_core::View;
use graticule_node_core::Policy;
use graticule_node_core::pool::MemberId;
use graticule_node_core::shared::StreakEvent;
use tokio::sync::{mpsc, oneshot, watch};

use super::activate::{self, Activation};
use super::reload::{self, Publisher, ReloadRequests};
use super::resources::Resources;
use super::{Addresses, StartError, announce};
use crate::admin;
use crate::certificates::Certificates;
use crate::history::{HistoryCall, HistoryHandle, HistoryState};
use crate::issuers;
use crate::node_state::{DrainControl, Span, SpanCounts};
use crate::peers::{self, Mesh, Tracking};
use crate::replication::{Driver, DriverParts};
use crate::task::{self, Background, Task, Threads};
use crate::telemetry::LogCounts;
use crate::upstream::checks::{self, CheckedPolicy, HealthCheckerConfig};
use crate::usage::UsageLog;

mod mesh;
mod observability;

use mesh::GossipHandles;
use observability::{admin_state, export, measure_polls, metrics};

/// The components that the control runtime needs to start.
pub(super) struct ControlSetup {
    pub(super) resources: Resources,
    pub(super) addresses: Addresses,
    pub(super) drain_control: Arc<DrainControl>,
    /// Requests that documents be read again.
    pub(super) reload: mpsc::Sender<oneshot::Sender<()>>,
    pub(super) reloads: ReloadRequests,
    /// The counters of the access log, if there is one.
    pub(super) access_log: Option<Arc<LogCounts>>,
    /// The spans from workers and their counters, if traces are exported.
    pub(super) spans: Option<(Arc<SpanCounts>, mpsc::Receiver<Span>)>,
    /// The usage records, if they are enabled.
    pub(super) usage: Option<UsageLog>,
}

/// The running tasks of the control runtime.
pub(super) struct Control {
    pub(super) tasks: Vec<Task>,
    /// The members of the mesh according to gossip.
    pub(super) view: watch::Receiver<Arc<View>>,
    /// The history of documents, if this node takes part in it.
    pub(super) history: Option<HistoryHandle>,
}

/// What this node knows about the others, and about their documents.
struct FleetState {
    tracking: Rc<Tracking>,
    /// The members of the mesh according to gossip.
    view: watch::Receiver<Arc<View>>,
    /// The history of documents, if this node takes part in it.
    history: Option<HistoryHandle>,
}

/// Starts all tasks of the control runtime.
pub(super) async fn start(mut setup: ControlSetup, codec: Box<dyn Codec>) -> Result<Control, StartError> {
    let threads = setup.resources.threads;
    let polls = measure_polls(&setup.resources);
    let (background, responses) = (background("pools", threads)?, background("responses", threads)?);
    let tracking = mesh::tracking(&setup.resources);
    let seeds = mesh::seeds(&setup.resources.config);
    let started = mesh::start_gossip(&setup.resources, codec, &seeds).await?;
    let GossipHandles { gossip, said, outbound, inbound } = started;
    let (history, channel) = history_handle(setup.resources.history.as_deref());
    let fleet = FleetState { tracking, view: gossip.view(), history };

    let metrics = metrics(&setup, &fleet, polls);
    let exporting = export(&mut setup, &metrics, &responses);
    let (remote, remote_calls) = mpsc::channel(REMOTE_CALLS_MAX);
    let admin = admin_state(&setup, &fleet, metrics, (remote, responses));
    let mesh = mesh::create(&setup.resources, &fleet, inbound, (seeds, Arc::clone(&admin)));
    let history = start_history(&mut setup, &mesh, channel);
    let FleetState { tracking, view, history: handle } = fleet;
    let queues = (outbound, remote_calls);
    let mut tasks = Vec::from(mesh::start(&setup.resources, Rc::clone(&tracking), mesh, queues));

    let resources = setup.resources;
    let tls = resources.admin_certificates.as_ref().map(Certificates::http1_server_config).transpose();
    let tls = tls.map_err(|error| StartError::Certificates(format!("the TLS library refused: {error}")))?;
    let shared = resources.shared;
    let (policies, policy) = watch::channel(Arc::clone(&shared.snapshot().policy));
    let checking = HealthCheckerConfig {
        world: resources.world.clone(),
        region: admin.region.clone(),
        trust: resources.pools.trust,
        events: Arc::clone(&shared.pool_events),
        background: Arc::clone(&background),
    };
    let activation = Activation {
        shared: Arc::clone(&shared),
        tracking: Rc::clone(&tracking),
        region: admin.region.clone(),
        background,
    };
    tasks.extend(start_pool_tasks(checking, resources.failing, policy, activation));
    tasks.push(task::spawn("issuers", issuers::run(Arc::clone(&shared), resources.world.clone())));
    let publisher = Publisher { shared: Arc::clone(&shared), policies, clock: resources.world.clock };
    let reloading = reload::start(resources.files, &publisher, setup.reloads, threads);
    tasks.extend(reloading.map_err(|error| StartError::Thread(error.to_string()))?);
    tasks.extend([
        task::spawn("tracker", peers::track(Rc::clone(&tracking), Arc::clone(&shared), resources.refusals)),
        task::spawn("announcements", announce::run(shared, gossip, said, tracking)),
        task::spawn("admin", admin::run(resources.admin.0, tls, admin)),
    ]);
    tasks.extend(exporting.into_iter().chain(history));
    Ok(Control { tasks, view, history: handle })
}

/// Starts the tasks that check the region's backends and activate each policy once the state of its
/// pools is known.
fn start_pool_tasks(
    checking: HealthCheckerConfig,
    failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    policy: watch::Receiver<Arc<Policy>>,
    activation: Activation,
) -> [Task; 2] {
    let now = activation.shared.snapshot();
    let (policy_now, pools) = (Arc::clone(&now.policy), Arc::clone(&now.pools));
    let (checked, states) = watch::channel(CheckedPolicy { policy: policy_now, pools });
    [
        task::spawn("health checks", checks::run(checking, failing, policy, checked)),
        task::spawn("activation", activate::run(activation, states)),
    ]
}

fn background(name: &'static str, threads: Threads) -> Result<Arc<Background>, StartError> {
    Background::start(name, threads).map(Arc::new).map_err(|error| StartError::Thread(error.to_string()))
}

/// What the task of the history needs to receive messages and to publish its state.
struct HistoryChannel {
    sender: mpsc::WeakSender<HistoryCall>,
    calls: mpsc::Receiver<HistoryCall>,
    state: watch::Sender<Arc<HistoryState>>,
}

/// Creates the handle of the history, if this node takes part in it.
fn history_handle(parts: Option<&DriverParts>) -> (Option<HistoryHandle>, HistoryChannel) {
    let (sender, calls) = mpsc::channel(HISTORY_CALLS_MAX);
    let (state, seen) = watch::channel(Arc::default());
    let channel = HistoryChannel { sender: sender.downgrade(), calls, state };
    (parts.map(|parts| HistoryHandle::new(sender, seen, parts.background())), channel)
}

/// Starts the task that maintains the history, if this node takes part in it.
fn start_history(setup: &mut ControlSetup, mesh: &Rc<Mesh>, channel: HistoryChannel) -> Option<Task> {
    let parts = setup.resources.history.take()?;
    let HistoryChannel { sender, calls, state } = channel;
    let driver = Driver::new(parts, Rc::clone(mesh), (sender, state), setup.reload.clone());
    Some(task::spawn("history", driver.run(calls)))
}

/// Maximum number of queued messages to the task of the history.
const HISTORY_CALLS_MAX: usize = 256;
/// Maximum number of queued admin calls to other nodes.
const REMOTE_CALLS_MAX: usize = 64;
