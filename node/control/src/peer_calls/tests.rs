//! Tests of whom a node asks, and of the reasons for missing replies.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use graticule_gossip_core::{Announcement, Generation, Member, MeshAddress, NodeName, View};
use graticule_node_api::UnconfirmedNode;
use graticule_node_data::DataDirectory;
use graticule_node_link::testing::policy;
use graticule_node_mesh::framing::AdminCall;
use graticule_node_mesh::roster::Roster;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_state::testing::snapshot;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::{Absent, Answers, Audience, CallError, Deadline, Pace, Peers, RemoteCall};
use crate::members::MemberStore;

/// Returns `node-1` in `eu`. In `us`, `edge-1` is alive, `old-1` is dead, and `left-1` has left.
fn peers() -> (Peers, mpsc::Receiver<RemoteCall>) {
    let shared = Arc::new(NodeState::new(snapshot(policy(&[]), ("node-1", "eu"), &[]), 1).0);
    let members =
        [("node-1", "eu", true), ("edge-1", "us", true), ("old-1", "us", false), ("left-1", "us", false)];
    let members = members.map(|(node, region, alive)| {
        let mesh = MeshAddress { base: "192.0.2.1:7400".parse().unwrap(), workers: 2 };
        let mut announcement =
            Announcement::new(node.parse().unwrap(), region.parse().unwrap(), Generation(7), mesh);
        announcement.draining = node == "left-1";
        (announcement.node.clone(), Member { announcement, alive })
    });
    let view = watch::channel(Arc::new(View { members: members.into() })).1;
    let store = MemberStore::open(
        &shared,
        "atlas".parse().unwrap(),
        &DataDirectory::new(&World::system(), "/nonexistent".as_ref(), Threads::This),
    );
    let roster = "graticule-members 1 atlas\nleft left-1 7 0 us 192.0.2.1:7400 2 6 0.4.0\n";
    store.merge(&Roster::parse(roster, store.mesh()).unwrap());
    Peers::new(shared, "eu".parse().unwrap(), store, view, watch::channel(Arc::default()).1)
}

async fn confirm<F: Future<Output = Result<(), CallError>>>(
    peers: &Peers,
    time: Duration,
    ask: impl Fn(NodeName) -> F,
) -> Answers<()> {
    peers.ask_all(Audience::Confirming, Pace::AllAtOnce, Deadline::Total(time), ask).await
}

fn call() -> AdminCall {
    AdminCall { path: "/v1/drain".to_owned(), token: None }
}

fn names(unconfirmed: &[UnconfirmedNode]) -> Vec<&str> {
    unconfirmed.iter().map(|unconfirmed| unconfirmed.node.as_str()).collect()
}

#[tokio::test]
async fn dead_node_is_named_without_being_asked_and_one_that_has_left_is_not() {
    let (peers, _calls) = peers();
    let answers = confirm(&peers, Duration::MAX, |node| async move {
        assert_ne!(node.as_str(), "old-1");
        Ok(())
    });
    let answers = answers.await;
    assert_eq!((answers.replies.len(), answers.late().len()), (2, 0));
    assert_eq!(names(&answers.unconfirmed()), ["old-1"]);
    assert_eq!(names(&peers.during_rollout()), ["edge-1", "node-1", "old-1"]);
}

#[tokio::test]
async fn node_that_returns_while_others_answer_is_asked_too() {
    let (mut peers, _calls) = peers();
    let all = Arc::clone(&peers.view.borrow());
    let mut others = View::clone(&all);
    others.members.retain(|node, _| node.as_str() != "edge-1");
    let views = watch::Sender::new(Arc::new(others));
    peers.view = views.subscribe();
    let ask = |node: NodeName| {
        views.send_replace(Arc::clone(&all));
        async move {
            if node.as_str() == "edge-1" { Err(CallError::Unable("it is behind".to_owned())) } else { Ok(()) }
        }
    };
    assert_eq!(names(&confirm(&peers, Duration::MAX, ask).await.unconfirmed()), ["edge-1", "old-1"]);
}

