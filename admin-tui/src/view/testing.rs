//! Fleets for tests.

use std::time::Duration;

use graticule_node_api::{ForecastQuery, List, ListUpdate};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::description::{Description, Entry};
use crate::fleet::{Answer, Fleet};
use crate::state::{Event, Link, State};
use crate::theme::{Level, Theme};

const URL: &str = "http://127.0.0.1:9901";

pub(crate) fn read<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Returns a state that shows the small fleet on this screen.
pub(crate) fn state(screen: &str) -> State {
    state_after(screen, events())
}

/// Returns a state on this screen after `events`.
pub(crate) fn state_after(screen: &str, events: impl IntoIterator<Item = Event>) -> State {
    let mut state = State::new(Theme::None);
    state.go(screen).unwrap();
    for event in events {
        let _ = state.handle(event, Duration::ZERO);
    }
    state
}

pub(crate) fn fleet() -> Fleet {
    state("fleet").fleet
}

/// Returns the fields of a description as `LABEL: TEXT`, with `!` before those that need attention.
pub(crate) fn fields(description: &Description) -> Vec<String> {
    let line = |entry: &Entry| match entry {
        Entry::Heading(_) => None,
        Entry::Field { label, text, level: Level::Normal } => Some(format!("{label}: {text}")),
        Entry::Field { label, text, .. } => Some(format!("!{label}: {text}")),
    };
    description.0.iter().filter_map(line).collect()
}

/// Returns the small fleet after further events.
pub(crate) fn fleet_after(more: impl IntoIterator<Item = Event>) -> Fleet {
    state_after("fleet", events().into_iter().chain(more)).fleet
}

pub(crate) fn connected() -> Event {
    Event::Link(Link::Connected(URL.into()))
}

pub(crate) fn lost() -> Event {
    Event::Link(Link::Lost(URL.into(), format!("no connection to {URL}: connection refused")))
}

fn answer(answer: Answer) -> Event {
    Event::Answer(Box::new(answer))
}

fn health() -> Event {
    answer(Answer::Health(read(json!({"node": "eu-central-1", "region": "eu-central", "software": "0.4.0"}))))
}

/// Returns a complete update of a list.
pub(crate) fn list(list: List, items: impl IntoIterator<Item = (String, Value)>) -> Event {
    let items: Map<_, _> = items.into_iter().collect();
    let update = json!({"complete": true, "items": items, "removed": []}).to_string();
    answer(Answer::List(ListUpdate::read(list, update.as_bytes()).unwrap()))
}

/// Returns empty updates of all lists.
pub(crate) fn empty() -> Vec<Event> {
    let lists = List::ALL.map(|name| list(name, []));
    [connected(), health()].into_iter().chain(lists).collect()
}

pub(crate) fn reported(node: &str, region: &str, key: &str, item: &Value) -> (String, Value) {
    (format!("{node}/{key}"), json!({"reporter": node, "reporter_region": region, "item": item}))
}

fn by_name(items: impl IntoIterator<Item = Value>) -> Vec<(String, Value)> {
    let name = |item: &Value| item.get("name").or(item.get("id")).unwrap().as_str().unwrap().to_owned();
    items.into_iter().map(|item| (name(&item), item)).collect()
}

