//! The active documents of each node, and the files that it refuses.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::{List, Node, Reload, Reported};

use super::{Cell, Row, Screen, titles};
use crate::description::{Description, format_duration, joined};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "documents",
    summary: "documents of every node, and the files that it refuses",
    columns: |_| titles(&["NODE", "DIGEST", "FLEET VERSION", "STATE", "SINCE", "FIRST ERROR"]),
    aliases: &["docs"],
    prose: &["FIRST ERROR"],
    optional: &["FLEET VERSION"],
    lists: &[List::Reloads],
    rows: |fleet, _| {
        let usual = usual(fleet);
        fleet.nodes.items.values().map(|node| row(fleet, node, usual)).collect()
    },
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let node = fleet.nodes.items.get(key)?;
    let mut description = Description::default()
        .field("Digest", &node.policy_digest)
        .field("Fleet version", node.fleet_version)
        .field("Refused files", joined(&node.refused));
    for reload in reloads(fleet, key).map(|reload| &reload.item).filter(|reload| !reload.successful) {
        description = description
            .section("Refused", reload.errors.iter().map(|error| (&reload.what, error)))
            .field("Stay as before", joined(&reload.kept))
            .marked("Not served", joined(&reload.absent), Level::Error);
    }
    Some(description)
}

fn reloads<'f>(fleet: &'f Fleet, node: &'f str) -> impl Iterator<Item = &'f Reported<Reload>> {
    fleet.reloads.items.values().filter(move |reload| reload.reporter.as_str() == node)
}

/// Returns the digest of the documents that most nodes have.
fn usual(fleet: &Fleet) -> Option<&str> {
    let mut counts = BTreeMap::<_, usize>::new();
    for node in fleet.nodes.items.values().filter(|node| node.alive) {
        *counts.entry(node.policy_digest.as_str()).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(digest, _)| digest)
}

fn row(fleet: &Fleet, node: &Node, usual: Option<&str>) -> Row {
    let name = node.name.as_str();
    let refused = reloads(fleet, name).map(|reload| &reload.item).find(|reload| !reload.successful);
    let differs = usual.is_some_and(|usual| usual != node.policy_digest);
    let (state, level) = state(node, refused, differs);
    let since = refused.and_then(|reload| reload.refused_for_ms).map(Duration::from_millis);
    let error = refused.and_then(|reload| reload.errors.first()).and_then(|error| error.lines().next());
    let digest: String = node.policy_digest.chars().take(DIGEST_CHARS).collect();
    let cells = vec![
        Cell::text(name),
        Cell::text(digest).at_if(Level::Warning, differs && node.alive),
        Cell::number(node.fleet_version as f64, 0),
        Cell::text(state).at_if(level, node.alive),
        Cell::optional(since, |since| Cell {
            number: Some(since.as_secs_f64()),
            ..Cell::text(format_duration(since))
        }),
        Cell::text(error.unwrap_or_default()),
    ];
    Row::new(name, cells)
}

/// Describes the state of a node's documents, and returns its severity.
fn state(node: &Node, refused: Option<&Reload>, differs: bool) -> (String, Level) {
    match (refused, differs) {
        _ if !node.alive => (node.state.clone(), Level::Normal),
        (Some(reload), _) => (format!("{} refused", reload.what), Level::Error),
        // Without a report of the node itself, gossip still has the number.
        (None, _) if node.documents_refused > 0 => {
            (format!("{} refused", node.documents_refused), Level::Error)
        }
        (None, true) => ("differs".to_owned(), Level::Warning),
        (None, false) => ("in force".to_owned(), Level::Normal),
    }
}

/// Enough digits to tell two digests apart.
const DIGEST_CHARS: usize = 8;
