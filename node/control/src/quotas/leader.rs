//! Runs the allocator of quotas while this node leads, and writes its checkpoints to the log.

use std::time::Duration;

use graticule_node_consensus::history::{Entry, Request, Response};
use graticule_node_consensus::quota::Allocator;
use graticule_node_runtime::world::World;
use rand::Rng;
use tokio::time::{sleep, timeout};

use crate::history::HistoryHandle;
use crate::peers::Mesh;

/// Never returns.
pub(super) async fn run(mesh: &Mesh, world: &World) {
    loop {
        mesh.quotas.allocator_wanted.notified().await;
        let Some(history) = mesh.history() else { continue };
        tokio::select! {
            biased;
            () = deposed(mesh) => {}
            () = confirm(mesh, history, world) => {}
            () = lead(mesh, history, world) => {}
        }
        mesh.quotas.allocator.take();
    }
}

async fn deposed(mesh: &Mesh) {
    while mesh.is_leader() {
        sleep(Allocator::POLL_INTERVAL).await;
    }
}

/// Has a majority confirm this leader periodically. One that is cut off notices that only after a successor may have
/// begun. Never returns.
async fn confirm(mesh: &Mesh, history: &HistoryHandle, world: &World) {
    loop {
        let asked_at = world.clock.now();
        let response = timeout(CONFIRMATION_TIME, history.request(Request::Confirm)).await;
        if matches!(response, Ok(Response::Confirmed(_))) {
            mesh.quotas.confirmed_until.set(asked_at + CONFIRMATION_TIME);
        }
        sleep((asked_at + CONFIRMATION_INTERVAL).since(world.clock.now())).await;
    }
}

async fn lead(mesh: &Mesh, history: &HistoryHandle, world: &World) {
    // The catalogue must have the checkpoints of earlier leaders.
    if history.confirmed_state().await.is_err() {
        return;
    }
    let nodes = mesh.spending_nodes();
    let allocator = &mesh.quotas.allocator;
    allocator.replace(Some(Allocator::new(nodes, world.random.generator().next_u64(), world.clock.now())));
    loop {
        sleep(Allocator::POLL_INTERVAL).await;
        let poll = |allocator: &mut Allocator| {
            allocator.poll_checkpoint(&history.state().catalogue, mesh.passed_s(), world.clock.now())
        };
        let Some(checkpoint) = allocator.borrow_mut().as_mut().and_then(poll) else { continue };
        let response = history.request(Request::Submit(Entry::Counts(checkpoint.clone()))).await;
        let is_committed = matches!(response, Response::Submitted(_));
        if !is_committed && let Some(allocator) = allocator.borrow_mut().as_mut() {
            allocator.handle_rejected(&checkpoint);
        }
    }
}

const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(400);
/// How long a confirmation lasts. An election and the successor's wait for this node take longer.
const CONFIRMATION_TIME: Duration = Duration::from_secs(2);
