//! Checks the invariants of the response cache with purges, partitions, outages and changing rules.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::cell::RefCell;
use std::rc::Rc;

use graticule_node_api::NewPurge;
use graticule_node_runtime::task;
use graticule_sim::fleet::Fleet;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

mod model;
mod shop;

use model::{Exchange, History, Purge};
use shop::{
    NODES, ROUND_TRIP, Request, Rules, SECOND, entries, fetched_by, isolate, simulate, stop_backends,
};

struct Trial {
    fleet: Fleet,
    history: RefCell<History>,
}

impl Trial {
    /// Sends 20 requests a second for two minutes, with one event in each second.
    fn run(seed: u64) -> History {
        simulate(seed, async move |fleet| {
            let history = RefCell::new(History { rules: vec![Rules::default()], ..History::default() });
            let trial = Rc::new(Self { fleet, history });
            let random = &mut SmallRng::seed_from_u64(seed);
            let mut tasks = Vec::new();
            for number in 0..2_400 {
                let request = Request {
                    edge: NODES.choose(random).unwrap(),
                    country: ["DE", "US"].choose(random).unwrap(),
                    path: ["/open/1", "/open/2", "/eu/1", "/members/2", "/me/1"].choose(random).unwrap(),
                    key: *[None, None, Some("ann"), Some("bob")].choose(random).unwrap(),
                };
                tasks.push(task::spawn("client", Rc::clone(&trial).send(number, request)));
                if number % 20 == 0 {
                    tasks.push(task::spawn(
                        "event",
                        Rc::clone(&trial).disturb(SmallRng::from_rng(random), request),
                    ));
                }
                sleep(SECOND / 20).await;
            }
            while !tasks.iter().all(task::Task::has_ended) {
                sleep(SECOND).await;
            }
            History { receipts: trial.fleet.received(), ..trial.history.take() }
        })
    }

    async fn send(self: Rc<Self>, number: usize, request: Request) {
        let version = |node| {
            self.fleet.machine(node).unwrap().snapshot().unwrap().policy.tenants[0].version.0 as usize - 1
        };
        let sent = self.fleet.simulation().elapsed();
        let before = NODES.map(version);
        let answer = request.send(&self.fleet, number).await;
        self.history
            .borrow_mut()
            .exchanges
            .insert(number, Exchange { request, sent, versions: [before, NODES.map(version)], answer });
    }

    /// Purges concern `request`, whose fetch may be running.
    async fn disturb(self: Rc<Self>, mut random: SmallRng, request: Request) {
        sleep(SECOND.mul_f64(random.random())).await;
        let node = *NODES.choose(&mut random).unwrap();
        let url = format!("http://shop.example{}", request.path);
        let nothing = NewPurge { all: false, ..everything() };
        match random.random_range(0..20) {
            0 => self.purge(node, everything()).await,
            1 | 2 => self.purge(node, NewPurge { urls: vec![url], ..nothing }).await,
            3 | 4 => {
                self.purge(node, NewPurge { prefixes: vec![url.replace(request.tag(), "")], ..nothing })
                    .await;
            }
            5 => self.purge(node, NewPurge { tags: vec![request.tag().to_owned()], ..nothing }).await,
            6 => isolate(&self.fleet, Some(node)),
            7..=9 => isolate(&self.fleet, None),
            10 => {
                stop_backends(
                    &self.fleet,
                    [&["eu"][..], &["us"], &["eu", "us"]].choose(&mut random).unwrap(),
                );
            }
            11..=13 => stop_backends(&self.fleet, &[]),
            14 | 15 => self.change_rules(&mut random).await,
            _ => {}
        }
    }

    async fn purge(&self, node: &str, selection: NewPurge) {
        let began = self.fleet.simulation().elapsed();
        let confirmed = self
            .fleet
            .purge(node, &selection)
            .await
            .unwrap()
            .confirmed
            .iter()
            .map(ToString::to_string)
            .collect();
        self.history.borrow_mut().purges.push(Purge {
            selection,
            began,
            ended: self.fleet.simulation().elapsed(),
            confirmed,
        });
    }

    /// The nodes get the new document one after another.
    async fn change_rules(&self, random: &mut SmallRng) {
        let newest = || *self.history.borrow().rules.last().unwrap();
        let mut rules = newest();
        match random.random_range(0..3) {
            0 => rules.is_eu_only ^= true,
            1 => rules.is_revoked ^= true,
            _ => rules.release += 1,
        }
        self.history.borrow_mut().rules.push(rules);
        for node in NODES.sample(random, NODES.len()) {
            self.fleet
                .put_document(node, &newest().tenant(), self.history.borrow().rules.len() as u64)
                .unwrap();
            sleep(2 * SECOND).await;
        }
    }
}

fn everything() -> NewPurge {
    NewPurge { tenant: "shop".to_owned(), all: true, ..NewPurge::default() }
}

async fn source(fleet: &Fleet, request: Request, number: usize) -> Option<usize> {
    fetched_by(&request.send(fleet, number).await.unwrap())
}

