//! The page that shows where requests may be served, and where they were.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_api::tenants::LocationRow;
use graticule_node_base::utc;
use graticule_node_base::words::grouped;

use super::chart::{Chart, Point};
use super::controls::{Choice, Input};
use super::parts::{Cell, Column, Empty, Table};
use super::{Shell, format};
use crate::route::Route;
use crate::view::{Frame, LocationsPage};

#[derive(Template)]
#[template(path = "locations.html")]
struct LocationsHtml {
    rules: Table,
    period: Input,
    empty: Empty,
    chart: Chart,
    countries: Table,
    days: Table,
    /// Present if there is evidence.
    month: Option<Input>,
}

impl HtmlSafe for LocationsHtml {}

impl LocationsPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        const RULES: &[Column] = &[
            Column::Text("Applies to"),
            Column::Text("May be received in"),
            Column::Text("May be served in"),
        ];
        const DAYS: &[Column] = &[
            Column::Text("Day"),
            Column::Text("Received in"),
            Column::Text("Served in"),
            Column::Number("Requests"),
        ];
        let regions =
            |names: &[String]| if names.is_empty() { "No region".to_owned() } else { names.join(", ") };
        let rules = self.rules.iter().map(|rule| {
            let cause = if rule.is_exception { ", as a stated exception (receive = \"any\")" } else { "" };
            let receiving = regions(&rule.receiving) + cause;
            vec![Cell::text(&rule.applies_to), Cell::text(receiving), Cell::text(regions(&rule.serving))]
        });
        let days = self.locations.rows.iter().rev().take(ROWS_MAX).map(|row| {
            let (receiving, serving) = countries(row);
            vec![
                Cell::text(&row.day),
                Cell::text(receiving),
                Cell::text(serving),
                Cell::text(grouped(row.requests)),
            ]
        });
        let html = LocationsHtml {
            rules: Table::new("Rules in force", RULES, rules),
            period: Input::period(self.query.days),
            empty: Empty::new("No requests in this period", "Select a longer period, or call an API."),
            chart: self.chart(frame.now_s),
            countries: self.by_country(),
            days: Table::new("By day", DAYS, days),
            month: self.has_evidence.then(|| months(frame.now_s)),
        };
        let lead = "Where your requests may be decrypted and served, and where they were.";
        let mut shell = Shell::new(frame, Some(Route::Locations), "Locations", lead);
        if self.locations.rows.len() > ROWS_MAX {
            shell.warn(
                "The table by day has only the newest rows. The chart and the table by country have all.",
            );
        }
        shell.with_coverage(&self.locations.coverage).render(&html)
    }

    fn by_country(&self) -> Table {
        const COLUMNS: &[Column] = &[
            Column::Text("Received in"),
            Column::Text("Served in"),
            Column::Number("Requests"),
            Column::Number("Share"),
        ];
        let mut sums: Vec<_> = self.sums(countries).into_iter().collect();
        sums.sort_by_key(|(_, requests)| Reverse(*requests));
        let total = sums.iter().map(|(_, requests)| *requests).fold(0, u64::saturating_add);
        let rows = sums.into_iter().map(|((receiving, serving), requests)| {
            let share = format::percent(requests, total);
            vec![Cell::text(receiving), Cell::text(serving), Cell::text(grouped(requests)), Cell::text(share)]
        });
        Table::new("By country", COLUMNS, rows)
    }

    fn chart(&self, now_s: u64) -> Chart {
        let sums = self.sums(|row| row.day.as_str());
        let days =
            (0..u64::from(self.query.days)).rev().map(|ago| utc::day(now_s.saturating_sub(ago * 86_400)));
        let days: Vec<_> = days.collect();
        let points =
            days.iter().map(|day| Point { day, values: vec![sums.get(day.as_str()).copied().unwrap_or(0)] });
        Chart::new("Requests by day", &[], &points.collect::<Vec<_>>(), grouped)
    }

    fn sums<'s, K: Ord>(&'s self, key: impl Fn(&'s LocationRow) -> K) -> BTreeMap<K, u64> {
        let mut sums = BTreeMap::<K, u64>::new();
        for row in &self.locations.rows {
            let sum = sums.entry(key(row)).or_default();
            *sum = sum.saturating_add(row.requests);
        }
        sums
    }
}

/// Returns the receiving and the serving country.
fn countries(row: &LocationRow) -> (&str, &str) {
    (
        row.receiving_country.as_deref().unwrap_or("Unknown"),
        row.serving_country.as_deref().unwrap_or("Not forwarded"),
    )
}

/// Returns the choice of this month and the twelve before it. Not all browsers have an input for months.
fn months(now_s: u64) -> Input {
    let mut months: Vec<_> =
        (0..=366).map(|ago| utc::day(now_s.saturating_sub(ago * 86_400))[..7].to_owned()).collect();
    months.dedup();
    Input::select("month", "Month", months.iter().map(|month| Choice::new(month, month)))
}

/// Of the table by day.
const ROWS_MAX: usize = 1_000;