/// Returns a small fleet with a dead region, a draining node, a refused document and an ejected backend.
pub(crate) fn events() -> Vec<Event> {
    vec![
        connected(),
        health(),
        answer(Answer::Session(read(
            json!({"name": "olga", "role": "operator", "lists": List::ALL.map(List::name)}),
        ))),
        list(
            List::Nodes,
            by_name([
                node("eu-central-1", "eu-central", "alive", "b094e09c"),
                node("eu-central-2", "eu-central", "draining", "b094e09c"),
                node("us-east-1", "us-east", "alive", "60f637a0"),
                node("ap-south-1", "ap-south", "dead", "b094e09c"),
            ]),
        ),
        list(
            List::Regions,
            by_name([
                region("eu-central", "DE", (50.1, 8.7)),
                region("us-east", "US", (39.0, -77.5)),
                region("ap-south", "IN", (19.1, 72.9)),
            ]),
        ),
        list(
            List::Status,
            [
                reported("eu-central-1", "eu-central", "status", &status(0.42, 1_240.0, &["ap-south-1"])),
                reported("eu-central-2", "eu-central", "status", &status(0.11, 300.0, &["ap-south-1"])),
                reported(
                    "us-east-1",
                    "us-east",
                    "status",
                    &status(0.81, 2_100.0, &["ap-south-1", "eu-central-2"]),
                ),
            ],
        ),
        list(
            List::Tunnels,
            [
                tunnel("eu-central-1", "eu-central", "us-east-1", "us-east", "usable", Some(88.4), 0.0),
                tunnel("us-east-1", "us-east", "eu-central-1", "eu-central", "usable", Some(88.6), 0.06),
                tunnel("eu-central-1", "eu-central", "ap-south-1", "ap-south", "unreachable", None, 0.0),
            ],
        ),
        list(List::Pools, [reported("eu-central-1", "eu-central", "acme/", &pool())]),
        list(List::Tenants, by_name([tenant("acme", false), tenant("globex", true)])),
        domains(),
        list(
            List::Rollouts,
            [
                change(31, "rolling", &["us-east-1"], None),
                change(24, "halted", &["eu-central-1"], Some("7 of 19 requests failed since the change")),
                change(9, "rolled-back", &[], Some("tenants/acme.toml:4:1: error: unknown key `alow`")),
                change(1, "active", &[], None),
            ],
        ),
        list(
            List::Reloads,
            [
                reported("eu-central-1", "eu-central", "documents", &reload()),
                reported(
                    "us-east-1",
                    "us-east",
                    "geo",
                    &json!({
                        "what": "geo", "successful": true, "refused_for_ms": null, "errors": [], "kept": [], "absent": [],
                    }),
                ),
            ],
        ),
        list(
            List::Traffic,
            [
                reported("eu-central-1", "eu-central", "acme", &traffic("acme", 900.0, 0.0)),
                reported("us-east-1", "us-east", "acme", &traffic("acme", 100.0, 0.0)),
                reported("us-east-1", "us-east", "globex", &traffic("globex", 12.0, 1.5)),
            ],
        ),
        budgets(),
        problems(),
        models(),
        refusals(),
        answer(Answer::Document(
            "acme".to_owned(),
            Ok(read(json!({"text": "version = 7\nid = \"acme\"", "refused": false}))),
        )),
        list(List::Requests, (1..=3).map(request)),
        list(
            List::Events,
            [reported(
                "eu-central-1",
                "eu-central",
                "1",
                &json!({
                    "time_ms": 1_798_200_123_000_u64, "topic": "node", "subject": "ap-south-1", "was": "alive", "is": "dead",
                }),
            )],
        ),
        why(),
    ]
}

/// Returns a forecast for draining this node.
pub(crate) fn forecast(node: &str) -> Event {
    let query = ForecastQuery { nodes: Some(node.to_owned()), regions: None, copies: None };
    answer(Answer::Forecast(
        query,
        Ok(read(json!({
            "nodes": ["us-east-1"], "moves": [{"from": "us-east", "to": "eu-central", "requests_per_s": 2_100.0}],
            "regions": [{"region": "eu-central", "load": 0.42, "load_after": 1.1, "exceeds_soft_limit": true}],
            "refused": ["globex"], "refused_count": 1, "emptied": ["us-east"], "unknown": [],
        }))),
    ))
}

/// Returns a fleet of 500 nodes in 20 regions, each with tunnels to three others, and of 400 tenants.
pub(crate) fn large() -> Vec<Event> {
    let name = |number: usize| (format!("node-{number:03}"), format!("region-{:02}", number % 20));
    let nodes = || (0..500).map(name);
    let state = |number: usize| if number % 97 == 13 { "dead" } else { "alive" };
    let digest = "b094e09c";
    let place = |number: usize| {
        (f64::from(number as u16 * 37 % 110) - 45.0, f64::from(number as u16 * 71 % 340) - 170.0)
    };
    let regions = (0..20).map(|number| region(&format!("region-{number:02}"), "DE", place(number)));
    let tunnels = (0..500).flat_map(|number| {
        let peer = move |step: usize| name((number + step) % 500);
        [1, 7, 11].map(|step| {
            let (from, from_region) = name(number);
            let (to, to_region) = peer(step);
            tunnel(&from, &from_region, &to, &to_region, "usable", Some((step * 20) as f64), 0.0)
        })
    });
    let traffic = (0..400).map(|number| {
        let (node, region) = name(number % 50);
        let tenant = format!("tenant-{number:03}");
        reported(&node, &region, &tenant, &self::traffic(&tenant, (number % 90) as f64, 0.0))
    });
    vec![
        connected(),
        health(),
        list(
            List::Nodes,
            by_name((0..500).map(|number| node(&name(number).0, &name(number).1, state(number), digest))),
        ),
        list(List::Regions, by_name(regions)),
        list(
            List::Status,
            nodes().map(|(node, region)| reported(&node, &region, "status", &status(0.3, 100.0, &[]))),
        ),
        list(List::Tunnels, tunnels),
        list(List::Pools, nodes().take(20).map(|(node, region)| reported(&node, &region, "acme/", &pool()))),
        list(List::Tenants, by_name((0..400).map(|number| tenant(&format!("tenant-{number:03}"), false)))),
        domains(),
        list(List::Rollouts, (1..=300).map(|index| change(index, "active", &[], None))),
        list(List::Reloads, nodes().map(|(node, region)| reported(&node, &region, "documents", &reload()))),
        list(List::Traffic, traffic),
        list(
            List::Budgets,
            nodes().map(|(node, region)| reported(&node, &region, "acme/all", &budget("acme", "exact", 2.0))),
        ),
        list(List::Requests, (1..=900).map(request)),
        list(List::Events, []),
        problems(),
        models(),
        refusals(),
    ]
}

