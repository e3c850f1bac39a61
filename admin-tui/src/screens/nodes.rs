//! Every node of the mesh.

use std::time::Duration;

use graticule_node_api::{DrainQuery, List, Node, Status};
use serde_json::json;

use super::{Cell, Row, Screen, errors, events, rate, regions, titles};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "nodes",
    summary: "state, load and requests of every node",
    columns: |_| {
        titles(&["NODE", "REGION", "STATE", "LOAD", "REQ/S", "ERR/S", "SERVED/S", "P50 MS", "P99 MS"])
    },
    lists: &[List::Nodes],
    has_history: true,
    rows,
    detail: |fleet, key| {
        let node = fleet.nodes.items.get(key)?;
        let status = fleet.status.items.get(&format!("{key}/status")).map(|status| &status.item);
        let events = fleet.events.items.iter().map(|(_, event)| event);
        let events = events.filter(|event| event.item.change.subject == key).take(EVENTS_MAX);
        let events: Vec<_> = events.map(events::sentence).collect();
        Some(json!({ "status": status, "events": events, "node": node }))
    },
    target: Some(|key| Some(DrainQuery { node: Some(key.parse().ok()?), region: None })),
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    fleet.nodes.items.values().map(|node| row(fleet, node)).collect()
}

fn row(fleet: &Fleet, node: &Node) -> Row {
    let name = node.name.as_str();
    let status = fleet.status_of(name).filter(|_| node.alive);
    let (state, level) = state(fleet, node);
    let number = |value: fn(&Status) -> Option<f64>, cell: fn(f64) -> Cell| {
        Cell::optional(status.and_then(value), cell)
    };
    let cells = vec![
        Cell::text(name),
        Cell::text(node.region.as_str()),
        Cell::text(state).at(level),
        Cell::optional(status, |status| regions::load(status.load)),
        number(|status| status.received_per_s, rate),
        number(|status| status.errors_per_s, errors),
        number(|status| status.served_per_s, rate),
        number(|status| status.p50_ms, rate),
        number(|status| status.p99_ms, rate),
    ];
    Row { key: name.to_owned(), cells }
}

/// Returns the state of a node according to gossip, or `silent` if the node does not respond.
fn state(fleet: &Fleet, node: &Node) -> (String, Level) {
    let reported = fleet.status.items.get(&format!("{}/status", node.name));
    match node.state.as_str() {
        "alive" if reported.is_some_and(|status| status.item.error.is_some()) => {
            ("silent".to_owned(), Level::Error)
        }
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
    fn dead_node_shows_none_of_its_last_numbers() {
        let fleet = testing::fleet();
        let dead = Node { alive: false, ..fleet.nodes.items["us-east-1"].clone() };
        assert!(row(&fleet, &dead).cells.iter().all(|cell| cell.number.is_none()));
    }
}
