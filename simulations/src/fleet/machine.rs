//! A node of a simulated fleet: its host, and the process that runs on it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule::node::{GossipCodec, Node};
use graticule_gossip::EnvelopeStore;
use graticule_gossip_core::View;
use graticule_node_config::config::NodeConfig;
use graticule_node_mesh::shutdown::ShutdownInput;
use graticule_node_reader::source::Source;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Task, Threads};
use graticule_node_runtime::world::Disk;
use graticule_node_state::{DrainControl, NodeState};
use tokio::sync::{oneshot, watch};

use super::waf_engine;
use crate::plan::{ACCESS_LOG, DATA, HOME};
use crate::{Host, Process};

/// A machine with a node, which may be down.
#[derive(Debug)]
pub struct Machine {
    host: Host,
    region: String,
    handover: EnvelopeStore,
    /// The files that an operator created.
    image: Vec<(String, Vec<u8>)>,
    /// The process that is starting. A node without documents waits until it gets them.
    starting: RefCell<Option<Process>>,
    running: RefCell<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    shared: Arc<NodeState>,
    departure: Arc<DrainControl>,
    view: watch::Receiver<Arc<View>>,
    /// Closed when the node has ended, after a drain or a crash.
    gone: watch::Receiver<()>,
    process: Process,
}

impl Machine {
    pub(super) fn new(
        host: Host,
        region: &str,
        image: Vec<(String, Vec<u8>)>,
        handover: &EnvelopeStore,
    ) -> Self {
        let region = region.to_owned();
        let handover = handover.clone();
        let machine = {
            let (starting, running) = Default::default();
            Self { host, region, handover, image, starting, running }
        };
        machine.lay_out_disk();
        machine
    }

    /// Creates the files that an operator would create.
    fn lay_out_disk(&self) {
        for (path, contents) in &self.image {
            self.host.disk().put(path, contents.clone());
        }
    }

    /// Returns the path of the history on the disk of every machine.
    pub fn history_file() -> PathBuf {
        Path::new(DATA).join("history.redb")
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        self.host.name()
    }

    /// The node's region.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// The simulated host.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Returns what the node has written to its access log since the last call.
    pub(crate) fn take_access_log(&self) -> Vec<u8> {
        self.host.disk().take(ACCESS_LOG)
    }