fn node(name: &str, region: &str, state: &str, digest: &str) -> Value {
    json!({
        "name": name, "region": region, "state": state, "alive": state != "dead", "this": name == "eu-central-1",
        "draining": state == "draining", "generation": 1, "http": null, "https": null, "mesh": "192.0.2.1:7400",
        "workers": 8, "software": "0.4.0", "fleet_version": 3, "policy_digest": digest, "documents_refused": 0,
        "refused": [],
    })
}

fn region(name: &str, country: &str, (latitude, longitude): (f64, f64)) -> Value {
    json!({
        "name": name, "country": country, "labels": [], "latitude": latitude, "longitude": longitude,
        "distance_km": 0.0, "cost_ms": 12.5, "load": 0.4, "this": name == "eu-central", "peers_usable": 1, "peers": 1,
        "tenants_down": 0,
    })
}

fn status(load: f32, received: f64, dead: &[&str]) -> Value {
    let others: Map<_, _> = dead.iter().map(|node| ((*node).to_owned(), json!("dead"))).collect();
    json!({
        "stage": "serving", "unready": [], "load": load, "in_flight": 12, "connections": 40, "received_per_s": received,
        "served_per_s": received / 2.0, "errors_per_s": received / 1_000.0, "p50_ms": 3.2, "p99_ms": 41.0,
        "alive": 4 - dead.len(), "others": others, "uptime_s": 270_000, "restarts": 0, "crashes": 0,
    })
}

fn tunnel(
    from: &str,
    from_region: &str,
    to: &str,
    to_region: &str,
    condition: &str,
    rtt_ms: Option<f64>,
    loss: f64,
) -> (String, Value) {
    let reason = (condition == "unreachable").then_some("no answer for 3000 ms");
    let traffic =
        (loss > 0.0).then(|| json!({"bytes_per_second": 12_000_000.0, "loss": 0.023, "limit": "bandwidth"}));
    let item = json!({
        "node": to, "region": to_region, "address": "192.0.2.2:7400", "condition": condition, "reason": reason,
        "rtt_ms": rtt_ms, "load": 0.1, "loss": loss, "traffic": traffic,
    });
    reported(from, from_region, to, &item)
}

fn pool() -> Value {
    json!({
        "tenant": "acme", "name": null, "panic": false, "requests": 12, "requests_max": 1024, "connecting": 0,
        "connecting_max": 64, "backends": [
            {"address": "10.0.0.7:80", "weight": 1, "healthy": true, "condition": "usable", "ejected_for_ms": null,
             "failures": 0, "last_failure": null},
            {"address": "10.0.0.8:80", "weight": 1, "healthy": false, "condition": "ejected",
             "ejected_for_ms": 21_000, "failures": 5, "last_failure": "connection refused"},
        ],
    })
}

fn tenant(id: &str, kept: bool) -> Value {
    json!({
        "id": id, "version": 7, "kept": kept, "claims": [format!("{id}.example")],
        "tiers": [["eu-central"], ["us-east"]], "receive": "any", "pools": ["eu-central", "us-east"],
    })
}

/// Returns a change of the documents of `acme`.
fn change(index: u64, state: &str, nodes: &[&str], reason: Option<&str>) -> (String, Value) {
    let document =
        json!({"path": "tenants/acme.toml", "version": 2 * index, "removed": false, "signer": "olga"});
    let change = json!({
        "index": index, "accepted_ms": 1_798_200_000_000_u64, "note": "new region", "state": state, "reason": reason,
        "requests": 12, "nodes": nodes, "documents": [document],
    });
    (index.to_string(), change)
}

fn reload() -> Value {
    json!({
        "what": "documents", "successful": false, "refused_for_ms": 185_000,
        "errors": ["tenants/globex.toml:4:1: error: unknown key `alow`\n  help: did you mean `allow`?"],
        "kept": ["globex"], "absent": [],
    })
}

