//! Every node of the mesh.

use std::time::Duration;

use graticule_node_api::{DrainQuery, FeatureStatus, List, Node, Status};

use super::{Cell, Row, Screen, events, figures, is_within, regions, summary, titles};
use crate::description::{Description, format_duration, joined};
use crate::fleet::Fleet;
use crate::history::Sample;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "nodes",
    summary: "state, load and requests of every node",
    columns: |_| {
        titles(&[
            "NODE",
            "REGION",
            "STATE",
            "LOAD",
            "REQUESTS/S",
            "ERRORS/S",
            "SERVED/S",
            "MEDIAN MS",
            "P99 MS",
            "AGE",
            "RESTARTS",
        ])
    },
    optional: &["SERVED/S", "MEDIAN MS", "LOAD", "P99 MS"],
    scope_keys: &["region"],
    lists: &[List::Nodes],
    detail_lists: &[List::Features],
    total: Some(super::total_of_nodes),
    rows,
    detail,
    target: Some(|key| Some(DrainQuery { node: Some(key.parse().ok()?), region: None })),
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let node = fleet.nodes.items.get(key)?;
    let status = fleet.status_of(key);
    let error =
        fleet.status.items.get(&format!("{key}/status")).and_then(|status| status.item.error.as_ref());
    let (state, level) = state(fleet, node);
    let events =
        fleet.events.items.iter().map(|(_, event)| event).filter(|event| event.item.change.subject == key);
    let load = |Status { load, in_flight, connections, .. }: &Status| {
        format!("{load:.2}, with {in_flight} requests on {connections} connections")
    };
    Some(
        Description::default()
            .marked("State", state, level)
            .optional("No report", error)
            .optional("Not ready", status.map(|status| joined(&status.unready)))
            .problems(fleet.problems_where(|finding| finding.nodes.iter().any(|node| node == key)))
            .field("Region", &node.region)
            .optional("Requests", Sample::of_nodes(status.into_iter()).map(summary))
            .optional("Load", status.map(load))
            .optional("Age", status.and_then(|status| status.uptime_s).map(|seconds| age(seconds).text))
            .optional("Restarts", status.and_then(restarts))
            .field("Release", &node.software)
            .field("Workers", node.workers)
            .field("Generation", node.generation)
            .field("Mesh address", node.mesh)
            .optional(
                "Reached",
                node.dial_only.then_some("along its outgoing connections; it dials out only"),
            )
            .field("Listeners", joined(node.http.iter().chain(&node.https)))
            .field("Documents", &node.policy_digest)
            .part("Features", features(fleet, key))
            .section("Events", events.take(EVENTS_MAX).map(events::sentence)),
    )
}

fn features(fleet: &Fleet, node: &str) -> Description {
    let mut description = Description::default();
    if !fleet.has_list(List::Features) {
        return description.field("all", "unknown: the connected node has an older release");
    }
    for reported in fleet.features.items.values().filter(|reported| reported.reporter.as_str() == node) {
        let FeatureStatus { feature, state, summary, errors } = &reported.item;
        let text = if summary.is_empty() { state.clone() } else { format!("{state}: {summary}") };
        let level = if state == "failing" { Level::Error } else { Level::Normal };
        description = description.marked(feature, text, level);
        description = errors.iter().fold(description, |description, error| description.field("", error));
    }
    if description.0.is_empty() && fleet.features.updated.is_some() {
        return description.field("all", "unknown: it does not respond, or has an older release");
    }
    description
}

fn rows(fleet: &Fleet, scope: &RequestFilter) -> Vec<Row> {
    fleet
        .nodes
        .items
        .values()
        .filter(|node| is_within(scope.region.as_ref(), node.region.as_str()))
        .map(|node| row(fleet, node))
        .collect()
}

fn row(fleet: &Fleet, node: &Node) -> Row {
    let name = node.name.as_str();
    let status = fleet.status_of(name).filter(|_| node.alive);
    let (state, level) = state(fleet, node);
    let mut cells = vec![
        Cell::text(name),
        Cell::text(node.region.as_str()),
        Cell::text(state).at(level),
        Cell::optional(status, |status| regions::load(status.load)),
    ];
    cells.extend(figures(Sample::of_nodes(status.into_iter())));
    cells.push(Cell::optional(status.and_then(|status| status.uptime_s), age));
    let has_crashed = status.is_some_and(|status| status.crashes.unwrap_or_default() > 0);
    let count = |restarts: u32| Cell::number(restarts.into(), 0).at_if(Level::Warning, has_crashed);
    cells.push(Cell::optional(status.and_then(|status| status.restarts), count));
    Row::new(name, cells).in_region(node.region.as_str())
}

