//! One of two targets hangs or is slow, with the default timeouts, whose minutes cost nothing here.

use std::cell::Cell;
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use graticule_sim::fleet::{Fleet, Provider, Reaction};
use http::StatusCode;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::fleet::{NODES, SECOND, chat, simulate, tenant};

#[test]
fn streams_avoid_a_hanging_target_until_it_answers_a_probe() {
    simulate(1, 0, async |fleet| {
        let [first, spare] = start(&fleet, [Reaction::Hang, QUICK]).await;
        let mut waits = Vec::new();
        for _ in 0..30 {
            waits.push(ask(&fleet, true, 60 * SECOND).await.unwrap().as_secs());
            sleep(SECOND).await;
        }
        assert_eq!((waits[0], spare.calls.get()), (30, 30));
        assert!(waits[1..].iter().all(|wait| *wait <= 8), "{waits:?}");
        assert!((4..=8).contains(&first.calls.get()), "{waits:?}");

        first.reaction.set(QUICK);
        sleep(10 * SECOND).await;
        for _ in 0..3 {
            ask(&fleet, true, 2 * SECOND).await.unwrap();
        }
        assert_eq!(spare.calls.get(), 30);
    });
}

#[test]
fn only_the_first_client_gives_up_on_a_hanging_target() {
    simulate(1, 0, async |fleet| {
        let _targets = start(&fleet, [Reaction::Hang, QUICK]).await;
        assert_eq!(ask(&fleet, false, 5 * SECOND).await, None);
        for request in 0..40 {
            sleep(SECOND).await;
            assert!(ask(&fleet, false, 5 * SECOND).await.is_some(), "request {request}");
        }
    });
}

#[test]
fn retry_that_overtakes_the_disconnect_is_served() {
    assert_retry_is_served::<4_800>();
}

/// The edge learns only a second later that the client has given up.
#[test]
fn immediate_retry_is_served() {
    assert_retry_is_served::<5_000>();
}

fn assert_retry_is_served<const AFTER_MS: u64>() {
    simulate(1, 0, async |fleet| {
        let _targets = start(&fleet, [Reaction::Hang, QUICK]).await;
        let retry = async {
            sleep(Duration::from_millis(AFTER_MS)).await;
            ask(&fleet, false, 5 * SECOND).await
        };
        let (first, second) = tokio::join!(ask(&fleet, false, 5 * SECOND), retry);
        assert_eq!((first.is_some(), second.is_some()), (false, true));
    });
}

#[test]
fn disconnect_from_the_healthy_target_leaves_no_request_with_the_hanging_one() {
    simulate(1, 0, async |fleet| {
        let _targets = start(&fleet, [Reaction::Hang, Reaction::AnswerAfter(4 * SECOND)]).await;
        assert!(ask(&fleet, true, 60 * SECOND).await.is_some());
        assert_eq!(ask(&fleet, false, 3 * SECOND).await, None);
        for request in 0..5 {
            sleep(SECOND).await;
            assert!(ask(&fleet, true, 40 * SECOND).await.is_some(), "request {request}");
        }
    });
}

#[test]
fn slow_target_is_awaited_if_nothing_is_streamed_or_the_other_fails() {
    simulate(1, 0, async |fleet| {
        let reactions = [Reaction::AnswerAfter(40 * SECOND), Reaction::Status(StatusCode::BAD_GATEWAY)];
        let [_first, spare] = start(&fleet, reactions).await;
        assert!(ask(&fleet, false, 45 * SECOND).await.is_some());
        assert_eq!(spare.calls.get(), 0);
        assert!(ask(&fleet, true, 75 * SECOND).await.is_some());
        assert_eq!(spare.calls.get(), 1);
    });
}

struct Target {
    reaction: Rc<Cell<Reaction>>,
    calls: Rc<Cell<u32>>,
    provider: Provider,
}

/// Gives the tenant a model with two targets, which only the node in Germany may call.
async fn start(fleet: &Fleet, reactions: [Reaction; 2]) -> [Target; 2] {
    let targets = [0, 1].map(|place: u8| {
        let reaction = Rc::new(Cell::new(reactions[usize::from(place)]));
        let calls = Rc::new(Cell::new(0));
        let (current, counter) = (Rc::clone(&reaction), Rc::clone(&calls));
        let react = move |_| {
            counter.set(counter.get() + 1);
            current.get()
        };
        let provider =
            Provider::start(fleet.simulation(), place + 1, fleet.plan().regions[1].coordinates, react);
        Target { reaction, calls, provider: provider.unwrap() }
    });
    let mut document = fleet.plan().document().replacen("version = 1", "version = 2", 1);
    for (name, target) in ["first", "spare"].into_iter().zip(&targets) {
        let url = &target.provider.url;
        write!(document, "\n[providers.{name}]\napi = 'openai'\nurl = '{url}'\ncountries = ['country:DE']\n")
            .unwrap();
    }
    let keys = "route = [{ path_prefix = '/v1', model_api = true, access = 'anyone' }]
        models.chat.targets = ['first/large', 'spare/large']";
    for node in NODES {
        fleet.machine(node).unwrap().host().disk().put("/etc/graticule/fleet.toml", document.clone());
        fleet.put_document(node, &tenant("allow = ['country:DE']", keys), 2).unwrap();
    }
    sleep(10 * SECOND).await;
    targets
}

/// Sends a request through a tunnel, and returns how long its answer took; `None` if the client gave up after `patience`.
async fn ask(fleet: &Fleet, is_stream: bool, patience: Duration) -> Option<Duration> {
    let body =
        json!({ "model": "chat", "stream": is_stream, "messages": [{ "role": "user", "content": "Hello" }] });
    let began = Instant::now();
    let answer = fleet.send_within("us-1", chat("/v1", &body), patience).await.ok()?;
    assert!(answer.status == 200 && !answer.text().contains("\"error\""), "{}", answer.text());
    Some(began.elapsed())
}

const QUICK: Reaction = Reaction::AnswerAfter(Duration::ZERO);
