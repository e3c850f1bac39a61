//! Nodes with the production limiters, reporters and inboxes, and the network between them.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::Policy;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::budget::testing::Call;
use crate::budget::{Budgets, Inbox, Peers, Permits, Report, Reporter};

pub(super) struct Fleet {
    policy: Policy,
    nodes: Vec<Node>,
    /// By sender and recipient.
    links: Vec<Vec<Link>>,
    /// By their time, and the order in which they were added.
    events: BTreeMap<(Moment, u64), Event>,
    events_added: u64,
    now: Moment,
    random: SmallRng,
    /// The chance that a packet is lost, and has to be sent again.
    pub(super) loss: f64,
    pub(super) reports_sent: u64,
}

struct Node {
    region: RegionIndex,
    peers: Peers,
    budgets: Budgets,
    reporter: Reporter,
    /// When it may report again, and whether it is going to.
    next_report: Moment,
    is_awake: bool,
}

/// A stream, which delivers in order.
struct Link {
    delay: Duration,
    last_delivery: Moment,
    inbox: Inbox,
}

enum Event {
    Report(usize),
    Delivery { from: usize, to: usize, report: Rc<Report> },
}

impl Fleet {
    /// Creates one node for each of the `regions`. `delay` returns the time from one node to another.
    pub(super) fn new(policy: Policy, regions: &[&str], delay: impl Fn(usize, usize) -> Duration) -> Self {
        let all = 0..regions.len();
        let now = Moment::from_millis(1_000_000);
        let link = |from, to| Link { delay: delay(from, to), last_delivery: now, inbox: Inbox::default() };
        let nodes = all.clone().map(|at| {
            let round_trip = all.clone().map(|other| delay(at, other) * 2).max().unwrap();
            let peers = Peers { count: regions.len() as u32 - 1, round_trip, is_incomplete: false };
            let region = policy.fleet.region_by_name(&regions[at].parse().unwrap()).unwrap();
            Node::start(&policy, region, peers, at as u64)
        });
        Self {
            nodes: nodes.collect(),
            links: all.clone().map(|from| all.clone().map(|to| link(from, to)).collect()).collect(),
            policy,
            events: BTreeMap::new(),
            events_added: 0,
            now,
            random: SmallRng::seed_from_u64(1),
            loss: 0.0,
            reports_sent: 0,
        }
    }

    pub(super) fn budgets(&self, node: usize) -> &Budgets {
        &self.nodes[node].budgets
    }

    /// Returns a call at the current time.
    pub(super) fn call(&self) -> Call<'static> {
        Call { now: self.now, ..Call::default() }
    }

    pub(super) fn admit(&mut self, node: usize, call: Call<'_>) -> Option<Permits> {
        let permits = Call { now: self.now, ..call }.to(self.budgets(node)).ok();
        self.wake(node);
        permits
    }

    /// Lets a node report as soon as it may, if it has changes.
    pub(super) fn wake(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if !node.is_awake && node.reporter.poll_ready(&Context::from_waker(Waker::noop())).is_ready() {
            node.is_awake = true;
            let time = node.next_report.max(self.now);
            self.add(time, Event::Report(at));
        }
    }

    pub(super) fn wait_ms(&mut self, millis: u64) {
        self.wait(Duration::from_millis(millis));
    }

    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((time, _), event) = next.remove_entry();
            self.now = time;
            match event {
                Event::Report(at) => self.report(at),
                Event::Delivery { from, to, report } => {
                    if let Some(answer) =
                        self.links[from][to].inbox.handle(&report, &self.nodes[to].budgets, time)
                    {
                        self.send(to, from, Rc::new(answer));
                    }
                }
            }
        }
        self.now = end;
    }

    /// Replaces a node by one that knows only the levels of `source`. The reports from and to it are lost.
    pub(super) fn restart(&mut self, at: usize, source: usize) {
        self.events.retain(|_, event| match event {
            Event::Report(node) => *node != at,
            Event::Delivery { from, to, .. } => *from != at && *to != at,
        });
        for other in 0..self.nodes.len() {
            self.links[at][other].inbox = Inbox::default();
            self.links[other][at].inbox = Inbox::default();
        }
        let Node { region, peers, .. } = self.nodes[at];
        let levels = self.budgets(source).levels_for(region, self.now);
        self.nodes[at] = Node::start(&self.policy, region, peers, self.random.random());
        for report in &levels {
            self.budgets(at).lower_to(report, self.now);
        }
    }

    pub(super) fn change_policy(&mut self, at: usize, policy: &Policy) {
        self.nodes[at].budgets = self.budgets(at).follow(policy);
    }

    /// Delays the reports from one node to another.
    pub(super) fn stall(&mut self, from: usize, to: usize, duration: Duration) {
        self.links[from][to].last_delivery = self.now + duration;
    }

    fn report(&mut self, from: usize) {
        let node = &mut self.nodes[from];
        let batch = node.reporter.collect(&node.budgets, node.region, self.now);
        let interval = node.peers.interval();
        (node.next_report, node.is_awake) = (self.now + interval, false);
        let mut by_region = BTreeMap::new();
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            let region = self.nodes[to].region;
            let reports = || batch.reports_for(region).into_iter().map(Rc::new).collect::<Vec<_>>();
            for report in by_region.entry(region).or_insert_with(reports) {
                self.send(from, to, Rc::clone(report));
            }
        }
        self.wake(from);
    }

    fn send(&mut self, from: usize, to: usize, report: Rc<Report>) {
        let link = &mut self.links[from][to];
        let mut time = self.now + link.delay;
        while self.random.random_bool(self.loss) {
            time = time + link.delay * 2 + ACKNOWLEDGEMENT_DELAY;
        }
        link.last_delivery = link.last_delivery.max(time);
        let time = link.last_delivery;
        self.add(time, Event::Delivery { from, to, report });
        self.reports_sent += 1;
    }

    fn add(&mut self, time: Moment, event: Event) {
        self.events_added += 1;
        self.events.insert((time, self.events_added), event);
    }
}

impl Node {
    fn start(policy: &Policy, region: RegionIndex, peers: Peers, seed: u64) -> Self {
        let budgets = Budgets::new(policy, seed);
        let reporter = Reporter::new(&budgets);
        reporter.set_peers(peers);
        Self { region, peers, budgets, reporter, next_report: Moment::default(), is_awake: false }
    }
}

/// QUIC sends a lost packet again this long after a round trip.
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(25);
