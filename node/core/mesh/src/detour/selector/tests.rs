//! Tests of the selection of a path, in a network of delays and losses.

use proptest::prelude::*;

use super::*;

/// The round trip of a path in milliseconds, and the percentage of pings that fail.
type Link = (u64, u64);

const CUT: Link = (0, 100);

/// A selector for the peer `eu-1` on a node in `us`, in a network that the test changes.
struct Network {
    selector: PathSelector,
    forwarders: Vec<Forwarder>,
    links: BTreeMap<Path, Link>,
    pongs: Vec<(Moment, u64)>,
    now: Moment,
    random: u64,
    /// The paths on which tunnels fail, although pings pass.
    black_holes: Vec<Path>,
    /// The endpoints that a path drops. There are two workers.
    blocked: Vec<(Path, u8)>,
    /// The delay that the tunnels add to the path that they take.
    queue_ms: u64,
    lacks_direct_path: bool,
    failed_steps: u64,
    cut_since: Option<Moment>,
    pings: usize,
    changes: usize,
}

impl Network {
    /// The direct path takes 90 ms. `ap-1` is 200 ms away, and the detour through it takes 360 ms.
    fn new(seed: u64) -> Self {
        let now = Moment::from_millis(1_000_000);
        let ends = ["us", "eu"].map(|region| region.parse().unwrap());
        let mut network = Self {
            selector: PathSelector::new("eu-1".parse().unwrap(), ends, now),
            forwarders: Vec::new(),
            links: BTreeMap::from([(None, (90, 0))]),
            pongs: Vec::new(),
            now,
            random: seed,
            black_holes: Vec::new(),
            blocked: Vec::new(),
            queue_ms: 0,
            lacks_direct_path: false,
            failed_steps: 0,
            cut_since: None,
            pings: 0,
            changes: 0,
        };
        network.add("ap-1", 200, (360, 0));
        network
    }

    fn add(&mut self, node: &str, rtt_ms: u64, link: Link) {
        let region = node.split_once('-').unwrap().0.parse().unwrap();
        let rtt = Duration::from_millis(rtt_ms);
        self.forwarders.push(Forwarder { node: node.parse().unwrap(), region, rtt, is_usable: true });
        self.links.insert(node.parse().ok(), link);
    }

    fn direct(&mut self, link: Link) -> &mut Self {
        self.links.insert(None, link);
        self
    }

    fn run(&mut self, millis: u64) -> &mut Self {
        for _ in 0..millis / 10 {
            self.step();
        }
        self
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(10);
        let now = self.now;
        for (_, token) in self.pongs.extract_if(.., |(due, _)| *due <= now) {
            self.selector.handle_pong(token, now);
        }
        let path = self.selector.path();
        let link = if self.black_holes.contains(&path) { CUT } else { self.links[&path] };
        self.failed_steps += u64::from(link == CUT);
        self.cut_since = (link == CUT).then(|| self.cut_since.unwrap_or(now));
        let standing = Standing {
            is_failing: self.cut_since.is_some_and(|since| now.since(since) >= Duration::from_millis(250)),
            rtt: Duration::from_millis(if link == CUT { 90 } else { link.0 + self.queue_ms }),
            loss: if link == CUT { 0.0 } else { link.1 as f32 / 200.0 },
            has_request_trouble: link.1 > 0 || self.blocked.iter().any(|(blocked, _)| *blocked == path),
            workers: 2,
            lacks_direct_path: self.lacks_direct_path,
        };
        let token = || {
            self.random =
                self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            self.random
        };
        for Ping { via, token, endpoint } in self.selector.update(standing, &self.forwarders, token, now) {
            let (rtt_ms, loss_percent) = self.links[&via];
            let rtt_ms = rtt_ms + if via == path { self.queue_ms } else { 0 };
            self.pings += 1;
            if (token >> 33) % 100 >= loss_percent && !self.blocked.contains(&(via, endpoint)) {
                self.pongs.push((now + Duration::from_millis(rtt_ms), token));
            }
        }
        self.changes += usize::from(self.selector.path() != path);
    }

