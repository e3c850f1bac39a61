//! Changes in the fleet since the console was started.

use graticule_node_api::{Event, List, Reported};

use super::{Cell, Row, Screen, titles};
use crate::description::Description;
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "events",
    summary: "changes in the fleet, and which node has noticed them",
    columns: |_| titles(&["TIME", "NOTICED BY", "TOPIC", "SUBJECT", "WAS", "IS"]),
    optional: &["WAS", "TOPIC", "NOTICED BY"],
    lists: &[List::Events],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let (_, Reported { reporter, item: Event { time_ms, change }, .. }) =
        fleet.events.items.iter().find(|(known, _)| known == key)?;
    Some(
        Description::default()
            .field("Time", format!("{} UTC", time_of_day(*time_ms)))
            .field("Subject", format!("{} {}", change.topic, change.subject))
            .field("Was", change.was.as_deref().unwrap_or("unknown"))
            .field("Is", change.is.as_deref().unwrap_or("removed"))
            .field("Noticed by", reporter),
    )
}

fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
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
    Row::new(key, cells)
}

/// Returns an event about a node as its time and a sentence.
pub(super) fn sentence(
    Reported { reporter, item: Event { time_ms, change }, .. }: &Reported<Event>,
) -> (String, String) {
    let time = time_of_day(*time_ms);
    let is = short(change.is.as_deref());
    (time, format!("{} {is}, reported by {reporter}", change.topic))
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