#[tokio::test]
async fn silent_node_is_named_whether_or_not_gossip_notices() {
    let (mut peers, _calls) = peers();
    let views = watch::Sender::new(Arc::clone(&peers.view.borrow()));
    peers.view = views.subscribe();
    let ask =
        |node: NodeName| async move { if node.as_str() == "edge-1" { pending().await } else { Ok(()) } };

    let answers = confirm(&peers, Duration::from_millis(10), ask).await;
    assert_eq!((names(&answers.unconfirmed()), answers.late().len()), (vec!["edge-1", "old-1"], 1));

    let dying = async {
        let members = |view: &mut Arc<View>| {
            Arc::make_mut(view).members.get_mut(&"edge-1".parse::<NodeName>().unwrap()).unwrap().alive =
                false;
        };
        tokio::task::yield_now().await;
        views.send_modify(members);
    };
    let (answers, ()) = tokio::join!(confirm(&peers, Duration::MAX, ask), dying);
    assert_eq!((names(&answers.unconfirmed()), answers.late().len()), (vec!["edge-1", "old-1"], 0));
}

#[tokio::test]
async fn audience_decides_who_is_asked_and_who_is_missing() {
    let (peers, _calls) = peers();
    let region = |name: &str| Audience::Regions([name.parse().unwrap()].into(), Absent::NameDeadAndLeft);
    for (audience, asked, missing) in [
        (Audience::Fleet(Absent::Omit), "edge-1 node-1", ""),
        (Audience::Fleet(Absent::NameDead), "edge-1 node-1", "old-1:Dead"),
        (Audience::Fleet(Absent::CallDead), "edge-1 node-1 old-1", ""),
        (region("us"), "edge-1", "left-1:Left old-1:Dead"),
        (region("eu"), "node-1", ""),
        (Audience::Nodes(vec!["left-1".parse().unwrap()]), "left-1", ""),
        (Audience::Nodes(Vec::new()), "", ""),
    ] {
        let answers = peers.ask_all(audience, Pace::AllAtOnce, Deadline::PerCall, |_| async { Ok(()) }).await;
        let replies: Vec<_> = answers.replies.iter().map(|(node, ())| node.as_str()).collect();
        let reasons: Vec<_> =
            answers.missing.iter().map(|(node, error)| format!("{node}:{error:?}")).collect();
        assert_eq!([replies.join(" "), reasons.join(" ")], [asked, missing]);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_turn_counts_only_for_a_total_deadline() {
    let (peers, _calls) = peers();
    let time = Duration::from_secs(3);
    for (pace, deadline, late) in [
        (Pace::Limited, Deadline::Total(time), 8),
        (Pace::Limited, Deadline::PerNode(time), 0),
        (Pace::AllAtOnce, Deadline::Total(time), 0),
    ] {
        let nodes = (0..40).map(|number| format!("n{number}").parse().unwrap()).collect();
        let ask = |_| async {
            sleep(Duration::from_secs(2)).await;
            Ok(())
        };
        let answers = peers.ask_all(Audience::Nodes(nodes), pace, deadline, ask).await;
        assert_eq!(answers.late().len(), late, "{pace:?} {deadline:?}");
    }
}

#[test]
fn forwarded_call_fails_at_once_if_the_queue_is_full() {
    let (peers, calls) = peers();
    let node = "edge-1".parse().unwrap();
    for _ in 0..calls.max_capacity() {
        assert!(peers.forward(&node, call()).now_or_never().is_none());
    }
    let error = peers.forward(&node, call()).now_or_never().unwrap().unwrap_err();
    assert!(error.to_string().contains("try again"), "{error}");
}

#[tokio::test]
async fn dropped_call_fails_with_the_name_of_its_node() {
    let (peers, mut calls) = peers();
    let node = "edge-1".parse().unwrap();
    let (answer, ()) = tokio::join!(peers.forward(&node, call()), calls.recv().map(drop));
    assert!(answer.unwrap_err().to_string().contains("`edge-1`"));
}
