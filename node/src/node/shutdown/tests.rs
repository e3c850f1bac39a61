//! Tests of the steps of a drain, and of the time until a starting node is ready.

use std::pin::pin;

use graticule_node_link::testing::{LOOPBACK, policy};
use graticule_node_mesh::shutdown::{ShutdownInput, ShutdownSettings};
use graticule_node_state::testing::{MemoryNet, snapshot, target};
use tokio::time::Instant;

use super::*;

/// Returns a snapshot of a node in `eu` with one peer for each region and condition.
fn with_peers(peers: &[(&str, Condition)]) -> Snapshot {
    let targets: Vec<_> =
        (0..).zip(peers).map(|(id, (region, _))| target(id, "peer", region, LOOPBACK)).collect();
    let mut snapshot = snapshot(policy(&[]), ("node-1", "eu"), &targets);
    let regions = &mut Arc::get_mut(&mut snapshot.mesh).unwrap().regions;
    for peer in regions.iter_mut().flat_map(|region| &mut region.peers) {
        peer.condition = peers[peer.id.0 as usize].1;
    }
    snapshot
}

fn state(peers: &[(&str, Condition)]) -> Arc<NodeState> {
    Arc::new(NodeState::new(with_peers(peers), 1).0)
}

async fn time_until_ready(shared: &Arc<NodeState>) -> Duration {
    shared.readiness.joining.send_replace(true);
    let begun = Instant::now();
    let mut joining = shared.readiness.joining.subscribe();
    tokio::select! {
        () = join(Arc::clone(shared), None, true) => panic!("the task must not end"),
        _ = joining.wait_for(|joining| !joining) => begun.elapsed(),
    }
}

const ALL_REGIONS: [(&str, Condition); 2] = [("us", Condition::Usable), ("asia", Condition::Usable)];

#[tokio::test(start_paused = true)]
async fn node_is_ready_once_it_reaches_every_region_and_can_be_dialled_back() {
    let shared = state(&ALL_REGIONS[..1]);
    let connecting = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        shared.update(|snapshot| snapshot.mesh = with_peers(&ALL_REGIONS).mesh);
    };
    assert_eq!(
        tokio::join!(time_until_ready(&shared), connecting).0,
        Duration::from_secs(2) + DIALLED_BACK_TIME
    );
}

#[tokio::test(start_paused = true)]
async fn unreachable_node_delays_readiness_less_than_an_unreachable_region() {
    let node = state(&[ALL_REGIONS[0], ALL_REGIONS[1], ("us", Condition::Unreachable)]);
    assert_eq!(time_until_ready(&node).await, EVERY_PEER_TIMEOUT + DIALLED_BACK_TIME);
    let region = state(&[ALL_REGIONS[0], ("asia", Condition::Unreachable)]);
    assert_eq!(time_until_ready(&region).await, Duration::from_secs(10));
}

#[test]
fn region_is_reached_only_through_a_usable_node() {
    let snapshot =
        with_peers(&[("us", Condition::Draining), ("us", Condition::Suspect), ("asia", Condition::Usable)]);
    assert_eq!(unreached(&snapshot), ["us".to_owned()].into());
}

#[test]
fn node_is_the_last_unless_a_peer_of_its_own_region_is_usable() {
    assert!(is_last(&with_peers(&[("eu", Condition::Draining), ("us", Condition::Usable)])));
    assert!(!is_last(&with_peers(&[("eu", Condition::Draining), ("eu", Condition::Usable)])));
}

#[tokio::test(start_paused = true)]
async fn idle_node_is_unready_at_once_and_leaves_after_the_delay() {
    let shared = state(&[]);
    let delay = Duration::from_secs(5);
    let settings = ShutdownSettings { delay, deadline: Duration::from_secs(25) };
    let control =
        Arc::new(DrainControl::new(&Arc::<MemoryNet>::default().world(), Arc::clone(&shared), settings));
    let (phase, phases) = watch::channel(Phase::Serving);
    let (ending, ended) = watch::channel(None);
    let mut running = pin!(run(Arc::clone(&control), Arc::clone(&shared), None, phase, ending));
    control.tell(ShutdownInput::Drain).unwrap();
    timeout(Duration::from_millis(4_999), &mut running).await.unwrap_err();
    assert_eq!((shared.is_ready(), shared.drain.admits(), *phases.borrow()), (false, true, Phase::Serving));
    timeout(Duration::from_secs(1), &mut running).await.unwrap_err();
    assert_eq!((shared.drain.admits(), *phases.borrow()), (false, Phase::Closing));
    assert_eq!(*ended.borrow(), Some(ShutdownReason::Left));
}

#[test]
fn node_that_aborts_requests_does_not_tell_peers_that_it_has_left() {
    let left = Occupancy { connections: 1, requests: 1 };
    for outcome in [ShutdownOutcome::Deadline(left), ShutdownOutcome::Interrupted(left)] {
        assert_eq!(shutdown_reason(outcome), ShutdownReason::Stopped);
    }
}