    /// Returns the host names whose private keys are on the disk.
    pub fn stored_keys(&self) -> Vec<String> {
        let disk = self.host.disk();
        let mut files = disk.list(&Path::new(DATA).join("acme/certificates")).unwrap_or_default();
        files.retain(|path| {
            disk.read(path, usize::MAX)
                .is_ok_and(|text| String::from_utf8_lossy(&text).contains("PRIVATE KEY"))
        });
        files.iter().filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned())).collect()
    }

    /// Returns whether the node is running.
    pub fn is_running(&self) -> bool {
        self.running.borrow().is_some()
    }

    /// Returns the state that the node's components share, or an error if the node is down.
    pub fn shared(&self) -> io::Result<Arc<NodeState>> {
        let running = self.running.borrow();
        let running = running.as_ref().ok_or_else(|| io::Error::other(format!("{} is down", self.name())))?;
        Ok(Arc::clone(&running.shared))
    }

    /// Returns the node's current routing snapshot, or an error if the node is down.
    pub fn snapshot(&self) -> io::Result<Arc<Snapshot>> {
        Ok(self.shared()?.snapshot())
    }

    /// Returns the node in between for each peer that the node reaches by a detour; nothing if it is down.
    pub fn detours(&self) -> BTreeMap<String, String> {
        let running = self.running.borrow();
        let Some(Running { shared, .. }) = &*running else { return BTreeMap::new() };
        shared.detours.routes().detours().map(|(peer, via)| (peer.to_string(), via.to_string())).collect()
    }

    /// Returns the node's gossip view, or `None` if the node is down.
    pub fn view(&self) -> Option<Arc<View>> {
        self.running.borrow().as_ref().map(|running| Arc::clone(&running.view.borrow()))
    }

    /// Returns whether the node is ready for requests, as a load balancer's health check would see it.
    pub fn is_ready(&self) -> bool {
        let running = self.running.borrow();
        running.as_ref().is_some_and(|Running { shared, .. }| {
            !shared.drain.is_draining()
                && !*shared.readiness.joining.borrow()
                && !shared.snapshot().is_cordoned_here()
        })
    }

    /// Starts the machine if it is down, then the node with the configuration on its disk. Returns when
    /// the node listens, or the error that prevented it from starting.
    pub async fn start(&self) -> io::Result<()> {
        self.host.start();
        let (ready, is_ready) = oneshot::channel();
        let (living, gone) = watch::channel(());
        let process = run(self.host.clone(), self.handover.clone(), ready, living);
        self.starting.replace(Some(Process::spawn(self.name(), process)));
        // Without an answer, the machine has crashed, and another process may be starting.
        let crashed = || io::Error::other("the machine has crashed");
        let started = is_ready.await.map_err(|_| crashed())?;
        let process = self.starting.take().ok_or_else(crashed)?;
        let (shared, departure, view) = started?;
        self.running.replace(Some(Running { shared, departure, view, gone, process }));
        Ok(())
    }

    /// Drains the node, as `graticule drain` does. Fails if the node is down.
    pub fn drain(&self) -> io::Result<()> {
        self.send_shutdown_input(ShutdownInput::Drain)
    }

    /// Cancels a drain. Fails if the node is down, or the drain has completed.
    pub fn undrain(&self) -> io::Result<()> {
        self.send_shutdown_input(ShutdownInput::Undrain)
    }

    /// Waits until the node has ended, then takes the machine down.
    pub async fn left(&self) {
        let gone = self.running.borrow().as_ref().map(|running| running.gone.clone());
        let Some(mut gone) = gone else { return };
        // No value is ever sent: an error means that the node has ended.
        while gone.changed().await.is_ok() {}
        // Another task may have restarted the node in the meantime.
        let ended = self.running.borrow_mut().take_if(|running| running.gone.has_changed().is_err());
        if ended.is_some() {
            self.host.crash();
        }
    }

    /// Drains the node, waits until it has ended, and restarts it: a graceful upgrade. Returns when the
    /// node listens.
    pub async fn upgrade(&self) -> io::Result<()> {
        self.drain()?;
        self.left().await;
        self.start().await
    }

    /// Takes the machine down immediately, without closing connections. Its disk is kept.
    pub fn crash(&self) {
        self.host.crash();
        self.starting.take();
        self.running.take();
    }

    /// Ends the node as when its process exits, which closes its connections, then takes the machine
    /// down.
    pub fn stop(&self) {
        self.running.take();
        self.host.crash();
    }

    /// Stalls the node's process, or resumes it.
    pub fn stall(&self, stalled: bool) {
        if let Some(running) = &*self.running.borrow() {
            running.process.stall(stalled);
        }
    }

    /// Removes all files that the node wrote and restores those that an operator created.
    pub fn lose_disk(&self) {
        self.host.disk().remove_directory("/");
        self.lay_out_disk();
    }

    fn send_shutdown_input(&self, input: ShutdownInput) -> io::Result<()> {
        let running = self.running.borrow();
        let running = running.as_ref().ok_or_else(|| io::Error::other(format!("{} is down", self.name())))?;
        running.departure.tell(input).map_err(io::Error::other)?;
        Ok(())
    }
}

/// The parts of a node that [`Machine`] uses.
type Handles = (Arc<NodeState>, Arc<DrainControl>, watch::Receiver<Arc<View>>);

/// Runs a node until it has drained or its process is killed. `_living` is dropped when it ends.
async fn run(
    host: Host,
    handover: EnvelopeStore,
    ready: oneshot::Sender<io::Result<Handles>>,
    _living: watch::Sender<()>,
) {
    match start(&host, &handover).await {
        Ok((node, _engines)) => {
            // The receiver is gone if the machine has crashed in the meantime.
            let _ =
                ready.send(Ok((Arc::clone(node.shared()), Arc::clone(node.drain_control()), node.view())));
            let shutdown_reason = node.left().await;
            node.stop(shutdown_reason).await;
        }
        Err(error) => drop(ready.send(Err(error))),
    }
}

/// Starts the node, and the firewall engines that its configuration names.
async fn start(host: &Host, handover: &EnvelopeStore) -> io::Result<(Node, Vec<Task>)> {
    let world = host.world();
    let name = format!("{HOME}/node.toml");
    let text = world.disk.read(Path::new(&name), Source::BYTES_MAX)?;
    let (config, diagnostics) = NodeConfig::parse(&Source::new(name, text), &[]);
    let config = config.ok_or_else(|| {
        let lines: Vec<_> = diagnostics.iter().map(ToString::to_string).collect();
        io::Error::other(lines.join("\n"))
    })?;
    let codec = GossipCodec::Other(Box::new(handover.codec()));
    let mut engines = Vec::new();
    for address in &config.waf.engines {
        engines.push(task::spawn("firewall engine", waf_engine::serve(world.net.listen(*address, false)?)));
    }
    Ok((Node::start_in(world, config, Threads::This, codec).await.map_err(io::Error::other)?, engines))
}
