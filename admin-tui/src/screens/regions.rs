//! The regions of the fleet, aggregated from the reports of their nodes.

use graticule_node_api::{DrainQuery, List, Region, Status};
use serde_json::json;

use super::{Cell, Row, Screen, errors, rate, titles};
use crate::fleet::Fleet;
use crate::links::{distance_km, region_links};
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "fleet",
    summary: "regions with their load and their connections, on a map",
    columns: |_| {
        titles(&["REGION", "STATE", "NODES", "LOAD", "REQ/S", "ERR/S", "SERVED/S", "P99 MS", "LINKS"])
    },
    lists: &[List::Regions, List::Tunnels],
    has_map: true,
    has_history: true,
    rows: |fleet, _| fleet.regions.items.values().map(|region| row(fleet, region)).collect(),
    detail: |fleet, key| {
        let region = fleet.regions.items.get(key)?;
        let nodes: Vec<_> = nodes(fleet, region).map(|node| (&node.name, &node.state)).collect();
        Some(json!({ "region": region, "nodes": nodes, "links": links(fleet, region).0 }))
    },
    target: Some(|key| Some(DrainQuery { node: None, region: Some(key.parse().ok()?) })),
    ..Screen::PLAIN
};

fn nodes<'f>(fleet: &'f Fleet, region: &'f Region) -> impl Iterator<Item = &'f graticule_node_api::Node> {
    fleet.nodes.items.values().filter(|node| node.region == region.name)
}

fn row(fleet: &Fleet, region: &Region) -> Row {
    let (state, level) = state(fleet, region);
    let alive = nodes(fleet, region).filter(|node| node.alive).count();
    let all = nodes(fleet, region).count();
    let status: Vec<&Status> =
        nodes(fleet, region).filter_map(|node| fleet.status_of(node.name.as_str())).collect();
    let sum = |value: fn(&Status) -> Option<f64>| {
        status.iter().filter_map(|status| value(status)).reduce(|a, b| a + b)
    };
    let highest = status.iter().filter_map(|status| status.p99_ms).reduce(f64::max);
    let (links, links_level) = links(fleet, region);
    let cells = vec![
        Cell::text(region.name.as_str()),
        Cell::text(state).at(level),
        Cell::text(format!("{alive}/{all}")),
        Cell::optional(mean_load(&status), load),
        Cell::optional(sum(|status| status.received_per_s), rate),
        Cell::optional(sum(|status| status.errors_per_s), errors),
        Cell::optional(sum(|status| status.served_per_s), rate),
        Cell::optional(highest, rate),
        Cell::text(links).at(links_level),
    ];
    Row { key: region.name.as_str().to_owned(), cells }
}

fn mean_load(status: &[&Status]) -> Option<f32> {
    (!status.is_empty()).then(|| status.iter().map(|status| status.load).sum::<f32>() / status.len() as f32)
}

/// Returns the state of a region in a word, and its severity.
pub(crate) fn state(fleet: &Fleet, region: &Region) -> (&'static str, Level) {
    let serving = |node: &&graticule_node_api::Node| node.alive && !node.draining;
    let answers = |node: &&graticule_node_api::Node| {
        fleet
            .status
            .items
            .get(&format!("{}/status", node.name))
            .is_none_or(|status| status.item.error.is_none())
    };
    let all = nodes(fleet, region).count();
    let serving = nodes(fleet, region).filter(serving).collect::<Vec<_>>();
    let answering = serving.iter().filter(|node| answers(node)).count();
    let serving = serving.len();
    match (all, serving, answering) {
        (0, ..) => ("no nodes", Level::Error),
        (_, 0, _) if nodes(fleet, region).any(|node| node.alive) => ("draining", Level::Warning),
        (_, 0, _) if nodes(fleet, region).all(|node| node.state == "left") => ("left", Level::Warning),
        (_, 0, _) => ("down", Level::Error),
        (_, _, 0) => ("silent", Level::Error),
        _ if answering < all => ("partial", Level::Warning),
        _ if region.tenants_down > 0 => ("backends", Level::Warning),
        _ => ("ok", Level::Normal),
    }
}

/// Returns the problems of a region's links, and the highest severity.
fn links(fleet: &Fleet, region: &Region) -> (String, Level) {
    let name = region.name.as_str();
    let mut problems = Vec::new();
    let mut worst = Level::Normal;
    for ((a, b), link) in region_links(fleet).into_iter().filter(|((a, b), _)| *a == name || *b == name) {
        let other = if a == name { b } else { a };
        let distance = fleet.regions.items.get(other).map_or(0.0, |other| distance_km(region, other));
        if let Some((problem, level)) = link.problem(distance) {
            problems.push(format!("{other} {problem}"));
            worst = worst.max(level);
        }
    }
    if problems.is_empty() { ("ok".to_owned(), worst) } else { (problems.join(", "), worst) }
}

/// Returns a cell with a load, which is 1 at the limit.
pub(super) fn load(load: f32) -> Cell {
    let level = match load {
        0.95.. => Level::Error,
        0.75.. => Level::Warning,
        _ => Level::Normal,
    };
    Cell::number(load.into(), 2).at(level)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::testing;

    fn state_of(fleet: &Fleet, region: &str) -> &'static str {
        state(fleet, &fleet.regions.items[region]).0
    }

    #[test]
    fn region_is_partial_while_only_some_of_its_nodes_serve() {
        let mut fleet = testing::fleet();
        assert_eq!(state_of(&fleet, "eu-central"), "partial");
        fleet.nodes.items.get_mut("eu-central-1").unwrap().draining = true;
        assert_eq!(state_of(&fleet, "eu-central"), "draining");
    }

    #[test]
    fn region_whose_nodes_have_left_is_not_down() {
        let mut fleet = testing::fleet();
        assert_eq!(state_of(&fleet, "ap-south"), "down");
        fleet.nodes.items.get_mut("ap-south-1").unwrap().state = "left".to_owned();
        assert_eq!(state_of(&fleet, "ap-south"), "left");
    }

    #[test]
    fn load_is_marked_from_the_soft_and_from_the_hard_limit() {
        let levels = [0.74, 0.75, 0.94, 0.95].map(|value| load(value).level);
        assert_eq!(levels, [Level::Normal, Level::Warning, Level::Warning, Level::Error]);
    }
}
