//! Changes of documents, and how far they have been rolled out.

use std::cmp::Reverse;

use graticule_node_api::history::HistoryChange;
use graticule_node_api::{Domain, List};

use super::{Cell, Row, Screen, titles};
use crate::description::{Description, joined};
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "rollouts",
    summary: "changes of documents, and the nodes on which they are in force",
    columns: |_| titles(&["CHANGE", "STATE", "NODES", "SIGNER", "DOCUMENTS", "REASON"]),
    prose: &["NODES", "DOCUMENTS", "REASON"],
    lists: &[List::Rollouts],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let change = fleet.rollouts.items.get(key)?;
    let documents = change.documents.iter().map(|document| {
        let effect =
            if document.removed { "removed".to_owned() } else { format!("version {}", document.version) };
        (effect, &document.path)
    });
    Some(
        Description::default()
            .field("State", &change.state)
            .optional("Reason", change.reason.as_ref())
            .field("Note", &change.note)
            .field("Accepted", format!("{} UTC", Domain::shown_time(Some(change.accepted_ms / 1_000))))
            .field("Signed by", change.signers())
            .field("In force on", joined(&change.nodes))
            .field("Requests seen", change.requests)
            .section("Documents", documents),
    )
}

/// Returns the changes, the newest first.
fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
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
    Row::new(change.index.to_string(), cells)
}