async fn publish(fleet: &Fleet, nodes: &[&str], rules: Rules) {
    for node in nodes {
        fleet.put_document(node, &rules.tenant(), 2).unwrap();
    }
    sleep(6 * SECOND).await;
}

#[test]
fn invariants_hold_under_generated_events() {
    let seeds = std::env::var("CACHE_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    for seed in 1..=seeds {
        let history = Trial::run(seed);
        assert!(history.violations().is_empty(), "seed {seed}: {:#?}", history.violations());
        let is_hit = |(number, exchange): &(&usize, &Exchange)| {
            exchange.answer.as_ref().and_then(fetched_by).is_some_and(|source| source != **number)
        };
        let hits = history.exchanges.iter().filter(is_hit).count();
        assert!(hits >= 240 && history.purges.len() >= 10, "seed {seed} has tested little: {hits} hits");
    }
}

#[test]
fn model_notices_rules_and_purges_that_nodes_have_ignored() {
    let mut history = Trial::run(1);
    history.rules.fill(Rules { is_eu_only: true, is_revoked: true, release: u32::MAX });
    for purge in &mut history.purges {
        purge.selection = everything();
    }
    for exchange in history.exchanges.values_mut().step_by(2) {
        exchange.request.key = Some("bob");
    }
    assert_eq!(
        history.violations().into_keys().collect::<Vec<_>>(),
        ["access", "caller", "place", "purge", "region", "rules"]
    );
}

#[test]
fn responses_are_stored_only_where_their_requests_permit() {
    simulate(1, async |fleet| {
        for request in [Request { country: "DE", ..OPEN }, Request { path: "/eu/1", ..OPEN }] {
            assert_eq!(source(&fleet, request, 1).await, Some(1));
        }
        let stored = || [entries(&fleet, "eu-1") + entries(&fleet, "eu-2"), entries(&fleet, "us-1")];
        assert_eq!(stored(), [2, 0]);
        // The edge stores this one, so the serving node neither uses nor fills its cache.
        stop_backends(&fleet, &["us"]);
        assert_eq!(source(&fleet, OPEN, 2).await, Some(2));
        assert_eq!(stored(), [2, 1]);
        publish(&fleet, &NODES, Rules { is_eu_only: true, ..Rules::default() }).await;
        assert_eq!(stored(), [0, 0]);
    });
}

#[test]
fn edge_does_not_keep_what_outdated_rules_have_made() {
    simulate(2, async |fleet| {
        stop_backends(&fleet, &["us"]);
        publish(&fleet, &["us-1"], Rules { release: 1, ..Rules::default() }).await;
        let answer = OPEN.send(&fleet, 1).await.unwrap();
        assert_eq!(answer.headers["cache-status"], "graticule; fwd=uri-miss; detail=skew");
        assert_eq!(entries(&fleet, "us-1"), 0);
        assert_eq!(answer.headers["x-graticule-region"], "eu", "the mark between nodes is not for clients");
    });
}

#[test]
fn purge_takes_one_round_trip_and_outlasts_a_partition() {
    simulate(3, async |fleet| {
        let began = Instant::now();
        assert_eq!(fleet.purge("us-1", &everything()).await.unwrap().confirmed.len(), NODES.len());
        assert!(began.elapsed() < ROUND_TRIP * 5 / 4, "{:?}", began.elapsed());

        assert_eq!(source(&fleet, OPEN, 1).await, Some(1));
        isolate(&fleet, Some("us-1"));
        sleep(30 * SECOND).await;
        let by_tag = |tag: u32| NewPurge { all: false, tags: vec![tag.to_string()], ..everything() };
        // The first purge is the one that matters, and the queue cannot keep them all.
        for tag in 1..80 {
            let unconfirmed = fleet.purge("eu-1", &by_tag(tag)).await.unwrap().unconfirmed;
            assert_eq!(unconfirmed.iter().map(|rest| rest.node.as_str()).collect::<Vec<_>>(), ["us-1"]);
        }
        assert_eq!(entries(&fleet, "us-1"), 1);
        isolate(&fleet, None);
        sleep(30 * SECOND).await;
        assert_eq!(entries(&fleet, "us-1"), 0);
    });
}

#[test]
fn stale_responses_in_an_outage_need_a_valid_key() {
    simulate(4, async |fleet| {
        let requests =
            ["DE", "US"].map(|country| Request { country, path: "/members/1", key: Some("bob"), ..OPEN });
        for (number, request) in requests.into_iter().enumerate() {
            assert_eq!(source(&fleet, request, number).await, Some(number));
        }
        stop_backends(&fleet, &["eu", "us"]);
        sleep(40 * SECOND).await;
        publish(&fleet, &NODES, Rules { is_revoked: true, ..Rules::default() }).await;
        for (number, request) in requests.into_iter().enumerate() {
            assert_eq!(request.send(&fleet, 9).await.unwrap().status, 401);
            let valid = Request { key: Some("ann"), ..request };
            assert_eq!(source(&fleet, valid, 9).await, Some(number));
            assert_eq!(Request { path: "/members/2", ..valid }.send(&fleet, 9).await.unwrap().status, 503);
        }
    });
}

const OPEN: Request = Request { edge: "us-1", country: "US", path: "/open/1", key: None };
