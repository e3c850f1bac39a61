//! Drains and shuts down the node in the steps that the core decides, and delays readiness after the
//! start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_control::history::HistoryHandle;
use graticule_node_link::tunnel::ShutdownReason;
use graticule_node_mesh::mesh::Condition;
use graticule_node_mesh::shutdown::{Occupancy, ShutdownOutcome, ShutdownOutput};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::{DrainControl, NodeState, Phase};
use tokio::sync::watch;
use tokio::time::timeout;

/// Carries out the steps of a drain, and sends the result to `ended` when the node has drained.
pub(super) async fn run(
    drain_control: Arc<DrainControl>,
    shared: Arc<NodeState>,
    history: Option<HistoryHandle>,
    phase: watch::Sender<Phase>,
    ended: watch::Sender<Option<ShutdownReason>>,
) {
    let ending = loop {
        match drain_control.next().await {
            ShutdownOutput::Announce => announce(&shared, drain_control.deadline_from_now()),
            ShutdownOutput::Retract => retract(&shared),
            ShutdownOutput::Close => close(&shared, &phase),
            ShutdownOutput::End(ending) => break ending,
        }
    };
    match ending {
        ShutdownOutcome::Finished | ShutdownOutcome::Abandoned(_) => {
            tokio::join!(shared.leases.return_leases(), shared.quotas.leave());
            if let Some(history) = history {
                hand_over(&history, &drain_control).await;
            }
        }
        ShutdownOutcome::Deadline(_) => shared.quotas.leave().await,
        ShutdownOutcome::Interrupted(_) => {}
    }
    ended.send_replace(Some(shutdown_reason(ending)));
    std::future::pending::<()>().await;
}

/// Waits for a successor if the majority of the voters needs one. The leader has been at it since the drain began.
async fn hand_over(history: &HistoryHandle, drain_control: &DrainControl) {
    tokio::select! {
        biased;
        () = history.hand_over() => {}
        _ = timeout(HAND_OVER_TIME_MAX, drain_control.out_of_time()) => {
            tracing::warn!("stopping without having handed over the vote; check `graticule voter list`");
        }
    }
}

fn announce(shared: &NodeState, deadline: Moment) {
    shared.drain_deadline.store(Some(Arc::new(deadline)));
    shared.drain.begin();
    if let Some(archive) = shared.own_archive() {
        archive.begin_drain();
    }
    shared.republish();
    tracing::info!("draining: reporting not ready, still accepting requests");
    if is_last(&shared.snapshot()) {
        tracing::warn!(
            "this is the last usable node of its region; the region's backends will receive no requests"
        );
    }
}

fn retract(shared: &NodeState) {
    shared.drain.end();
    shared.drain_deadline.store(None);
    shared.republish();
    tracing::info!("no longer draining");
}

fn close(shared: &NodeState, phase: &watch::Sender<Phase>) {
    shared.drain.close();
    phase.send_replace(Phase::Closing);
    tracing::info!("closing: no longer accepting, finishing requests in flight");
}

fn shutdown_reason(ending: ShutdownOutcome) -> ShutdownReason {
    match ending {
        ShutdownOutcome::Finished => {
            tracing::info!("everything is finished");
            ShutdownReason::Left
        }
        ShutdownOutcome::Deadline(Occupancy { connections, requests }) => {
            tracing::warn!(connections, requests, "drain deadline exceeded; aborting what remains");
            ShutdownReason::Stopped
        }
        ShutdownOutcome::Abandoned(Occupancy { connections, requests }) => {
            tracing::warn!(connections, requests, "clients wait for the next process; aborting open streams");
            ShutdownReason::Stopped
        }
        ShutdownOutcome::Interrupted(Occupancy { connections, requests }) => {
            tracing::warn!(connections, requests, "told to end twice: cutting off what is left");
            ShutdownReason::Stopped
        }
    }
}

