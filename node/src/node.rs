//! Assembles a node from its parts, and starts and stops it.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use graticule_gossip::{Codec, LoopbackCodec};
use graticule_gossip_core::View;
use graticule_node_admin::{AdminState, StartLog};
use graticule_node_archive::Archive;
use graticule_node_calls::CallLog;
use graticule_node_config::config::NodeConfig;
use graticule_node_control::disks::Disks;
use graticule_node_data::DataDirectory;
use graticule_node_evidence::Recorder;
use graticule_node_link::tunnel::{EndpointGuard, ShutdownReason, TUNNEL_CLOSE_TIMEOUT};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::task::{Task, Threads};
use graticule_node_runtime::world::{InheritedSockets, World};
use graticule_node_state::{DrainControl, NodeState, Phase};
use graticule_node_telemetry::{AccessLog, Exporter};
use graticule_node_usage::UsageLog;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

mod activate;
mod announce;
mod challenge_zone;
mod check;
mod control;
mod eraser;
mod evidence_keys;
mod fault;
mod first_documents;
mod generation;
mod guarded_net;
mod lives;
mod missing_tenants;
mod reload;
mod resources;
mod saved_buckets;
mod shutdown;
mod start;
mod unreadable_files;
mod warnings;
mod worker;

pub(crate) use check::tcp_addresses;
pub use fault::StartError;
use saved_buckets::BucketFile;
pub(crate) use worker::workers;

/// The encoding of gossip messages between nodes.
pub enum GossipCodec {
    /// Messages are encoded as bytes.
    Bytes,
    /// Another codec. Simulations pass messages as values.
    Other(Box<dyn Codec>),
}

/// A running node. Dropping it stops the node immediately.
#[derive(Debug)]
pub struct Node {
    addresses: Addresses,
    shared: Arc<NodeState>,
    drain_control: Arc<DrainControl>,
    view: watch::Receiver<Arc<View>>,
    ended: watch::Receiver<Option<ShutdownReason>>,
    /// Requests a reload of certificates and documents, and of geo databases.
    reload: [mpsc::Sender<oneshot::Sender<()>>; 2],
    phase: watch::Sender<Phase>,
    endpoint_guard: Option<EndpointGuard>,
    control: Vec<Task>,
    /// The tasks that save usage, calls and evidence. They end before the others if peers fetch the last records.
    recording: Vec<Task>,
    disks: Arc<Disks>,
    workers: Vec<Worker>,
    /// The tasks of the control runtime own it.
    admin: Weak<AdminState>,
    /// Stopped last, because workers write their remaining entries when they stop.
    access_log: Option<AccessLog>,
    /// Stopped after the workers, for the same reason.
    exporter: Option<Exporter>,
    /// Saved after the workers have handed over their last counts.
    usage: Option<UsageLog>,
    /// Saved at the same time.
    calls: Option<Arc<CallLog>>,
    /// Signs its last record after the workers have stopped.
    evidence: Option<Arc<Recorder>>,
    /// Written after the last request.
    bucket_file: BucketFile,
    starts: Arc<StartLog>,
    data: DataDirectory,
}

#[derive(Debug)]
enum Worker {
    Thread(Option<JoinHandle<()>>),
    /// A worker on this thread, which runs until its task is dropped.
    Here {
        _task: Task,
    },
}

/// The listen addresses of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// The HTTP listener for clients.
    pub http: SocketAddr,
    /// The HTTPS listener for clients, if it is configured.
    pub https: Option<SocketAddr>,
    /// The control endpoint for other nodes. Workers use the ports after it.
    pub mesh: SocketAddr,
    /// The listener of the admin API.
    pub admin: SocketAddr,
    /// The listener for metrics, if it is configured.
    pub metrics: Option<SocketAddr>,
}

impl Node {
    /// Starts a node on this machine, with a thread for each worker. Must be called on a local runtime.
    pub async fn start(config: NodeConfig) -> Result<Self, StartError> {
        Self::start_with(config, Arc::default()).await
    }

    /// Like [`start`](Self::start), but uses the sockets of a supervisor instead of binding their addresses.
    pub async fn start_with(config: NodeConfig, sockets: Arc<InheritedSockets>) -> Result<Self, StartError> {
        let world = World::system_with(&config.dns_servers, sockets);
        Self::start_in(world, config, Threads::Own, GossipCodec::Bytes).await
    }

    /// Checks a configuration and the files that it names without writing files or listening.
    /// Returns errors that would prevent the start of the node or affect some of its clients, and
    /// warnings about probable mistakes.
    pub fn faults(world: &World, config: &NodeConfig) -> Vec<Diagnostic> {
        check::faults(world, config)
    }

