//! Changes in the fleet since the console was started.

use std::time::Duration;

use graticule_node_api::{Event, List, Reported};

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "events",
    summary: "changes in the fleet, and which node has noticed them",
    columns: |_| titles(&["TIME", "NOTICED BY", "TOPIC", "SUBJECT", "WAS", "IS"]),
    lists: &[List::Events],
    rows,
    detail: |fleet, key| {
        value(fleet.events.items.iter().find(|(known, _)| known == key).map(|(_, event)| event))
    },
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    fleet.events.items.iter().map(|(key, event)| row(key, event)).collect()
}

fn row(key: &str, Reported { reporter, item: Event { time_ms, change }, .. }: &Reported<Event>) -> Row {
    let is = change.is.as_deref();
    let is_bad =
        matches!(is, None | Some("dead" | "suspect" | "unreachable" | "failed" | "ejected" | "refused"));
    let cells = vec![
        Cell::text(time_of_day(*time_ms)),
        Cell::text(reporter.as_str()),
        Cell::text(&change.topic),
        Cell::text(&change.subject),
        Cell::text(short(change.was.as_deref())),
        Cell::text(short(is)).at_if(Level::Warning, is_bad),
    ];
    Row { key: key.to_owned(), cells }
}

/// Returns an event about a node as a sentence.
pub(super) fn sentence(
    Reported { reporter, item: Event { time_ms, change }, .. }: &Reported<Event>,
) -> String {
    let time = time_of_day(*time_ms);
    let is = short(change.is.as_deref());
    format!("{time} {} {is}, reported by {reporter}", change.topic)
}

/// Truncates digests to 8 digits.
fn short(state: Option<&str>) -> &str {
    let state = state.unwrap_or("-");
    state.get(..8).filter(|_| state.len() == 64).unwrap_or(state)
}

/// Returns the time of day (UTC).
fn time_of_day(ms: u64) -> String {
    let seconds = ms / 1_000 % 86_400;
    format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}
