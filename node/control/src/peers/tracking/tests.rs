//! Tests how probes and timeouts change the state of a peer.

use std::time::Duration;

use graticule_node_link::testing::{eventually, policy, run as on_runtime};
use graticule_node_mesh::mesh::{Condition, ExceptionsDigest, Probe};
use graticule_node_runtime::task::{self, Task};
use graticule_node_state::testing::{snapshot, target};

use super::*;

fn report(load: f32) -> Report {
    Report {
        load,
        draining: false,
        fleet_version: 3,
        policy_digest: [0; 32],
        exceptions: ExceptionsDigest::NONE,
    }
}

/// Returns the immediate answer of a peer to the probe `received_seq`.
fn answer(received_seq: u64, load: f32) -> Probe {
    Probe {
        seq: received_seq,
        received_seq,
        at_once: true,
        wants_answer: false,
        deaf: false,
        may_rest: false,
        report: report(load),
    }
}

/// Starts the tracker of `edge-1` in `us`.
fn start() -> (Rc<Tracking>, Arc<NodeState>, Task) {
    let snapshot = snapshot(policy(&[]), ("edge-1", "us"), &[]);
    let world = World::system();
    let tracking = Tracking::new(
        world,
        Arc::default(),
        &"us".parse().unwrap(),
        &snapshot.policy.fleet,
        report(0.0),
        Exceptions::default(),
    );
    let tracking = Rc::new(tracking);
    let (shared, refusals) = NodeState::new(snapshot, 1);
    let shared = Arc::new(shared);
    let task = task::spawn("tracking", run(Rc::clone(&tracking), Arc::clone(&shared), refusals));
    (tracking, shared, task)
}

fn node(tracking: &Tracking) -> PeerTarget {
    let address = "192.0.2.1:7400".parse().unwrap();
    let id = tracking.add(&"node-1".parse().unwrap(), &"eu".parse().unwrap()).unwrap();
    let target = PeerTarget { id, ..target(0, "node-1", "eu", address) };
    tracking.keep(&target);
    target
}

fn condition(shared: &NodeState) -> Option<Condition> {
    let snapshot = shared.snapshot();
    snapshot.mesh.regions.iter().flat_map(|region| &region.peers).map(|peer| peer.condition).next()
}

#[test]
fn peer_is_usable_while_it_answers_and_otherwise_suspect() {
    on_runtime(async {
        let (tracking, shared, _task) = start();
        let node = node(&tracking);
        tracking.connected(node.id);
        tracking.probe_sent(node.id, 1);
        tracking.handle_probe(node.id, &answer(1, 0.25));
        eventually("it is usable", || condition(&shared) == Some(Condition::Usable)).await;
        tracking.probe_sent(node.id, 2);
        eventually("it is suspect", || condition(&shared) == Some(Condition::Suspect)).await;
        tracking.handle_probe(node.id, &answer(2, 0.25));
        eventually("it is trusted again", || condition(&shared) == Some(Condition::Usable)).await;
        assert!((tracking.tunnels().borrow()[0].load - 0.25).abs() < 0.01);
    });
}

#[test]
fn unanswered_request_makes_peer_suspect() {
    on_runtime(async {
        let (tracking, shared, _task) = start();
        let node = node(&tracking);
        tracking.connected(node.id);
        tracking.probe_sent(node.id, 1);
        tracking.handle_probe(node.id, &answer(1, 0.0));
        eventually("it is usable", || condition(&shared) == Some(Condition::Usable)).await;
        let sent = World::system().clock.now();
        tokio::time::sleep(Duration::from_millis(200)).await;
        shared.peers.suspect(node.id, sent);
        eventually("it is suspect", || condition(&shared) == Some(Condition::Suspect)).await;
    });
}

#[test]
fn reason_for_missing_tunnel_is_published() {
    on_runtime(async {
        let (tracking, _shared, _task) = start();
        let tunnels = tracking.tunnels();
        let reason = || tunnels.borrow().first().and_then(|tunnel| tunnel.reason.clone());
        let node = node(&tracking);
        eventually("it is listed", || reason().as_deref() == Some("not dialled yet")).await;
        tracking
            .disconnected(node.id, Outage { reason: "no answer for 3000 ms".to_owned(), is_silent: true });
        eventually("the reason is listed", || reason().as_deref() == Some("no answer for 3000 ms")).await;
        assert!(tunnels.borrow()[0].is_silent);
        tracking.connected(node.id);
        eventually("it stands", || reason().is_none()).await;
        tracking.remove(node.id);
        eventually("it is listed no longer", || tunnels.borrow().is_empty()).await;
    });
}

#[test]
fn report_contains_measured_load() {
    on_runtime(async {
        let (tracking, ..) = start();
        tracking.set_load(0.5);
        tracking.set_report(Report { draining: true, ..report(0.0) }, Exceptions::default());
        let reported = tracking.report();
        assert!(reported.draining && (reported.load - 0.5).abs() < f32::EPSILON);
    });
}
