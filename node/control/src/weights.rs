//! Judges the health of pools from the workers' reports, and publishes the resulting weights in the snapshot. Routing uses
//! the weights to spill requests from degraded regions.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_routing::health_monitor::Monitor;
use graticule_node_routing::spill::Weights;
use graticule_node_runtime::world::Clock;
use graticule_node_state::{HealthReports, NodeState};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::peer_calls::Peers;

mod neighbours;

pub use neighbours::add_calls;

/// Runs until the future is dropped. A node without requests that could be spilled does nothing.
pub async fn run(shared: Arc<NodeState>, clock: Arc<dyn Clock>, peers: Peers) {
    let monitor = RefCell::new(Monitor::default());
    let doubt = Notify::new();
    let adopt = |verdicts: &[u8]| {
        monitor.borrow_mut().adopt_verdicts(verdicts, &shared.snapshot(), clock.now());
        shared.health.arrived.notify_one();
    };
    tokio::join!(
        judge(&shared, &*clock, &monitor, &doubt),
        neighbours::consult(&shared, &peers, &doubt, adopt)
    );
}

async fn judge(shared: &NodeState, clock: &dyn Clock, monitor: &RefCell<Monitor>, doubt: &Notify) {
    loop {
        if monitor.borrow().is_idle() {
            shared.health.arrived.notified().await;
        } else {
            sleep(HealthReports::until_tick(clock.now()) + HANDOVER_TIME).await;
        }
        let now = clock.now();
        for batch in shared.health.take() {
            for reports in batch.chunks(STEP_REPORTS_MAX) {
                for report in reports {
                    monitor.borrow_mut().handle_report(report, now);
                }
                yield_now().await;
            }
        }
        let weights = loop {
            if let Some(weights) = monitor.borrow_mut().poll_tick(&shared.snapshot(), now) {
                break weights;
            }
            yield_now().await;
        };
        publish(shared, weights);
        shared.health.verdicts.store(Arc::new(monitor.borrow().encode_verdicts()));
        if monitor.borrow_mut().take_doubt() {
            doubt.notify_one();
        }
    }
}

fn publish(shared: &NodeState, weights: Weights) {
    let before = shared.snapshot();
    if weights == *before.weights {
        return;
    }
    match (before.weights.shifts().next(), weights.shifts().next()) {
        (None, Some((tenant, pool, shift))) => {
            let region = before.policy.fleet.region(pool.region).map(|region| region.name.as_str());
            tracing::info!(%tenant, region, cause = shift.cause.into_str(), "started spilling requests to other regions");
        }
        (Some(_), None) => tracing::info!("stopped spilling requests to other regions"),
        _ => {}
    }
    shared.update(|snapshot| snapshot.weights = Arc::new(weights));
}

/// The time that workers have to hand over the reports of a tick. Later ones count in the next.
const HANDOVER_TIME: Duration = Duration::from_millis(10);
const STEP_REPORTS_MAX: usize = 256;
