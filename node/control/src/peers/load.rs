//! Measures this node's load, which is reported to peers in every probe.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_mesh::mesh::Load;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use tokio::time::{MissedTickBehavior, interval};

use super::Tracking;

/// Reports the load, which is max(CPU, requests in flight / limit), to `tracking` until the future is
/// dropped.
///
/// `cores` is the number of cores that this process can use: the number of its workers, or of the
/// machine's cores if that is lower.
pub async fn measure(
    world: World,
    shared: Arc<NodeState>,
    tracking: Rc<Tracking>,
    cores: f64,
    in_flight_max: u32,
) {
    let mut ticks = interval(LOAD_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sampled_at = world.clock.now();
    let mut previous_cpu = world.clock.cpu_time();
    let mut load = Load::idle(sampled_at);
    loop {
        ticks.tick().await;
        let now = world.clock.now();
        let cpu = world.clock.cpu_time();
        let elapsed = now.since(sampled_at).as_secs_f64().max(f64::EPSILON);
        let busy = cpu.saturating_sub(previous_cpu).as_secs_f64() / elapsed / cores.max(1.0);
        load.observe(
            busy as f32,
            shared.capacity.in_flight.total().try_into().unwrap_or(u32::MAX),
            in_flight_max,
            now,
        );
        tracking.set_load(load.value());
        shared.capacity.set_load(load.value());
        sampled_at = now;
        previous_cpu = cpu;
    }
}

/// The time between two measurements.
const LOAD_INTERVAL: Duration = Duration::from_millis(100);