/// Marks the node as joining, and therefore not ready, until it reaches every other region and is
/// reached from there, or until a timeout. If it were ready earlier, it would refuse requests that other
/// regions can serve, and a rolling restart would stop the next node too early.
pub(super) async fn join(shared: Arc<NodeState>, history: Option<HistoryHandle>, expects_peers: bool) {
    let joined = async {
        let lacks_cordons = &shared.readiness.lacks_cordons;
        let _ = timeout(CORDONS_TIMEOUT, lacks_cordons.subscribe().wait_for(|lacks| !lacks)).await;
        lacks_cordons.send_replace(false);
        until(&shared, |snapshot| unreached(snapshot).is_empty()).await;
        // A single node that is down delays readiness less than a region.
        let _ = timeout(EVERY_PEER_TIMEOUT, until(&shared, reaches_every_peer)).await;
        tokio::time::sleep(DIALLED_BACK_TIME).await;
        let _ = shared.readiness.lacks_certificates.subscribe().wait_for(|lacks| !lacks).await;
        if let Some(history) = history {
            history.caught_up().await;
            shared.leases.leader_found().await;
            shared.quotas.leader_found().await;
        }
    };
    if expects_peers && timeout(JOINING_TIMEOUT, joined).await.is_err() {
        let regions = unreached(&shared.snapshot());
        if regions.is_empty() {
            tracing::warn!(
                "ready without having caught up with certificates or the history, or found its leader"
            );
        } else {
            tracing::warn!(?regions, "ready without having reached every region");
        }
    }
    // Cannot fail, because `shared` holds the sender.
    let _ = shared.readiness.outdated.subscribe().wait_for(|outdated| !outdated).await;
    if timeout(FIRST_LIST_TIMEOUT, until(&shared, |snapshot| !snapshot.pools.awaits_registries()))
        .await
        .is_err()
    {
        tracing::warn!("joined without the endpoints of every service");
    }
    if !expects_peers {
        // The clients that have queued during a restart would be refused for lack of leases.
        let _ = timeout(OWN_LEASES_TIMEOUT, shared.leases.leader_found()).await;
    }
    shared.readiness.joining.send_replace(false);
    // The supervisor treats a finished task as a failure.
    std::future::pending::<()>().await;
}

/// Waits until `holds` returns true for the newest snapshot.
pub(super) async fn until(shared: &NodeState, holds: impl Fn(&Snapshot) -> bool) {
    let mut published = shared.published();
    while !holds(&shared.snapshot()) {
        if published.changed().await.is_err() {
            return;
        }
    }
}

fn reaches_every_peer(snapshot: &Snapshot) -> bool {
    let mut peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
    peers.all(|peer| peer.condition != Condition::Unreachable)
}

/// Returns whether no other node of this node's region is usable.
fn is_last(snapshot: &Snapshot) -> bool {
    let own = snapshot.mesh.region(snapshot.here.region);
    // A fleet of one node has no other way to stop.
    if snapshot.policy.fleet.regions.len() == 1 && own.is_some_and(|own| own.peers.is_empty()) {
        return false;
    }
    own.is_some_and(|own| own.peers.iter().all(|peer| peer.condition != Condition::Usable))
}

/// Returns the names of the other regions without a usable node.
fn unreached(snapshot: &Snapshot) -> BTreeSet<String> {
    let regions = snapshot.policy.fleet.regions.iter().enumerate();
    let others = regions.filter(|(at, _)| *at != snapshot.here.region.position());
    let is_reached = |at: usize| {
        let peers = snapshot.mesh.regions.get(at).map(|region| &region.peers);
        peers.is_some_and(|peers| peers.iter().any(|peer| peer.condition == Condition::Usable))
    };
    others.filter(|(at, _)| !is_reached(*at)).map(|(_, region)| region.name.to_string()).collect()
}

/// Enough for an election and two replacements.
const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(10);
/// How long a starting node keeps clients waiting for the cordons of a peer.
const CORDONS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a starting node waits for regions, which can be down.
const JOINING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for registries, which can be down.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it then waits for single nodes, which can be down.
const EVERY_PEER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node without peers waits for the leases that it grants itself.
const OWN_LEASES_TIMEOUT: Duration = Duration::from_secs(1);
/// The time in which other nodes dial this node's control endpoint and workers after it has dialled
/// them.
const DIALLED_BACK_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
