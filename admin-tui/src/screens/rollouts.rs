//! Changes of documents, and how far they have been rolled out.

use std::cmp::Reverse;
use std::time::Duration;

use graticule_node_api::List;
use graticule_node_api::history::HistoryChange;

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "rollouts",
    summary: "changes of documents, and the nodes on which they are in force",
    columns: |_| titles(&["CHANGE", "STATE", "NODES", "SIGNER", "DOCUMENTS", "REASON"]),
    lists: &[List::Rollouts],
    rows,
    detail: |fleet, key| value(fleet.rollouts.items.get(key)),
    ..Screen::PLAIN
};

/// Returns the changes, the newest first.
fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    let mut changes: Vec<_> = fleet.rollouts.items.values().collect();
    changes.sort_unstable_by_key(|change| Reverse(change.index));
    changes.into_iter().map(row).collect()
}

fn row(change: &HistoryChange) -> Row {
    let state = change.state.as_str();
    let nodes = change.nodes.join(" ");
    let level = match state {
        "halted" if !nodes.is_empty() => Level::Error,
        "halted" | "rolled-back" => Level::Warning,
        _ => Level::Normal,
    };
    let reason = change.reason.as_deref().and_then(|reason| reason.lines().next());
    let cells = vec![
        Cell::number(change.index as f64, 0),
        Cell::text(state).at(level),
        Cell::text(if state == "active" { "all" } else { nodes.as_str() }),
        Cell::text(change.signers()),
        Cell::text(change.documents_shown()),
        Cell::text(reason.unwrap_or_default()),
    ];
    Row { key: change.index.to_string(), cells }
}
