//! Tests of the regions that get names, and of the moment at which a node deletes its copy.

use std::time::Duration;

use graticule_gossip_core::View;
use graticule_node_link::testing::{policy, tenant};
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_portal_core::names::{Record, Topic};
use graticule_node_tls::identity::testing::{authority, identity};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::Instant;

use super::placement::{Placement, Receipts};
use super::store::with_files;
use super::*;
use crate::regional::regional_path;
use crate::tests::{member, state};

/// Returns `node-1` in `eu`, which has a name of the tenant `acme`. That may be in `eu` only.
async fn node() -> (Arc<AdminState>, TempDir) {
    let data = tempfile::tempdir().unwrap();
    let (mut state, _) = state();
    state.symptom_file.data = data.path().to_owned();
    let members = [("node-1", "eu"), ("edge-1", "us")].map(|(node, region)| {
        let mut member = member(node, region, true);
        member.announcement.document_format = 6;
        (member.announcement.node.clone(), member)
    });
    state.view = watch::channel(Arc::new(View { members: members.into() })).1;
    let state = Arc::new(state);
    assert_eq!(copies::save(&state, &acme(), shop()).await, Some(Vec::new()));
    (state, data)
}

fn acme() -> Owner {
    Owner { tenant: "acme".parse().unwrap(), life: Life::UNNAMED }
}

fn shop() -> Names {
    let record = Record { name: "Shop".to_owned(), ..Record::default() };
    Names::default().update([(Topic::Application("app-1".to_owned()), record)], 1)
}

fn move_to_us(state: &AdminState) {
    let moved = Arc::new(policy(&[tenant("acme", &["US"], &[("us", ([127, 0, 0, 1], 80).into())])]));
    state.shared.update(|snapshot| snapshot.policy = moved);
}

async fn ask(state: &Arc<AdminState>, region: &str, call: AdminCall) -> AdminAnswer {
    let peer = identity(&authority("atlas"), region, "peer-1").own();
    Box::pin(crate::answer_peer(Arc::clone(state), peer, call)).await
}

fn fetch(life: &str) -> AdminCall {
    AdminCall { path: regional_path(&acme().tenant, &format!("names/{life}/")), token: None }
}

async fn unsettled(state: &Arc<AdminState>) -> Placement {
    with_files(state, |files| Ok(files.unsettled())).await.unwrap().remove(0)
}

/// Returns whether the node still has its file after `saved` other nodes have taken it.
async fn keeps(state: &Arc<AdminState>, placement: Placement, saved: usize, now: Instant) -> bool {
    let settling = with_files(state, move |files| {
        files.settle(&placement, &Receipts { saved, failed_keepers: Vec::new() }, now)
    });
    settling.await.unwrap();
    !store::is_empty(state)
}

#[tokio::test]
async fn names_are_told_only_to_a_permitted_region_and_for_the_life_in_force() {
    let (state, _data) = node().await;
    assert_eq!(Names::decode(&ask(&state, "eu", fetch("first")).await.body), Ok(shop()));
    assert_eq!(ask(&state, "eu", fetch("second")).await.status, 503);
    assert_eq!(ask(&state, "us", fetch("first")).await.status, 409);
    let forwarded = fetch("first").forwarded_to(&"node-2".parse().unwrap());
    assert_eq!(ask(&state, "us", forwarded.forwarded_to(&state.node)).await.status, 400);
    assert_eq!(ask(&state, "us", forwarded).await.status, 409);
}

#[tokio::test]
async fn region_that_has_lost_its_permission_tells_its_names_and_takes_no_more() {
    let (state, _data) = node().await;
    let digest = unsettled(&state).await.digest;
    let offer = || AdminCall { path: format!("/v1/portal-names/acme/first/{digest}/edge-1"), token: None };
    assert_eq!(ask(&state, "us", offer()).await.status, 200);
    move_to_us(&state);
    assert_eq!(ask(&state, "us", offer()).await.status, 503);
    assert_eq!(copies::save(&state, &acme(), shop()).await, None);
    assert_eq!(Names::decode(&ask(&state, "us", fetch("first")).await.body), Ok(shop()));
}

#[tokio::test]
async fn copy_is_deleted_after_its_handover_unless_a_peer_has_relied_on_it_since() {
    let (state, _data) = node().await;
    let now = Instant::now();
    move_to_us(&state);
    assert!(keeps(&state, unsettled(&state).await, 0, now).await);
    let overtaken = unsettled(&state).await;
    with_files(&state, |files| Ok(files.pin(&acme()))).await.unwrap();
    assert!(keeps(&state, overtaken, 1, now).await);
    assert!(!keeps(&state, unsettled(&state).await, 1, now).await);
}

#[tokio::test]
async fn forbidden_region_deletes_after_an_hour_without_a_handover() {
    let (state, _data) = node().await;
    let start = Instant::now();
    move_to_us(&state);
    for (minutes, is_kept) in [(0, true), (59, true), (60, false)] {
        let now = start + Duration::from_mins(minutes);
        assert_eq!(keeps(&state, unsettled(&state).await, 0, now).await, is_kept, "{minutes}");
    }
}
