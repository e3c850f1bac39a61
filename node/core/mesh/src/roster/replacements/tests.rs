//! Which members count as replaced, and which may only be restarting or cut off.

use graticule_gossip_core::{Generation, Member, MeshAddress};

use super::*;

/// The node `us-1`, which has started with the second 5.
struct Observer {
    roster: Arc<Roster>,
    replacements: Replacements,
}

impl Observer {
    /// It knows `eu-1` and `eu-2`.
    fn new() -> Self {
        let roster = Arc::new(Roster::default());
        let mut observer = Self { replacements: Replacements::new(Arc::clone(&roster)), roster };
        observer.sees(5, "eu-1:1:0 eu-2:2:0");
        observer
    }

    /// Returns the nodes that it forgets. A member is `NAME:ADDRESS:SECOND_OF_ITS_START`, perhaps with `:left`,
    /// `:dead`, or `:cut-off` for a dead one that is dial-only.
    fn sees(&mut self, second: u64, members: &str) -> String {
        let members = members.split(' ').chain(["us-1:9:5"]).map(|text| {
            let words: Vec<_> = text.split(':').collect();
            let node: NodeName = words[0].parse().unwrap();
            let mesh =
                MeshAddress { base: ([192, 0, 2, words[1].parse::<u8>().unwrap()], 7400).into(), workers: 1 };
            let generation = Generation(1_000 * words[2].parse::<u64>().unwrap());
            let announcement = Announcement {
                draining: words.get(3) == Some(&"left"),
                is_dial_only: words.get(3) == Some(&"cut-off"),
                ..Announcement::new(node.clone(), text[..2].parse().unwrap(), generation, mesh)
            };
            (node, Member { announcement, alive: words.len() == 3 })
        });
        let gossip = View { members: members.collect() };
        let roster = Arc::new(self.roster.updated(&gossip, |_| false));
        let now = Moment::default() + Duration::from_secs(second);
        let replaced = self.replacements.observe(&roster, &gossip, &"us-1".parse().unwrap(), now);
        self.roster = Arc::new(roster.merged(&roster.forgetting(&replaced)));
        replaced.iter().map(NodeName::as_str).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn node_that_has_left_is_replaced_by_a_new_one_in_either_order() {
    for before in ["eu-1:1:0:left", "eu-1:1:0 eu-3:3:100"] {
        let mut observer = Observer::new();
        assert_eq!(observer.sees(100, before), "");
        let after = "eu-1:1:0:left eu-3:3:100";
        assert_eq!([110, 169, 170].map(|second| observer.sees(second, after)), ["", "", "eu-1"]);
    }
}

#[test]
fn dead_node_is_replaced_only_by_one_with_its_address() {
    let mut observer = Observer::new();
    for second in [100, 200, 100_000] {
        assert_eq!(observer.sees(second, "eu-1:1:0:dead eu-3:3:100"), "");
    }
    assert_eq!(observer.sees(100_001, "eu-1:1:0:dead eu-4:1:100001"), "eu-1");
}

#[test]
fn private_address_of_a_dial_only_node_proves_no_replacement() {
    let mut observer = Observer::new();
    for second in [100, 200] {
        assert_eq!(observer.sees(second, "eu-1:1:0:cut-off eu-3:1:100"), "");
    }
}

#[test]
fn node_with_the_address_of_a_long_lost_one_has_time_to_find_that_it_is_dial_only() {
    let mut observer = Observer::new();
    assert_eq!([2_000, 2_009, 2_010].map(|second| observer.sees(second, "eu-3:1:2000")), ["", "", "eu-1"]);
}

#[test]
fn new_node_replaces_only_one_member() {
    let mut observer = Observer::new();
    let members = "eu-1:1:0:left eu-2:2:0:left eu-3:3:100";
    assert_eq!([100, 160, 170, 300].map(|second| observer.sees(second, members)), ["", "eu-1", "", ""]);
}

#[test]
fn restart_is_no_replacement() {
    let mut observer = Observer::new();
    observer.sees(100, "eu-1:1:0:left eu-3:3:100");
    for second in [130, 200] {
        assert_eq!(observer.sees(second, "eu-1:1:130 eu-3:3:100"), "");
    }
    assert!(!observer.replacements.is_waiting());
}

#[test]
fn known_distant_and_long_established_nodes_replace_nobody() {
    for other in ["eu-2:1:800", "ap-1:1:800", "eu-3:3:100"] {
        let mut observer = Observer::new();
        observer.sees(100, "eu-1:1:0 eu-3:3:100");
        for second in [800, 900] {
            assert_eq!(observer.sees(second, &format!("eu-1:1:0:left {other}")), "", "{other}");
        }
    }
}
