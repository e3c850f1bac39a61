//! The process around a node: its settings, its signals and its supervisor.

use std::sync::Arc;

use graticule_node_cli::Wiring;
use graticule_node_cli::client::block_on;
use graticule_node_cli::output::{self, Failure};
use graticule_node_cli::run::{NodeOptions, input_closed, overrides};
use graticule_node_config::config::NodeConfig;
use graticule_node_link::tunnel::ShutdownReason;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{InheritedSockets, Supervisor, SupervisorNotification, World};
use rustls::crypto::aws_lc_rs;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::node::{Node, StartError, workers};

mod huge_pages;
mod listeners;
mod process_limits;
mod reload_result;
mod settings;
mod supervise;

use settings::{ConfigWatcher, Settings};

/// What the commands get of a node.
pub const WIRING: Wiring = Wiring { run_node: run, faults: Node::faults };

fn run(options: NodeOptions) -> Result<(), Failure> {
    let sockets = InheritedSockets::from_environment()
        .map_err(|error| Failure::with_cause("cannot use the sockets in LISTEN_FDS", error))?;
    seed_random_numbers();
    block_on(run_node(options, Arc::new(sockets)))?
}

/// Makes the TLS library seed its random numbers, which takes about 30 ms of CPU time once. During a
/// handshake, that would block the control runtime.
fn seed_random_numbers() {
    // If it fails, the first handshake fails, too, and reports it.
    let _ = aws_lc_rs::default_provider().secure_random.fill(&mut [0]);
}

async fn run_node(options: NodeOptions, sockets: Arc<InheritedSockets>) -> Result<(), Failure> {
    // First of all, so that an early signal does not kill the process.
    let signals = Signals::new()?;
    let huge_pages = huge_pages::Deferred::new();
    let supervisor = Supervisor::from_environment().map_err(|error| {
        Failure::with_cause("cannot use NOTIFY_SOCKET; unset it if there is no supervisor", error)
    })?;
    if sockets.has_stored() {
        // If this start fails, they close, and clients are refused instead of waiting for a node that may never come.
        supervise::tell(&supervisor, SupervisorNotification::ListenersTaken);
    }
    let overrides = overrides(&options.set)?;
    let mut settings = Settings::new(World::system(), options.config, overrides);
    let (config, diagnostics) = settings.read()?;
    diagnostics.iter().for_each(output::print_error);
    let mut config = config.ok_or(Failure::Found)?;
    if options.check {
        return check(&config);
    }
    listeners::check(&sockets, &config)?;
    let log = graticule_node_telemetry::start(&config)
        .map_err(|error| Failure::with_cause("cannot set up logging", error))?;
    // The watcher compares what is written, so it gets the configuration before that is fitted.
    let settings = ConfigWatcher::new(settings, config.clone(), log);
    process_limits::fit(&mut config);
    let until_input_closes = options.until_input_closes;
    let mut daemon = Daemon { config, settings, signals, supervisor, sockets, until_input_closes };
    if let Some(node) = daemon.start().await? {
        let _waiting =
            huge_pages.map(|pages| task::spawn("huge pages", pages.allow_when_busy(workers(&daemon.config))));
        daemon.serve(node).await;
    }
    Ok(())
}

/// Fails if the node could not start with its files. Writes nothing and binds nothing, so another process can run the node.
fn check(config: &NodeConfig) -> Result<(), Failure> {
    let obstacles = Node::obstacles(&World::system(), config);
    let found: Vec<_> = obstacles.iter().flat_map(|error| error.diagnostics(config)).collect();
    found.iter().for_each(output::print_error);
    if obstacles.is_empty() { Ok(()) } else { Err(Failure::Found) }
}

/// The process around a node: its configuration, and what can stop it.
struct Daemon {
    config: NodeConfig,
    settings: ConfigWatcher,
    signals: Signals,
    supervisor: Supervisor,
    sockets: Arc<InheritedSockets>,
    until_input_closes: bool,
}

