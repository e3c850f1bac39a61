//! Notifies the process supervisor of the state of the node.

use std::time::Duration;

use graticule_node_runtime::world::{Supervisor, SupervisorNotification};
use tokio::time::{MissedTickBehavior, interval};

use crate::node::Node;

/// Notifies `supervisor` that the node is ready, alive, and stopping. Never returns.
pub(super) async fn run(node: &Node, supervisor: &Supervisor) {
    let alive = async {
        node.joined().await;
        tell(supervisor, SupervisorNotification::Ready);
        match supervisor.watchdog_interval() {
            Some(interval) => keep_alive(node, supervisor, interval).await,
            None => std::future::pending().await,
        }
    };
    let stopping = async {
        // Sent only when the shutdown cannot be cancelled, because supervisors treat it as final.
        node.closing().await;
        tell(supervisor, SupervisorNotification::Stopping);
    };
    tokio::join!(alive, stopping);
}

/// Notifies the supervisor that the node is alive, as long as all of its parts respond.
async fn keep_alive(node: &Node, supervisor: &Supervisor, every: Duration) {
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let ailments = node.ailments(every / 2).await;
        if ailments.is_empty() {
            tell(supervisor, SupervisorNotification::Alive);
        } else {
            tracing::error!(?ailments, "node is unhealthy; not notifying the watchdog");
        }
    }
}

/// Sends a notification. A failure is only logged, because the supervisor acts on missing notifications.
pub(super) fn tell(supervisor: &Supervisor, notice: SupervisorNotification) {
    if let Err(error) = supervisor.notify(notice) {
        tracing::warn!(?notice, %error, "cannot notify the supervisor");
    }
}

#[cfg(test)]
mod tests {
    /// By default, systemd gives up after five starts within ten seconds, until an operator starts the
    /// unit again.
    #[test]
    fn systemd_unit_has_no_restart_limit() {
        let unit = include_str!("../../packaging/systemd/graticule.service");
        let (before, service) = unit.split_once("[Service]").unwrap();
        assert!(before.lines().any(|line| line == "StartLimitIntervalSec=0"));
        assert!(service.lines().any(|line| line == "Restart=on-failure"));
    }
}
