//! Keeps the node's listeners open in its supervisor during a restart, so that clients wait instead of being refused.

use std::os::fd::AsFd;

use graticule_node_cli::output::Failure;
use graticule_node_config::config::NodeConfig;
use graticule_node_mesh::shutdown::ShutdownInput;
use graticule_node_runtime::world::{InheritedSockets, Supervisor};

use crate::node::{Node, tcp_addresses};

/// Closes the stored sockets that the configuration no longer has. Fails if the node would not accept connections from a socket
/// of socket activation: its clients would wait forever.
pub(super) fn check(sockets: &InheritedSockets, config: &NodeConfig) -> Result<(), Failure> {
    let mut configured = tcp_addresses(config);
    if let Some(address) = sockets.unused(&configured) {
        return Err(Failure::Failed(format!(
            "the inherited socket {address} matches none of ingress.http, ingress.https, ingress.listeners, ingress.tcp, admin.listen \
             and admin.tenant_api; correct ListenStream= in the socket unit"
        )));
    }
    configured.extend(config.ingress.dns.iter().chain(&config.metrics.listen));
    sockets.close_stored(&configured);
    Ok(())
}

/// Stores the listeners of a node without peers, and returns how a signal ends the node.
///
/// The clients of a fleet are better off if they are refused, and try another node. Socket activation says otherwise.
pub(super) fn keep_open(node: &Node, sockets: &InheritedSockets, supervisor: &Supervisor) -> ShutdownInput {
    let is_alone = node.shared().snapshot().mesh.regions.iter().all(|region| region.peers.is_empty());
    if !(sockets.has_activated() || is_alone && supervisor.is_present()) {
        return ShutdownInput::Signal;
    }
    let own = sockets.own();
    let descriptors: Vec<_> = own.iter().map(AsFd::as_fd).collect();
    if is_alone && let Err(error) = supervisor.store(&descriptors) {
        tracing::warn!(%error, "cannot store the listeners in the supervisor; a restart refuses connections");
    }
    ShutdownInput::Restart
}
