//! Completed requests.

use std::time::Duration;

use graticule_node_api::{List, LoggedRequest, Reported};

use super::{Cell, Row, Screen, rate, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "requests",
    summary: "requests as they end: requests [tenant=ID] [region=NAME] [outcome=5xx]",
    columns: |_| {
        titles(&["TIME", "NODE", "TENANT", "SERVED IN", "STATUS", "OUTCOME", "MS", "CLIENT", "PATH"])
    },
    lists: &[List::Requests],
    rows,
    detail: |fleet, key| {
        value(fleet.requests.items.iter().find(|(known, _)| known == key).map(|(_, request)| request))
    },
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    fleet.requests.items.iter().map(|(key, request)| row(key, request)).collect()
}

fn row(key: &str, Reported { item: request, .. }: &Reported<LoggedRequest>) -> Row {
    let LoggedRequest { status, reason, decision, complete, .. } = request;
    let outcome: &str = match reason {
        Some(reason) => reason,
        None if !complete => "aborted",
        None => decision,
    };
    let served = if request.decision == "refuse" { None } else { request.regions.last() };
    let cells = vec![
        Cell::text(time_of_day(&request.time)),
        Cell::text(&request.node),
        Cell::text(request.tenant.as_deref().unwrap_or("-")),
        Cell::text(served.map_or("-", String::as_str)),
        Cell::optional(*status, |status| Cell::number(status.into(), 0)).at(severity(*status)),
        Cell::text(outcome).at_if(Level::Warning, !complete || reason.is_some()),
        Cell::optional(request.duration_ms, rate),
        Cell::text(request.client.as_deref().unwrap_or_default()),
        Cell::text(request.path.as_deref().unwrap_or_default()),
    ];
    Row { key: key.to_owned(), cells }
}

/// Returns the severity of a status, which is absent if the client has disconnected.
fn severity(status: Option<u16>) -> Level {
    match status {
        Some(500..) | None => Level::Error,
        Some(400..) => Level::Warning,
        _ => Level::Normal,
    }
}

/// Returns the time of `2026-01-31T12:34:56.789012Z` without the date and with milliseconds.
fn time_of_day(time: &str) -> &str {
    time.split_once('T').map_or(time, |(_, time)| time.get(..12).unwrap_or(time))
}
