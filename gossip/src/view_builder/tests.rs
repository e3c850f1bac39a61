//! Views contain this node, and the valid announcements in chitchat's state.

use std::collections::HashSet;

use chitchat::{DeletionStatus, VersionedValue};
use graticule_gossip_core::MeshAddress;
use tokio::sync::watch;

use super::*;
use crate::config::{Timing, chitchat_config};

fn announcement(node: &str, last: u8) -> Announcement {
    let mesh = MeshAddress { base: ([203, 0, 113, last], 4400).into(), workers: 1 };
    Announcement::new(node.parse().unwrap(), "eu-central".parse().unwrap(), Generation(1), mesh)
}

/// The state from which node n1 builds its view.
struct Holder {
    chitchat: Chitchat,
    own: Announcement,
    senders: VerifiedSenders,
    held: View,
    doubts_itself: bool,
    last_heartbeats: LastHeartbeats,
    silence_max: Duration,
}

impl Holder {
    fn new() -> Self {
        let own = announcement("n1", 1);
        let (_seeds, seeds) = watch::channel(HashSet::new());
        let config = chitchat_config(&"test-mesh".parse().unwrap(), &own, &[], &Timing::default());
        let chitchat = Chitchat::with_chitchat_id_and_seeds(config, seeds, Vec::new());
        Self {
            chitchat,
            own,
            senders: VerifiedSenders::default(),
            held: View::default(),
            doubts_itself: false,
            last_heartbeats: LastHeartbeats::default(),
            silence_max: Duration::ZERO,
        }
    }

    fn hears(mut self, announcement: &Announcement) -> Self {
        let values = announcement.to_values();
        let id =
            ChitchatId::new(announcement.node.as_str(), announcement.generation.0, announcement.mesh.base);
        self.record_message(&id, values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect());
        self
    }

    fn record_message(&mut self, id: &ChitchatId, values: Vec<(String, String)>) {
        let versioned = values.into_iter().zip(1..).map(|((key, value), version)| {
            (key, VersionedValue { value, version, status: DeletionStatus::Set })
        });
        self.chitchat.reset_node_state_if_update(id, versioned, 9, 0);
    }

    fn build_view(&self) -> ViewUpdate {
        let now = Instant::now();
        let Self { own, senders, held, last_heartbeats, .. } = self;
        let doubts_itself = self.doubts_itself;
        let silence_max = self.silence_max;
        build_view(
            &self.chitchat,
            &ViewContext { own, senders, held, doubts_itself, last_heartbeats, silence_max, now },
        )
    }

    fn members(&self) -> Vec<(String, bool)> {
        let members = self.build_view().view.members;
        members.iter().map(|(name, member)| (name.to_string(), member.alive)).collect()
    }
}

fn member(node: &str, alive: bool) -> (String, bool) {
    (node.to_owned(), alive)
}

#[tokio::test(start_paused = true)]
async fn gossip_does_not_override_the_nodes_own_announcement() {
    let mut liar = announcement("n1", 1);
    liar.draining = true;
    let holder = Holder::new().hears(&liar).hears(&announcement("n1", 5));
    let view = holder.build_view().view;
    assert_eq!(view.members.len(), 1);
    assert_eq!(view.live().collect::<Vec<_>>(), [&holder.own]);
}

#[tokio::test(start_paused = true)]
async fn node_without_heartbeats_is_not_alive() {
    let holder = Holder::new().hears(&announcement("n2", 2));
    assert_eq!(holder.members(), [member("n1", true), member("n2", false)]);
    assert_eq!(holder.build_view().rejected, 0);
}

#[tokio::test(start_paused = true)]
async fn suspended_failure_detection_keeps_the_previous_members() {
    let mut holder = Holder::new().hears(&announcement("n2", 2)).hears(&announcement("n3", 3));
    let mut builder = ViewBuilder::default();
    for (node, last, alive) in [("n2", 2, true), ("n3", 3, false), ("n4", 4, true)] {
        builder.add_member(Member { announcement: announcement(node, last), alive });
    }
    holder.held = builder.build();
    assert_eq!(holder.members(), [member("n1", true), member("n2", false), member("n3", false)]);
    holder.doubts_itself = true;
    let retained = [member("n1", true), member("n2", true), member("n3", false), member("n4", true)];
    assert_eq!(holder.members(), retained);
}