    /// Returns those errors of [`faults`](Self::faults) that prevent the start.
    pub(crate) fn obstacles(world: &World, config: &NodeConfig) -> Vec<StartError> {
        check::obstacles(world, config)
    }

    /// Starts a node in the given world.
    pub async fn start_in(
        world: World,
        config: NodeConfig,
        threads: Threads,
        codec: GossipCodec,
    ) -> Result<Self, StartError> {
        // Boxed, because this future is large, and needed only once.
        Box::pin(start::start(world, config, threads, codec)).await
    }

    /// Returns the listen addresses.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Returns the state that the node's runtimes share.
    pub fn shared(&self) -> &Arc<NodeState> {
        &self.shared
    }

    pub fn data_directory(&self) -> &DataDirectory {
        &self.data
    }

    /// Returns the control for draining and shutting down the node.
    pub fn drain_control(&self) -> &Arc<DrainControl> {
        &self.drain_control
    }

    /// Returns the members of the mesh, including lost ones.
    pub fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.clone()
    }

    /// Reads all files again now, even if no change was detected, and reopens the access log. Returns
    /// once the files have been read.
    pub async fn reload(&self) {
        if let Some(log) = &self.access_log {
            log.reopen();
        }
        let pending = self.reload.each_ref().map(|reload| {
            let (done, is_done) = oneshot::channel();
            // If the queue is full, another request is pending, and the files are read in any case.
            reload.try_send(done).ok().map(|()| is_done)
        });
        for is_done in pending.into_iter().flatten() {
            let _ = is_done.await;
        }
    }

    /// Applies the access log and the tokens of a changed configuration, or nothing if the log cannot be opened.
    /// `awaiting_restart` names its other changes.
    pub(crate) fn reconfigure(
        &self,
        config: &NodeConfig,
        awaiting_restart: Vec<String>,
    ) -> Result<(), StartError> {
        if let Some(log) = &self.access_log {
            log.set_path(config.access_log.as_deref())
                .map_err(|error| StartError::access_log(config, error))?;
        }
        if let Some(admin) = self.admin.upgrade() {
            admin.reconfigure(config, awaiting_restart);
        }
        // Announces whether the node has tokens.
        self.shared.republish();
        Ok(())
    }

    /// Waits until the node stops accepting connections and requests.
    pub async fn closing(&self) {
        // Cannot fail, because this node holds the sender.
        let _ = self.phase.subscribe().wait_for(|phase| *phase != Phase::Serving).await;
    }

    /// Waits until the node has joined the mesh, or has stopped waiting for unreachable regions.
    pub async fn joined(&self) {
        // Cannot fail, because this node holds the sender.
        let _ = self.shared.readiness.joining.subscribe().wait_for(|joining| !joining).await;
    }

    /// Returns descriptions of workers that do not respond within `limit` and of failed tasks, for the
    /// supervisor of the process. Must be called on the control runtime, whose own liveness is thereby
    /// checked as well.
    pub(crate) async fn ailments(&self, limit: Duration) -> Vec<String> {
        let silent = self.shared.liveness.silent(limit).await;
        let workers = silent.into_iter().map(|worker| format!("worker {worker} does not answer"));
        let ended = self.control.iter().chain(&self.recording).any(Task::has_ended);
        workers.chain(ended.then(|| "a task of the control runtime has stopped".to_owned())).collect()
    }

    /// Waits until the node has drained. Returns the reason to pass to [`Node::stop`].
    pub async fn left(&self) -> ShutdownReason {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(shutdown_reason) => shutdown_reason.unwrap_or(ShutdownReason::Stopped),
            Err(_) => ShutdownReason::Stopped,
        }
    }

    /// Closes all tunnels with the given reason and stops the node. Then it saves the last usage, evidence and the
    /// buckets of slow budgets, and exports the last telemetry. A worker that has not stopped within a second is abandoned and ends with
    /// the process.
    pub async fn stop(mut self, shutdown_reason: ShutdownReason) {
        self.phase.send_replace(Phase::Ended(shutdown_reason));
        let mut unsaved = Vec::new();
        if let Some(copies) = self.shared.copies().cloned() {
            // Without a bucket, only the holders can keep the usage that the disk refuses.
            let lacks_usage = self.usage.as_ref().is_some_and(|usage| !usage.queue().is_writable());
            if self.drain_control.has_ended_by_order() || lacks_usage && self.shared.archive().is_none() {
                copies.begin_stop();
                Box::pin(self.hand_over_records(copies.own(), &mut unsaved)).await;
            }
            copies.own().close();
        }
        self.shared.drain.finish();
        let endpoint_guard = self.endpoint_guard.take();
        let mut control = std::mem::take(&mut self.control);
        control.append(&mut self.recording);
        // Each worker keeps a receiver until it has stopped.
        let workers_end = timeout(STOP_TIMEOUT, self.phase.closed());
        let control_ends = async {
            // A forwarder passes datagrams only while it has a control tunnel with this node. An edge that misses the close
            // of a request tunnel never learns which of its requests it may send elsewhere.
            if self.shared.detours.routes().has_detours() {
                let _ = timeout(STOP_TIMEOUT, self.phase.closed()).await;
            }
            if let Some(endpoint_guard) = endpoint_guard {
                endpoint_guard.close_and_wait(shutdown_reason, control).await;
            }
        };
        if let ((), Err(_), ()) = tokio::join!(control_ends, workers_end, self.starts.end()) {
            tracing::error!("worker did not stop in time; exiting without it");
            self.workers.clear();
        }
        self.finish_records(&mut unsaved).await;
        if let Some(log) = self.access_log.take() {
            log.finish().await;
        }
        if timeout(FLUSH_TIMEOUT, self.data.flush()).await.is_err() {
            tracing::warn!("stopping before all files are saved");
        }
        self.bucket_file.save(&self.shared.snapshot()).await;
        if let Some(archive) = self.shared.archive() {
            let jobs = [unsaved, archive.finish().await].concat();
            if jobs.is_empty() {
                tracing::info!("everything is archived");
            } else {
                tracing::error!(?jobs, "stopping before everything is archived; keep this node's disk");
            }
        }
        if let Some(exporter) = self.exporter.take() {
            exporter.finish().await;
        }
    }

    /// Saves the last records while the control tunnels are still open, so that peers can fetch them.
    async fn hand_over_records(&mut self, own: &Archive, unsaved: &mut Vec<&'static str>) {
        self.recording.clear();
        // The caller logs a worker that does not stop.
        let _ = timeout(STOP_TIMEOUT, self.phase.closed()).await;
        self.finish_records(unsaved).await;
        let mut failed_jobs = own.finish().await;
        failed_jobs.extend_from_slice(unsaved);
        let status = self.disks.hand_over(&failed_jobs).await;
        // Terraform's rollout looks for these messages.
        if let Some(cause) = &status.lag {
            tracing::error!(%cause, "stopping before everything is copied; keep this node's disk");
        } else if let Some(holder) = &status.dead {
            tracing::error!(%holder, "stopping while the only other holder is down; keep this node's disk");
        } else {
            tracing::info!(holders = ?status.holders, "everything that may be copied is copied");
        }
        sleep(HAND_OVER_LINGER).await;
    }

    /// Adds to `unsaved` what no job of the archive can find to be missing.
    async fn finish_records(&mut self, unsaved: &mut Vec<&'static str>) {
        if let Some(usage) = self.usage.take() {
            usage.finish().await;
        }
        if let Some(recorder) = self.evidence.take()
            && !recorder.finish().await
        {
            unsaved.push("the last record of evidence");
        }
        if let Some(calls) = self.calls.take() {
            calls.finish().await;
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.shared.drain.finish();
        self.phase.send_replace(Phase::Ended(ShutdownReason::Stopped));
        self.endpoint_guard.take();
        self.control.clear();
        self.recording.clear();
        if let Some(archive) = self.shared.own_archive() {
            archive.close();
        }
        for worker in &mut self.workers {
            if let Worker::Thread(thread) = worker {
                // A panic of the worker was already logged.
                let _ = thread.take().map(JoinHandle::join);
            }
        }
    }
}

impl GossipCodec {
    fn open(self, own: IpAddr, mesh_port: u16) -> Box<dyn Codec> {
        match self {
            Self::Other(codec) => codec,
            Self::Bytes => Box::new(LoopbackCodec::new(Some(SocketAddr::new(own, mesh_port)))),
        }
    }
}

/// Maximum time for the workers to stop. Each waits for its peers, and for the whole
/// [`TUNNEL_CLOSE_TIMEOUT`] if one of them is unreachable.
const STOP_TIMEOUT: Duration = TUNNEL_CLOSE_TIMEOUT.saturating_mul(2);
/// How long a stopping node waits for the changes that its stores have queued.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a drained node stays after its hand-over, so that `graticule drain --wait` gets the result.
const HAND_OVER_LINGER: Duration = Duration::from_secs(2);