impl Daemon {
    /// Starts the node. Returns `None` if a signal comes first.
    async fn start(&mut self) -> Result<Option<Node>, Failure> {
        tokio::select! {
            started = Node::start_with(self.config.clone(), Arc::clone(&self.sockets)) => {
                // The previous process may have had more workers.
                self.sockets.close_stored(&[]);
                started.map(Some).map_err(|error| cannot_start(&error, &self.config))
            }
            // A node without documents may wait for them for a long time.
            () = self.signals.stop() => {
                tracing::info!("stopped before it had started");
                Ok(None)
            }
        }
    }

    /// Runs the node until it has drained or receives a signal, and then stops it.
    async fn serve(&mut self, node: Node) {
        let name = &self.config.name;
        let addresses = node.addresses();
        let https = addresses.https.map(tracing::field::display);
        let has_quic = self.config.ingress.http3.then_some(true);
        tracing::info!(node = %name, http = %addresses.http, mesh = %addresses.mesh, admin = %addresses.admin, https, http3 = has_quic, "started");
        reload_result::write(&node.shared().reloads);
        let shutdown_reason = tokio::select! {
            biased;
            // This must report the stop first. Otherwise, the watchdog would restart a drained node during its last saves.
            () = supervise::run(&node, &self.supervisor) => ShutdownReason::Stopped,
            shutdown_reason = node.left() => shutdown_reason,
            () = self.signals.handle(&node, &self.supervisor, &self.sockets, &mut self.settings) => ShutdownReason::Stopped,
            () = input_closed(), if self.until_input_closes => ShutdownReason::Stopped,
        };
        tracing::info!(node = %name, "stopping");
        node.stop(shutdown_reason).await;
    }
}

/// Describes why the node cannot start, with the location of the cause in its configuration.
fn cannot_start(error: &StartError, config: &NodeConfig) -> Failure {
    if let StartError::Documents(_) = error {
        // These errors have locations of their own.
        return Failure::with_cause("cannot start the node", error);
    }
    let found: Vec<_> = error.diagnostics(config).iter().map(ToString::to_string).collect();
    Failure::with_cause("cannot start the node", found.join("\n"))
}

/// The signals that a node handles.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        let of = |kind| signal(kind).map_err(|error| Failure::with_cause("cannot wait for signals", error));
        let terminate = of(SignalKind::terminate())?;
        let interrupt = of(SignalKind::interrupt())?;
        Ok(Self { terminate, interrupt, hangup: of(SignalKind::hangup())? })
    }

    /// Waits for a signal that ends the process.
    async fn stop(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }

    /// Handles each signal, and checks the configuration for changes every second. Never returns.
    async fn handle(
        &mut self,
        node: &Node,
        supervisor: &Supervisor,
        sockets: &InheritedSockets,
        settings: &mut ConfigWatcher,
    ) {
        let Self { terminate, interrupt, hangup } = self;
        // Reloading large files takes a while, and must not delay the signals that stop the node.
        tokio::join!(
            leave_on_signal(node, terminate, interrupt, supervisor, sockets),
            reload_on_signal(node, hangup, supervisor, settings)
        );
    }
}

async fn leave_on_signal(
    node: &Node,
    terminate: &mut Signal,
    interrupt: &mut Signal,
    supervisor: &Supervisor,
    sockets: &InheritedSockets,
) {
    loop {
        let signal = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!(signal, "received a signal; shutting down");
        // Signals are never refused.
        let _ = node.drain_control().tell(listeners::keep_open(node, sockets, supervisor));
    }
}

async fn reload_on_signal(
    node: &Node,
    hangup: &mut Signal,
    supervisor: &Supervisor,
    settings: &mut ConfigWatcher,
) {
    loop {
        tokio::select! {
            () = settings.due() => settings.reload_if_changed(node),
            _ = hangup.recv() => {
                tracing::info!("SIGHUP: looking for changed files");
                supervise::tell(supervisor, SupervisorNotification::Reloading);
                settings.reload(node);
                node.reload().await;
                reload_result::write(&node.shared().reloads);
                supervise::tell(supervisor, SupervisorNotification::Ready);
            }
        }
    }
}

#[cfg(test)]
mod tests;
