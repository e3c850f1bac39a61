//! A session publishes only its node's values, has bounded state, and reports its end.

use std::net::SocketAddr;
use std::sync::Arc;

use chitchat::{DeletionStatus, VersionedValue};
use graticule_gossip_core::{Generation, MeshAddress};

use super::*;
use crate::config::{Timing, chitchat_config};
use crate::gossip_interval::{GossipInterval, RoundFilter};
use crate::transport::{TransportQueues, transport};

fn own() -> Announcement {
    let mesh = MeshAddress { base: ([203, 0, 113, 1], 4400).into(), workers: 1 };
    Announcement::new("n1".parse().unwrap(), "eu-central".parse().unwrap(), Generation(1), mesh)
}

async fn session() -> (Session, TransportQueues) {
    let own = own();
    let timing = Timing::default();
    let rounds = RoundFilter::new(&GossipInterval::new(&timing), timing.interval);
    let (transport, end) = transport(own.mesh.base, &Arc::default(), rounds);
    let seeds = [SocketAddr::from(([203, 0, 113, 2], 4400))];
    let config = chitchat_config(&"test-mesh".parse().unwrap(), &own, &seeds, &timing);
    (Session::start(config, &own, &transport).await.unwrap(), end)
}

fn values(chitchat: &Chitchat) -> Vec<(String, String)> {
    let state = chitchat.node_state(chitchat.self_chitchat_id()).unwrap();
    state.key_values().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn announced(own: &Announcement) -> Vec<(String, String)> {
    let mut values: Vec<_> =
        own.to_values().into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    values.sort();
    values
}

/// Adds another node with one value of `bytes` bytes.
fn hear_of(chitchat: &mut Chitchat, node: usize, bytes: usize) {
    let id = ChitchatId::new(format!("f{node}"), 1, ([203, 0, 113, 9], 4400).into());
    let value = VersionedValue { value: "x".repeat(bytes), version: 1, status: DeletionStatus::Set };
    chitchat.reset_node_state_if_update(&id, [("key".to_owned(), value)].into_iter(), 1, 0);
}

#[tokio::test(start_paused = true)]
async fn announcing_reverts_manipulated_values() {
    let (session, _end) = session().await;
    assert_eq!(session.look(values).await.unwrap(), announced(&own()));
    let tamper = |chitchat: &mut Chitchat| {
        chitchat.self_node_state().set("smuggled", "contraband");
        chitchat.self_node_state().set("software", "evil");
    };
    session.with(tamper).await.unwrap();
    session.announce(&own()).await.unwrap();
    assert_eq!(session.look(values).await.unwrap(), announced(&own()));
}

#[tokio::test(start_paused = true)]
async fn unchanged_values_are_not_sent_again() {
    let (session, _end) = session().await;
    let version =
        |chitchat: &Chitchat| chitchat.node_state(chitchat.self_chitchat_id()).unwrap().max_version();
    let before = session.look(version).await.unwrap();
    session.announce(&own()).await.unwrap();
    assert_eq!(session.look(version).await.unwrap(), before);
    session.announce(&Announcement { draining: true, ..own() }).await.unwrap();
    assert_eq!(session.look(version).await.unwrap(), before + 1, "one value changed");
}

#[tokio::test(start_paused = true)]
async fn flood_of_names_is_detected() {
    let (session, _end) = session().await;
    let record_message =
        |chitchat: &mut Chitchat| (1..STARTS_HELD_MAX).for_each(|node| hear_of(chitchat, node, 1));
    session.with(record_message).await.unwrap();
    assert_eq!(session.check().await, Ok(()));
    session.with(|chitchat| hear_of(chitchat, STARTS_HELD_MAX, 1)).await.unwrap();
    assert_eq!(session.check().await, Err(Failure::Flooded));
}

#[tokio::test(start_paused = true)]
async fn flood_of_bytes_is_detected() {
    let (session, _end) = session().await;
    session.with(|chitchat| hear_of(chitchat, 1, HELD_BYTES_MAX / 2)).await.unwrap();
    assert_eq!(session.check().await, Ok(()));
    session.with(|chitchat| hear_of(chitchat, 2, HELD_BYTES_MAX / 2)).await.unwrap();
    assert_eq!(session.check().await, Err(Failure::Flooded));
}

#[tokio::test(start_paused = true)]
async fn panic_in_a_call_is_a_failure_and_releases_the_lock() {
    let (session, _end) = session().await;
    let exhaust = |chitchat: &mut Chitchat| chitchat.self_node_state().set_max_version(u64::MAX);
    session.with(exhaust).await.unwrap();
    assert_eq!(session.announce(&Announcement { draining: true, ..own() }).await, Err(Failure::Panicked));
    assert!(session.look(values).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn end_of_the_task_is_an_event() {
    let (mut session, _end) = session().await;
    assert!(matches!(session.event().await, SessionEvent::Changed), "the first change is the node itself");
    session.handle.abort();
    let over = loop {
        if let SessionEvent::Ended(failure) = session.event().await {
            break failure;
        }
    };
    assert_eq!(over, Failure::Died);
}

#[tokio::test(start_paused = true)]
async fn stopped_session_sends_nothing() {
    let (session, mut end) = session().await;
    assert!(end.outbound.recv().await.is_some());
    session.stop().await;
    while end.outbound.try_recv().is_ok() {}
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(end.outbound.is_empty());
}