#[tokio::test(start_paused = true)]
async fn node_is_dead_only_after_the_maximum_silence() {
    let mut holder = Holder::new().hears(&announcement("n2", 2)).hears(&announcement("n3", 3));
    let mut builder = ViewBuilder::default();
    for (node, last, alive) in [("n2", 2, true), ("n3", 3, false)] {
        builder.add_member(Member { announcement: announcement(node, last), alive });
    }
    holder.held = builder.build();
    holder.silence_max = Duration::from_secs(8);
    holder.last_heartbeats.note(&holder.chitchat, Instant::now());
    let alive = [member("n1", true), member("n2", true), member("n3", false)];
    assert_eq!(holder.members(), alive);
    tokio::time::advance(Duration::from_millis(7_999)).await;
    holder.last_heartbeats.note(&holder.chitchat, Instant::now());
    assert_eq!(holder.members(), alive, "the maximum silence has not passed yet");
    tokio::time::advance(Duration::from_millis(1)).await;
    assert_eq!(holder.members(), [member("n1", true), member("n2", false), member("n3", false)]);
}

#[tokio::test(start_paused = true)]
async fn suspended_failure_detection_does_not_revive_a_newer_generation() {
    let mut restarted = announcement("n2", 2);
    restarted.generation = Generation(2);
    let mut holder = Holder::new().hears(&restarted);
    holder.doubts_itself = true;
    let mut builder = ViewBuilder::default();
    builder.add_member(Member { announcement: announcement("n2", 2), alive: true });
    holder.held = builder.build();
    assert_eq!(holder.members(), [member("n1", true), member("n2", false)]);
}

#[tokio::test(start_paused = true)]
async fn announced_address_of_another_certificate_is_rejected() {
    let mut holder = Holder::new().hears(&announcement("zoe", 9));
    holder.senders.record_message(
        announcement("zoe", 9).mesh.base,
        &"mallory".parse().unwrap(),
        Instant::now(),
    );
    let update = holder.build_view();
    assert_eq!((update.view.members.len(), update.rejected), (1, 1));
    assert!(update.example.unwrap().contains("another certificate speaks from its address"));
}

#[tokio::test(start_paused = true)]
async fn dial_only_node_may_have_the_address_of_another() {
    let site = Announcement { is_dial_only: true, ..announcement("zoe", 9) };
    let mut holder = Holder::new().hears(&site);
    holder.senders.record_message(site.mesh.base, &"another-site".parse().unwrap(), Instant::now());
    assert_eq!(holder.members(), [member("n1", true), member("zoe", false)]);
}

#[tokio::test(start_paused = true)]
async fn malformed_announcements_are_rejected_and_counted() {
    let mut holder = Holder::new().hears(&announcement("n2", 2));
    let values =
        |mesh: &str| vec![("region".to_owned(), "eu".to_owned()), ("mesh".to_owned(), mesh.to_owned())];
    let id = |node: &str| ChitchatId::new(node, 1, ([203, 0, 113, 7], 4400).into());
    holder.record_message(&id("n7"), values("0.0.0.0:4400 1"));
    holder.record_message(&id(&"evil\n".repeat(1_000)), values("203.0.113.7:4400 1"));
    let update = holder.build_view();
    assert_eq!((update.view.members.len(), update.rejected), (2, 2));
    assert!(update.example.unwrap().len() < 300, "a hostile name does not fill the log");
}

#[tokio::test(start_paused = true)]
async fn announced_address_must_match_the_gossip_address() {
    let mut holder = Holder::new();
    let values = announcement("n2", 2).to_values();
    let elsewhere = ChitchatId::new("n2", 1, ([203, 0, 113, 77], 4400).into());
    holder
        .record_message(&elsewhere, values.into_iter().map(|(key, value)| (key.to_owned(), value)).collect());
    assert_eq!(holder.build_view().rejected, 1);
}

#[tokio::test(start_paused = true)]
async fn node_without_values_is_ignored() {
    let mut holder = Holder::new();
    holder.record_message(&ChitchatId::new("n2", 1, ([203, 0, 113, 2], 4400).into()), Vec::new());
    let update = holder.build_view();
    assert_eq!((update.view.members.len(), update.rejected, update.example), (1, 0, None));
}
