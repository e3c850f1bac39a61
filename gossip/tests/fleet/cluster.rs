//! Discovery, failure detection and restarts in a fleet of well-behaved nodes.

use std::time::Duration;

use graticule_gossip::{Carrier, EnvelopeStore, Gossip, GossipError};
use graticule_gossip_core::{Generation, RefusedDocuments};
use tokio::sync::mpsc;
use tokio::time::{advance, sleep};

use crate::mesh::{Mesh, Node, announcement, config, name, time_until};

async fn fleet(mesh: &Mesh, size: u8) -> Vec<Node> {
    let mut nodes = Vec::new();
    for n in 1..=size {
        nodes.push(mesh.start(n, 1).await);
    }
    let all = usize::from(size);
    let converged =
        time_until("joining", Duration::from_secs(10), || nodes.iter().all(|node| node.live() == all)).await;
    assert!(converged < Duration::from_secs(4), "took {converged:?}");
    nodes
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn failed_node_is_detected_and_rejoins() {
    let mesh = Mesh::default();
    let mut nodes = fleet(&mesh, 5).await;
    for node in &nodes {
        for other in &nodes {
            let view = node.view.borrow();
            assert_eq!(view.member(&other.announcement.node).unwrap().announcement, other.announcement);
        }
    }

    nodes.remove(2).die();
    let everybody = |nodes: &[Node], belief| nodes.iter().all(|node| node.believes("n3") == Some(belief));
    let seen = time_until("failure", Duration::from_secs(5), || everybody(&nodes, (1, false))).await;
    assert!((Duration::from_millis(500)..Duration::from_secs(3)).contains(&seen), "detected after {seen:?}");
    assert!(nodes.iter().all(|node| node.live() == 4));

    let returned = mesh.start(3, 2).await;
    time_until("rejoining", Duration::from_secs(3), || everybody(&nodes, (2, true))).await;
    time_until("discovery by the restarted node", Duration::from_secs(3), || returned.live() == 5).await;
    sleep(Duration::from_secs(10)).await;
    assert!(nodes.iter().all(|node| node.view.borrow().members.len() == 5), "each node appears once");
    assert!(everybody(&nodes, (2, true)));
    assert!(nodes.iter().all(|node| node.counters().restarts == 0 && node.counters().malformed == 0));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn node_restarted_before_detection_appears_once() {
    let mesh = Mesh::default();
    let mut nodes = fleet(&mesh, 3).await;
    nodes.remove(1).die();
    let _returned = mesh.start(2, 2).await;
    let others = [&nodes[0], &nodes[1]];
    time_until("rejoining", Duration::from_secs(3), || {
        others.iter().all(|n| n.believes("n2") == Some((2, true)))
    })
    .await;
    for _ in 0..100 {
        sleep(Duration::from_millis(100)).await;
        assert!(others.iter().all(|node| node.believes("n2") == Some((2, true))));
        assert!(others.iter().all(|node| node.view.borrow().members.len() == 3));
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn changes_propagate_and_an_idle_fleet_publishes_nothing() {
    let mesh = Mesh::default();
    let mut nodes = fleet(&mesh, 5).await;
    sleep(Duration::from_secs(2)).await;
    let mut changed = nodes[0].announcement.clone();
    changed.draining = true;
    changed.fleet_version = 18;
    changed.refused = RefusedDocuments::new(["tenants/acme.toml"]);
    nodes[0].gossip.announce(changed.clone());
    let has_update = |node: &Node| node.view.borrow().member(&name("n1")).unwrap().announcement == changed;
    time_until("propagation", Duration::from_secs(3), || nodes.iter().all(has_update)).await;

    for node in &mut nodes {
        node.view.mark_unchanged();
        node.gossip.announce(if node.announcement.node == changed.node {
            changed.clone()
        } else {
            node.announcement.clone()
        });
    }
    sleep(Duration::from_mins(1)).await;
    assert!(nodes.iter().all(|node| !node.view.has_changed().unwrap()));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn announcement_cannot_change_the_identity_of_a_node() {
    let mesh = Mesh::default();
    let nodes = fleet(&mesh, 2).await;
    let mut changed = announcement("somebody-else", 9, 99);
    changed.software = "0.2.0".to_owned();
    nodes[0].gossip.announce(changed);
    let software = || nodes[1].view.borrow().member(&name("n1")).unwrap().announcement.software.clone();
    time_until("propagation", Duration::from_secs(3), || software() == "0.2.0").await;
    assert_eq!(nodes[1].believes("n1"), Some((1, true)));
    assert_eq!(nodes[1].view.borrow().members.len(), 2);
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn lagging_node_does_not_declare_others_dead() {
    let mesh = Mesh::default();
    let mut nodes = fleet(&mesh, 4).await;
    sleep(Duration::from_secs(5)).await;
    for node in &mut nodes {
        node.view.mark_unchanged();
    }
    // All loops of this thread lag by five seconds. Phi alone would declare all nodes dead.
    advance(Duration::from_secs(5)).await;
    for _ in 0..100 {
        sleep(Duration::from_millis(50)).await;
        assert!(nodes.iter().all(|node| node.live() == 4));
    }
    sleep(Duration::from_secs(10)).await;
    nodes.remove(3).die();
    let seen = || nodes.iter().all(|node| node.live() == 3);
    time_until("failure detection after the suspension", Duration::from_secs(3), seen).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn dead_nodes_are_removed_after_the_grace_period() {
    let mesh = Mesh::default();
    let mut nodes = Vec::new();
    for n in 1..=3 {
        let mut config = config(&announcement(&format!("n{n}"), n, 1));
        config.timing.dead_grace = Duration::from_mins(2);
        nodes.push(mesh.start_configured(config).await);
    }
    time_until("joining", Duration::from_secs(10), || nodes.iter().all(|node| node.live() == 3)).await;
    nodes.remove(2).die();
    sleep(Duration::from_secs(110)).await;
    assert!(nodes.iter().all(|node| node.believes("n3") == Some((1, false))));
    sleep(Duration::from_secs(20)).await;
    assert!(nodes.iter().all(|node| node.believes("n3").is_none()));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn full_carrier_does_not_block_gossip() {
    let (outbound, _never_read) = mpsc::channel(1);
    let (_inbox, inbound) = mpsc::channel(1);
    let own = announcement("n2", 2, 1);
    let codec = Box::new(EnvelopeStore::default().codec());
    let gossip = Gossip::start(config(&own), codec, Carrier { outbound, inbound }).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let counters = gossip.counters();
    assert_eq!(counters.sent, 1);
    assert!((30..50).contains(&counters.dropped), "one request each interval: {}", counters.dropped);

    let view = gossip.view();
    gossip.announce(graticule_gossip_core::Announcement { draining: true, ..own });
    let draining = || view.borrow().live().all(|own| own.draining);
    time_until("updating the node's own view", Duration::from_secs(1), draining).await;
    gossip.stop().await;
    assert!(view.has_changed().is_err(), "the sender of views is dropped");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn closed_carrier_does_not_stop_gossip() {
    let (outbound, _) = mpsc::channel(1);
    let (_, inbound) = mpsc::channel(1);
    let codec = Box::new(EnvelopeStore::default().codec());
    let config = config(&announcement("n2", 2, 1));
    let gossip = Gossip::start(config, codec, Carrier { outbound, inbound }).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    assert_eq!(gossip.counters().restarts, 0);
    assert_eq!(gossip.view().borrow().live().count(), 1);
    gossip.stop().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn dropping_gossip_ends_its_tasks() {
    let (outbound, mut sent) = mpsc::channel(100);
    let (inbox, inbound) = mpsc::channel(1);
    let codec = Box::new(EnvelopeStore::default().codec());
    let config = config(&announcement("n2", 2, 1));
    let gossip = Gossip::start(config, codec, Carrier { outbound, inbound }).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    drop(gossip);
    while sent.recv().await.is_some() {}
    assert!(inbox.is_closed());
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn undialable_address_is_an_error_at_the_start() {
    let (outbound, _) = mpsc::channel(1);
    let (_, inbound) = mpsc::channel(1);
    let mut own = announcement("n2", 2, 1);
    own.mesh.base = "0.0.0.0:4400".parse().unwrap();
    let codec = Box::new(EnvelopeStore::default().codec());
    let refused = Gossip::start(config(&own), codec, Carrier { outbound, inbound }).await;
    let error = refused.unwrap_err();
    assert!(matches!(error, GossipError::NotDialable(_)));
    assert!(error.to_string().contains("0.0.0.0:4400"));
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn duplicate_name_is_detected() {
    let mesh = Mesh::default();
    let nodes = fleet(&mesh, 2).await;
    let _double = mesh.start_as(&name("n2"), announcement("n2", 7, 2)).await;
    let noticed = || nodes[1].counters().members_rejected == 1;
    time_until("detection of the duplicate", Duration::from_secs(5), noticed).await;
    assert_eq!(nodes[1].believes("n2"), Some((1, true)), "a node prefers its own announcement");
    assert_eq!(nodes[0].believes("n2"), Some((2, true)));
}

/// Limits the traffic in a small fleet. Measured: each node sends 37 messages and 2.6 kB a second,
/// without QUIC's overhead.
#[tokio::test(flavor = "local", start_paused = true)]
async fn idle_fleet_sends_little() {
    const SECONDS: u64 = 60;
    let mesh = Mesh::default();
    let nodes = fleet(&mesh, 6).await;
    sleep(Duration::from_secs(5)).await;
    let sent =
        || nodes.iter().map(|node| (node.counters().sent, node.counters().sent_bytes)).collect::<Vec<_>>();
    let before = sent();
    sleep(Duration::from_secs(SECONDS)).await;
    for ((messages, bytes), (messages_before, bytes_before)) in sent().into_iter().zip(before) {
        let messages = (messages - messages_before) / SECONDS;
        let bytes = (bytes - bytes_before) / SECONDS;
        assert!((10..60).contains(&messages) && bytes < 5_000, "{messages} messages/s, {bytes} bytes/s");
    }
}

#[tokio::test(flavor = "local")]
async fn nodes_discover_each_other_with_encoded_messages() {
    let mesh = Mesh::default();
    let nodes = [mesh.start_real(1).await, mesh.start_real(2).await];
    time_until("joining", Duration::from_secs(10), || nodes.iter().all(|node| node.live() == 2)).await;
    let believed = nodes[0].view.borrow().member(&name("n2")).unwrap().announcement.clone();
    assert_eq!(believed, nodes[1].announcement);
    assert_eq!(believed.generation, Generation(1));
}