    fn detour(&self) -> Option<(&str, DetourCause)> {
        self.selector.detour().map(|detour| (detour.via.as_str(), detour.cause))
    }
}

#[test]
fn healthy_path_costs_a_ping_every_20_s_at_most() {
    assert_eq!(Network::new(1).run(200_000).pings, 0, "the forwarder is farther away than the peer");
    let mut network = Network::new(1);
    network.add("ca-1", 20, (100, 0));
    assert!((1..=11).contains(&network.run(200_000).pings), "{}", network.pings);
    assert_eq!(network.changes, 0);
}

#[test]
fn cut_link_is_replaced_within_a_second_and_used_again_after_its_repair() {
    let mut network = Network::new(1);
    assert_eq!(network.run(5_000).direct(CUT).run(1_000).detour(), Some(("ap-1", DetourCause::Broken)));
    assert!(network.selector.take_reached_again());
    assert_eq!(network.run(600_000).detour(), Some(("ap-1", DetourCause::Broken)));
    assert!(network.direct((90, 0)).run(5_000).detour().is_some());
    assert_eq!((network.run(3_000).detour().is_some(), network.changes), (false, 2));
}

#[test]
fn permanent_detour_costs_two_pings_a_second_and_still_follows_a_lost_forwarder() {
    let mut network = Network::new(1);
    network.lacks_direct_path = true;
    network.direct(CUT).run(5_000).pings = 0;
    assert_eq!(network.run(60_000).detour(), Some(("ap-1", DetourCause::Broken)));
    assert!(network.pings <= 130, "{}", network.pings);
    network.add("sa-1", 200, (400, 0));
    network.links.insert("ap-1".parse().ok(), CUT);
    assert_eq!(network.run(2_000).detour(), Some(("sa-1", DetourCause::Broken)));
}

#[test]
fn working_forwarder_is_found_among_many_that_are_cut_off_too() {
    let mut network = Network::new(1);
    for region in ["us", "eu", "ca", "mx", "br", "cl", "gb"] {
        (2..5).for_each(|number| network.add(&format!("{region}-{number}"), 30, CUT));
    }
    assert_eq!(network.run(1_000).direct(CUT).run(2_000).detour(), Some(("ap-1", DetourCause::Broken)));
}

#[test]
fn lost_forwarder_is_replaced_by_another() {
    let mut network = Network::new(1);
    network.add("au-1", 250, (500, 0));
    assert_eq!(network.direct(CUT).run(5_000).detour(), Some(("ap-1", DetourCause::Broken)));
    network.links.insert("ap-1".parse().ok(), CUT);
    assert_eq!(network.run(1_500).detour(), Some(("au-1", DetourCause::Broken)));
}

#[test]
fn detour_ends_at_once_if_its_node_may_no_longer_forward() {
    let mut network = Network::new(1);
    assert!(network.direct(CUT).run(5_000).detour().is_some());
    network.forwarders.clear();
    assert_eq!(network.run(10).detour(), None);
}

#[test]
fn dead_peer_gets_no_detour_and_few_pings_and_is_noticed_when_it_returns() {
    let mut network = Network::new(1);
    network.links.insert("ap-1".parse().ok(), CUT);
    let searched = network.direct(CUT).run(3_000).pings;
    assert!(network.run(60_000).pings - searched <= 2 * 60);
    assert!(!network.selector.take_reached_again());
    // The detour is faster, so its pong is the first sign of life.
    network.links.insert("ap-1".parse().ok(), (80, 0));
    assert_eq!(network.direct((90, 0)).run(30_000).changes, 0);
}

#[test]
fn forwarder_that_passes_only_pings_is_given_up() {
    let mut network = Network::new(1);
    network.black_holes.push("ap-1".parse().ok());
    assert!(network.direct(CUT).run(2_000).detour().is_some());
    assert_eq!(network.run(10_000).detour(), None);
    assert_eq!(network.run(20_000).changes, 2);
}

