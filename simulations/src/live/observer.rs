//! Polls the admin APIs of a live fleet for the conditions that nodes assign to their peers.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_api::{Tunnel, client};
use graticule_node_mesh::mesh::Condition;
use graticule_node_runtime::task::{self, Task};
use tokio::time::sleep;

use super::fleet::{LiveFleet, LiveNode};
use crate::run::driver::PeerConditions;

/// Polls the node at this position until the task is dropped.
pub(super) fn spawn(fleet: &Rc<LiveFleet>, position: usize) -> Task {
    let fleet = Rc::clone(fleet);
    task::spawn("observer", async move {
        let node = &fleet.nodes[position];
        loop {
            if node.local.is_running() {
                poll(node).await;
            } else {
                node.peer_conditions.take();
                node.detours.take();
                node.is_unready.set(false);
            }
            sleep(LOOK_INTERVAL).await;
        }
    })
}

/// Updates the readiness, the detours and the peer conditions of a running node.
async fn poll(node: &LiveNode) {
    if let Ok(answer) = node.local.call(&client::ready()).await {
        node.is_unready.set(!answer.ready);
    }
    // A stalled node does not respond, and its last known state remains valid.
    let Ok(tunnels) = node.local.call(&client::tunnels()).await else { return };
    let detour = |tunnel: &Tunnel| Some((tunnel.node.to_string(), tunnel.via.as_ref()?.to_string()));
    node.detours.replace(tunnels.iter().filter_map(detour).collect());
    let now: PeerConditions = tunnels.iter().filter_map(opinion).collect();
    let mut known = node.peer_conditions.borrow_mut();
    if node.local.is_running() && known.as_deref() != Some(&now) {
        *known = Some(Rc::new(now));
    }
}

fn opinion(tunnel: &Tunnel) -> Option<(String, Condition)> {
    let condition = BTreeMap::from([
        ("usable", Condition::Usable),
        ("suspect", Condition::Suspect),
        ("draining", Condition::Draining),
        ("unreachable", Condition::Unreachable),
    ]);
    Some((tunnel.node.to_string(), *condition.get(&*tunnel.condition)?))
}

const LOOK_INTERVAL: Duration = Duration::from_millis(200);