fn budgets() -> Event {
    list(
        List::Budgets,
        [
            reported("eu-central-1", "eu-central", "acme/all", &budget("acme", "exact", 900.0)),
            reported("us-east-1", "us-east", "acme/all", &budget("acme", "exact", 100.0)),
            reported("us-east-1", "us-east", "globex/all", &budget("globex", "no-lease", 0.0)),
        ],
    )
}

fn budget(tenant: &str, enforcement: &str, used: f64) -> Value {
    json!({
        "tenant": tenant, "name": "all", "limit": "1000/s, burst 200, strict", "shadow": false,
        "enforcement": enforcement, "share": used / 1_000.0, "demand_per_s": used + 12.0, "used_per_s": used,
        "steward": "eu-central-1", "exceeded": 7,
    })
}

fn traffic(tenant: &str, received: f64, errors: f64) -> Value {
    json!({"tenant": tenant, "received_per_s": received, "errors_per_s": errors, "served_per_s": received})
}

/// Returns a logged request. Every third one is refused, and every third one includes the client and the
/// path.
fn request(number: u32) -> (String, Value) {
    let mut request = json!({
        "time": format!("2026-12-24T12:{:02}:{:02}.250000Z", number / 60, number % 60), "node": "eu-central-1",
        "role": "edge", "protocol": "HTTP/2", "tenant": "acme", "regions": ["eu-central", "us-east"],
        "decision": "relay", "status": 200, "attempts": 1, "bytes_up": 0, "bytes_down": 512, "complete": true,
        "duration_ms": 91.25,
    });
    match number % 3 {
        0 => {
            request["decision"] = json!("refuse");
            request["reason"] = json!("no-compliant-region");
            request["status"] = json!(503);
        }
        1 => {
            request["client"] = json!("203.0.113.0/24");
            request["path"] = json!("/orders");
        }
        _ => {}
    }
    reported("eu-central-1", "eu-central", &number.to_string(), &request)
}

fn domains() -> Event {
    let domain = |host: &str, state, expires: Option<u64>, error: Option<&str>| {
        let item = json!({
            "host": host, "tenant": "acme", "state": state, "expires": expires, "error": error,
            "regions": ["eu-central"], "has_key": expires.is_some(), "busy": false,
        });
        (host.to_owned(), item)
    };
    list(
        List::Domains,
        [
            domain("acme.example", "valid", Some(1_800_000_000), None),
            domain("www.acme.example", "failed", None, Some("connection refused")),
        ],
    )
}

fn problems() -> Event {
    let region = json!({
        "rank": 1, "severity": "critical", "kind": "region-down", "subject": "ap-south", "region": "ap-south",
        "summary": "region ap-south is down", "cause": "no answer from ap-south-1", "nodes": ["ap-south-1"],
        "runbook": "docs/guides/runbooks.md#region-lost",
    });
    let tenant = json!({
        "rank": 2, "severity": "warning", "kind": "tenant-failing", "subject": "globex", "tenants": ["globex"],
        "summary": "tenant globex is failing", "cause": "12 % get 5xx from its backends",
        "runbook": "docs/guides/runbooks.md#tenant-failing",
    });
    list(
        List::Problems,
        [("region-down/ap-south".to_owned(), region), ("tenant-failing/globex".to_owned(), tenant)],
    )
}

fn models() -> Event {
    let item = json!({
        "tenant": "acme", "provider": "azure-eu", "model": "large", "requests": 120, "failures": 2, "input_tokens": 48_000,
        "output_tokens": 9_000, "cost": "0.21", "streams": 100, "first_token_sum_ms": 31_000, "last_failure": "status 429",
    });
    list(
        List::Models,
        ["eu-central-1", "eu-central-2"]
            .map(|node| reported(node, "eu-central", "acme/azure-eu/large", &item)),
    )
}

fn refusals() -> Event {
    let item = json!({
        "tenant": "acme", "reason": "budget-exceeded", "status": 429, "per_s": 12.0, "total": 700,
        "meaning": "The request exceeds a budget of the tenant.",
    });
    list(
        List::Refusals,
        ["eu-central-1", "eu-central-2"]
            .map(|node| reported(node, "eu-central", "acme/budget-exceeded", &item)),
    )
}

fn why() -> Event {
    answer(Answer::Why(Ok(read(json!({
        "edge": "us-east-1", "edge_region": "us-east", "tenant": "acme", "path": "/", "client_country": "US",
        "decision": "relay", "region": "eu-central", "reason": null, "status": null, "record_here": false,
        "candidates": [
            {"region": "eu-central", "tier": 0, "cost_ms": 88.4, "verdict": "chosen"},
            {"region": "us-east", "tier": null, "cost_ms": 0.0, "verdict": "forbidden"},
        ],
    })))))
}