/// Returns the time since a node's process started.
fn age(seconds: u64) -> Cell {
    Cell { text: format_duration(Duration::from_secs(seconds)), ..Cell::number(seconds as f64, 0) }
}

fn restarts(status: &Status) -> Option<String> {
    Some(format!("{} in the last 24 h, {} of them after a crash", status.restarts?, status.crashes?))
}

/// Returns the state of a node according to gossip, or `silent` if the node does not respond.
fn state(fleet: &Fleet, node: &Node) -> (String, Level) {
    let reported = fleet.status.items.get(&format!("{}/status", node.name));
    match node.state.as_str() {
        "alive" if reported.is_some_and(|status| status.item.error.is_some()) => {
            ("silent".to_owned(), Level::Error)
        }
        "alive" if node.cordoned => ("cordoned".to_owned(), Level::Warning),
        "alive" => ("alive".to_owned(), Level::Normal),
        "draining" => {
            let stage = reported.map(|status| status.item.stage.as_str()).filter(|stage| *stage == "closing");
            (stage.unwrap_or("draining").to_owned(), Level::Warning)
        }
        "left" => ("left".to_owned(), Level::Warning),
        state => (state.to_owned(), Level::Error),
    }
}

/// The number of events in the details of a node; the newest ones are shown.
const EVENTS_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing;

    #[test]
    fn node_that_does_not_respond_is_silent_until_gossip_considers_it_dead() {
        let mut fleet = testing::fleet();
        fleet.status.items.get_mut("us-east-1/status").unwrap().item.error = Some("timed out".to_owned());
        let mut node = fleet.nodes.items["us-east-1"].clone();
        assert_eq!(state(&fleet, &node), ("silent".to_owned(), Level::Error));
        node.state = "dead".to_owned();
        assert_eq!(state(&fleet, &node), ("dead".to_owned(), Level::Error));
    }

    #[test]
    fn age_and_restarts_are_shown_if_the_node_reports_them() {
        let mut fleet = testing::fleet();
        let node = fleet.nodes.items["us-east-1"].clone();
        let mut shown = |uptime_s, restarts, crashes| {
            let status = &mut fleet.status.items.get_mut("us-east-1/status").unwrap().item;
            (status.uptime_s, status.restarts, status.crashes) = (uptime_s, restarts, crashes);
            let cells = row(&fleet, &node).cells;
            let [.., age, restarts] = &cells[..] else { panic!() };
            (format!("{}, {}", age.text, restarts.text), restarts.level)
        };
        assert_eq!(shown(Some(300), Some(2), Some(0)), ("5 min, 2".to_owned(), Level::Normal));
        assert_eq!(shown(Some(40), Some(3), Some(1)), ("40 s, 3".to_owned(), Level::Warning));
        assert_eq!(shown(None, None, None).0, "-, -");
    }

    #[test]
    fn features_are_unknown_unless_the_node_reports_them() {
        let item = serde_json::json!({
            "feature": "archive", "state": "failing", "summary": "1 of 3 tasks fail", "errors": ["usage: denied"],
        });
        let items = [testing::reported("us-east-1", "us-east", "archive", &item)];
        let mut fleet = testing::fleet_after([testing::list(List::Features, items)]);
        let shown = |fleet: &Fleet, node| testing::fields(&features(fleet, node));
        assert_eq!(shown(&fleet, "us-east-1"), ["!archive: failing: 1 of 3 tasks fail", ": usage: denied"]);
        assert!(shown(&fleet, "eu-central-1")[0].contains("unknown"));
        fleet.session.as_mut().unwrap().lists.clear();
        assert!(shown(&fleet, "us-east-1")[0].contains("older release"));
    }

    #[test]
    fn dead_node_shows_none_of_its_last_numbers() {
        let fleet = testing::fleet();
        let dead = Node { alive: false, ..fleet.nodes.items["us-east-1"].clone() };
        assert!(row(&fleet, &dead).cells.iter().all(|cell| cell.number.is_none()));
    }
}
