//! Views do not depend on the order of announcements, and are bounded.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

/// The announcement of one generation of a node.
#[derive(Debug, Clone)]
struct ReceivedAnnouncement {
    node: String,
    generation: u64,
    port: u16,
    software: &'static str,
    alive: bool,
    readable: bool,
}

impl ReceivedAnnouncement {
    fn of(node: &str, generation: u64, alive: bool) -> Self {
        Self { node: node.to_owned(), generation, port: 4400, software: "0.1.0", alive, readable: true }
    }

    fn add_to(&self, builder: &mut ViewBuilder) -> Result<(), AnnouncementError> {
        let mesh = format!("203.0.113.7:{} 1", self.port);
        let lookup = |key: &str| match key {
            "region" if !self.readable => Some("Not A Region"),
            "region" => Some(if self.node.as_str() < "n3" { "eu" } else { "us" }),
            "mesh" => Some(mesh.as_str()),
            "software" => Some(self.software),
            "documents" => Some("1"),
            "draining" => Some("no"),
            _ => None,
        };
        builder.add(&self.node, Generation(self.generation), lookup, self.alive)
    }
}

fn received() -> impl Strategy<Value = ReceivedAnnouncement> {
    (0u8..6, 1u64..4, 4400u16..4403, any::<bool>(), any::<bool>(), prop::bool::weighted(0.9)).prop_map(
        |(node, generation, port, new, alive, readable)| ReceivedAnnouncement {
            node: format!("n{node}"),
            generation,
            port,
            software: if new { "0.2.0" } else { "0.1.0" },
            alive,
            readable,
        },
    )
}

fn view_of(nodes_max: usize, received: &[ReceivedAnnouncement]) -> View {
    let mut builder = ViewBuilder { nodes_max, ..ViewBuilder::default() };
    for one in received {
        assert_eq!(one.add_to(&mut builder).is_ok(), one.readable);
    }
    builder.build()
}

fn view(received: &[ReceivedAnnouncement]) -> View {
    view_of(NODES_MAX, received)
}

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

proptest! {
    #[test]
    fn view_does_not_depend_on_the_order(
        received in prop::collection::vec(received(), 0..24),
        swaps in prop::collection::vec((any::<Index>(), any::<Index>()), 0..24),
        nodes_max in 1usize..8,
    ) {
        let mut other = received.clone();
        for (a, b) in swaps.iter().filter(|_| !received.is_empty()) {
            other.swap(a.index(received.len()), b.index(received.len()));
        }
        prop_assert_eq!(view_of(nodes_max, &received), view_of(nodes_max, &other));
    }

    #[test]
    fn repeated_announcements_change_nothing(received in prop::collection::vec(received(), 0..24)) {
        let twice: Vec<_> = received.iter().chain(&received).cloned().collect();
        prop_assert_eq!(view(&received), view(&twice));
    }

    #[test]
    fn member_is_the_highest_live_generation(received in prop::collection::vec(received(), 0..24)) {
        let view = view(&received);
        for member in view.members.values() {
            let name = member.announcement.node.as_str();
            let starts: Vec<_> = received.iter().filter(|one| one.node == name && one.readable).collect();
            let alive = starts.iter().any(|one| one.alive);
            let newest = starts.iter().filter(|one| one.alive == alive).map(|one| one.generation).max();
            prop_assert_eq!(member.alive, alive);
            prop_assert_eq!(Some(member.announcement.generation.0), newest);
        }
    }

    #[test]
    fn bounded_view_keeps_live_nodes(received in prop::collection::vec(received(), 0..24), max in 1usize..8) {
        let all = view(&received);
        let view = view_of(max, &received);
        prop_assert_eq!(view.members.len(), all.members.len().min(max));
        prop_assert_eq!(view.live().count(), all.live().count().min(max));
    }
}

#[test]
fn dead_generation_does_not_hide_a_live_one() {
    let view =
        view(&[ReceivedAnnouncement::of("n1", u64::MAX, false), ReceivedAnnouncement::of("n1", 3, true)]);
    let member = view.member(&name("n1")).unwrap();
    assert_eq!((member.announcement.generation, member.alive), (Generation(3), true));
}

#[test]
fn restarted_node_appears_once_with_its_new_generation() {
    let view = view(&[ReceivedAnnouncement::of("n1", 2, true), ReceivedAnnouncement::of("n1", 1, true)]);
    assert_eq!(view.members.len(), 1);
    assert_eq!(view.live().next().unwrap().generation, Generation(2));
}

#[test]
fn malformed_announcement_is_an_error_and_not_added() {
    let mut builder = ViewBuilder::default();
    let unreadable = ReceivedAnnouncement { readable: false, ..ReceivedAnnouncement::of("n1", 2, true) };
    assert_eq!(unreadable.add_to(&mut builder), Err(AnnouncementError::Malformed("region")));
    let nameless = ReceivedAnnouncement::of("../n1", 1, true);
    assert_eq!(nameless.add_to(&mut builder), Err(AnnouncementError::Malformed("node")));
    ReceivedAnnouncement::of("n1", 1, false).add_to(&mut builder).unwrap();
    assert_eq!(builder.build().member(&name("n1")).unwrap().announcement.generation, Generation(1));
}

#[test]
fn members_are_found_by_region_and_by_name() {
    let received = ["n1", "n2", "n4"].map(|node| ReceivedAnnouncement::of(node, 1, node != "n2"));
    let view = view(&received);
    let names = |region: &str| -> Vec<String> {
        view.live_in(&region.parse().unwrap()).map(|one| one.node.to_string()).collect()
    };
    assert_eq!(names("eu"), ["n1"]);
    assert_eq!(names("us"), ["n4"]);
    assert_eq!(view.live().count(), 2);
    let dead = view.address(&name("n2")).unwrap();
    assert_eq!(dead.base, "203.0.113.7:4400".parse().unwrap());
    assert_eq!(view.address(&name("n9")), None);
}

#[test]
fn flood_of_names_does_not_exceed_the_limit() {
    let flood: Vec<_> =
        (0..NODES_MAX + 500).map(|i| ReceivedAnnouncement::of(&format!("f{i}"), 1, false)).collect();
    let mut builder = ViewBuilder::default();
    for one in &flood {
        one.add_to(&mut builder).unwrap();
    }
    ReceivedAnnouncement::of("zzz", 1, true).add_to(&mut builder).unwrap();
    let view = builder.build();
    assert_eq!(view.members.len(), NODES_MAX);
    assert!(view.member(&name("zzz")).is_some());
}

#[test]
fn draining_node_without_heartbeats_has_left() {
    let announcement =
        view(&[ReceivedAnnouncement::of("n1", 1, true)]).member(&name("n1")).unwrap().announcement.clone();
    let state = |alive, draining| {
        Member { announcement: Announcement { draining, ..announcement.clone() }, alive }.state().into_str()
    };
    assert_eq!([state(true, false), state(true, true)], ["alive", "draining"]);
    assert_eq!([state(false, true), state(false, false)], ["left", "dead"]);
}