#[test]
fn direct_path_that_passes_only_pings_is_tried_ever_more_rarely() {
    let mut network = Network::new(1);
    network.black_holes.push(None);
    assert_eq!(network.run(3_000).detour(), None);
    assert_eq!(network.run(3_000).detour(), Some(("ap-1", DetourCause::Broken)));
    network.failed_steps = 0;
    // It is avoided for 30, 60, 120 and 240 s, and each trial takes about a second.
    assert_eq!(network.run(600_000).changes, 1 + 2 * 4);
    assert!(network.failed_steps <= 4 * 120, "{}", network.failed_steps);
    network.black_holes.clear();
    // The fifth avoidance, and the longest hold.
    assert_eq!(network.run(480_000 + 80_000).detour(), None);
}

#[test]
fn path_that_drops_the_ports_of_workers_is_left_until_they_are_open() {
    let mut network = Network::new(1);
    network.blocked = vec![(None, 1), (None, 2)];
    assert_eq!(network.run(1_500).detour(), Some(("ap-1", DetourCause::Broken)));
    assert_eq!((network.run(600_000).changes, network.detour()), (1, Some(("ap-1", DetourCause::Broken))));
    network.blocked.clear();
    assert_eq!(network.run(7_000).detour(), None);
}

#[test]
fn detour_remains_if_only_the_control_port_is_repaired() {
    let mut network = Network::new(1);
    network.direct(CUT).run(5_000).blocked = vec![(None, 1), (None, 2)];
    assert_eq!(network.direct((90, 0)).run(120_000).changes, 1);
}

#[test]
fn forwarder_that_drops_the_ports_of_workers_is_replaced_by_a_slower_one() {
    let mut network = Network::new(1);
    network.add("au-1", 250, (500, 0));
    network.blocked = vec![("ap-1".parse().ok(), 1), ("ap-1".parse().ok(), 2)];
    assert_eq!(network.direct(CUT).run(5_000).detour(), Some(("au-1", DetourCause::Broken)));
}

#[test]
fn no_detour_is_taken_for_one_blocked_port_or_for_workers_that_no_path_reaches() {
    let via = "ap-1".parse().ok();
    for blocked in [vec![(None, 1)], vec![(None, 2)], vec![(None, 1), (None, 2), (via.clone(), 1), (via, 2)]]
    {
        let mut network = Network::new(1);
        network.blocked.clone_from(&blocked);
        assert_eq!(network.run(60_000).changes, 0, "{blocked:?}");
    }
}

#[test]
fn tunnels_flee_their_own_queue_only_once() {
    let mut network = Network::new(1);
    network.run(10_000).queue_ms = 600;
    assert_eq!((network.run(600_000).changes, network.detour()), (2, None));
    assert_eq!(network.direct((1_500, 0)).run(30_000).detour(), Some(("ap-1", DetourCause::Slow)));
}

#[test]
fn slow_path_is_replaced_only_if_it_is_clearly_and_steadily_worse() {
    assert_eq!(Network::new(1).direct((460, 0)).run(120_000).changes, 0, "less than a quarter and 20 ms");
    let mut network = Network::new(1);
    assert_eq!(network.run(10_000).direct((700, 0)).run(4_000).direct((90, 0)).run(30_000).changes, 0);
    assert_eq!(network.direct((700, 0)).run(15_000).detour(), Some(("ap-1", DetourCause::Slow)));
    assert!(network.direct((460, 0)).run(120_000).detour().is_some());
    assert_eq!(network.direct((380, 0)).run(10_000).detour(), None);
}

#[test]
fn flapping_link_is_used_again_ever_more_rarely() {
    let mut network = Network::new(1);
    for _ in 0..40 {
        network.direct(CUT).run(3_000).direct((90, 0)).run(12_000);
    }
    // Holds of 5 and 10 s fit between two cuts, but one of 20 s does not.
    assert!(network.changes <= 5 && network.detour().is_some(), "{}", network.changes);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn lossy_path_is_replaced_once_and_a_little_loss_changes_nothing(seed: u64) {
        let mut network = Network::new(seed);
        prop_assert_eq!(network.direct((90, 4)).run(60_000).changes, 0);
        prop_assert_eq!(network.direct((90, 36)).run(120_000).detour(), Some(("ap-1", DetourCause::Lossy)));
        prop_assert_eq!(network.changes, 1);
    }
}
