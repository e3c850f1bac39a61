//! The page of the call log.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_api::tenants::{CallPlace, LoggedCall};
use graticule_node_base::Reason;
use graticule_node_base::utc;

use super::controls::{Choice, Input};
use super::parts::{Cell, Column, Empty, Table, Tone};
use super::{Shell, format};
use crate::query::CallsQuery;
use crate::route::Route;
use crate::view::{CallsPage, Frame};

#[derive(Template)]
#[template(path = "calls.html")]
struct CallsHtml {
    filters: [Input; 5],
    table: Table,
    empty: Empty,
    newest: Option<String>,
    older: Option<String>,
}

impl HtmlSafe for CallsHtml {}

impl CallsPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let Some(retention_days) = self.retention_days else {
            let empty = Empty::new("This portal keeps no call log", "It keeps daily totals of all requests.");
            let shell = Shell::new(frame, Some(Route::Calls), "Calls", "");
            return shell.render(&empty.leading_to(&Route::Usage, "Go to usage"));
        };
        let link = |cursor| CallsQuery { cursor, ..self.query.clone() }.link();
        let html = CallsHtml {
            filters: self.filters(),
            table: Table::new("Calls", COLUMNS, self.page.calls.iter().map(|call| self.cells(call))),
            empty: self.empty(),
            newest: self.query.cursor.is_some().then(|| link(None)),
            older: self.page.next.is_some().then(|| link(self.page.next.clone())),
        };
        let lead = format!(
            "The calls of the last {}, the newest first. A response has its request ID in the header X-Request-Id.",
            format::counted(retention_days, "day")
        );
        Shell::new(frame, Some(Route::Calls), "Calls", &lead).with_coverage(&self.page.coverage).render(&html)
    }

    fn filters(&self) -> [Input; 5] {
        let query = self.query;
        let classes = [
            ("", "All"),
            ("2xx", "Success (2xx)"),
            ("3xx", "Redirect (3xx)"),
            ("4xx", "Client error (4xx)"),
            ("5xx", "Server error (5xx)"),
        ];
        let status = query.status_class.map_or_default(|class| format!("{class}xx"));
        [
            Input::consumer(self.names, query.consumer.as_deref()),
            Input::line("api", "API").filled(query.api.as_deref().unwrap_or_default()),
            Input::line("operation", "Operation").filled(query.operation.as_deref().unwrap_or_default()),
            Input::select("status", "Status", classes.map(|(value, label)| Choice::new(value, label)))
                .filled(&status),
            Input::line("request_id", "Request ID").filled(query.request_id.as_deref().unwrap_or_default()),
        ]
    }

    fn empty(&self) -> Empty {
        if self.page.next.is_some() {
            Empty::new(
                "Nothing found so far",
                "Only a part of the log is searched at once. Continue with older calls.",
            )
        } else if *self.query == CallsQuery::default() {
            Empty::new("No calls yet", "Call an API with a key, and reload this page.")
                .leading_to(&Route::Apis, "Try an API")
        } else {
            Empty::new(
                "No calls match",
                "Names and IDs must match exactly. A call appears after a few seconds.",
            )
            .leading_to(&Route::Calls, "Show all calls")
        }
    }

    fn cells(&self, call: &LoggedCall) -> Vec<Cell> {
        let time_s = call.time_us / 1_000_000;
        let status = match call.status {
            Some(status @ ..400) => Cell::badge(Tone::Good, status.to_string()),
            Some(status @ 400..500) => Cell::badge(Tone::Warning, status.to_string()),
            Some(status) => Cell::badge(Tone::Bad, status.to_string()),
            None => Cell::badge(Tone::Neutral, "Client left"),
        };
        let place = |place: &CallPlace| format!("{} ({})", place.region, place.country);
        let entry = call.receiving.as_ref().filter(|receiving| Some(*receiving) != call.serving.as_ref());
        let method_and_api = format!("{} {}", call.method, call.api.as_deref().unwrap_or_default());
        vec![
            Cell::text(utc::time_of_day(time_s)).detailed(utc::day(time_s)),
            Cell::optional(call.operation.as_deref()).detailed(method_and_api.trim_end()),
            self.caller(call),
            status.detailed(remark(call)),
            Cell::text(format::duration(call.duration_us)),
            Cell::optional(call.serving.as_ref().map(place).as_deref())
                .detailed(entry.map_or_default(|entry| format!("received in {}", place(entry)))),
            Cell::text(&call.request_id),
        ]
    }

    /// Names the application and the key. A call with a revoked key has no consumer, but the key has had one.
    fn caller(&self, call: &LoggedCall) -> Cell {
        let id = call.key.as_deref().unwrap_or_default();
        let Some(key) = self.keys.get(id) else {
            return Cell::text(format::consumer(self.names, call.consumer.as_deref())).detailed(id);
        };
        let application = call.consumer.as_deref().unwrap_or(&key.application);
        let name = if key.label.is_empty() { id.to_owned() } else { format!("{}, {id}", key.label) };
        let state = if key.is_revoked { " (revoked)" } else { "" };
        Cell::text(format::consumer(self.names, Some(application))).detailed(name + state)
    }
}

/// Says why a call was refused, or else who has given its status, where that is not obvious.
fn remark(call: &LoggedCall) -> String {
    let detail = call.detail.as_deref().unwrap_or_default();
    match call.reason.as_deref() {
        Some(label) => {
            let title = Reason::from_label(label).map_or("", |reason| reason.row().title);
            format!("{label}: {title} {detail}").trim_end_matches([' ', ':']).to_owned()
        }
        None if call.cached => "from the cache".to_owned(),
        None if detail.is_empty() && call.serving.is_some() && call.status >= Some(400) => {
            "from the API itself".to_owned()
        }
        None => detail.to_owned(),
    }
}

const COLUMNS: &[Column] = &[
    Column::Text("Time (UTC)"),
    Column::Text("Operation"),
    Column::Text("Application and key"),
    Column::Text("Status"),
    Column::Number("Duration"),
    Column::Text("Served in"),
    Column::Code("Request ID"),
];
