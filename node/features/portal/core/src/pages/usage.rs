//! The page of usage: quotas, totals with their trends, charts and tables.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_api::QuotaUsage;
use graticule_node_api::tenants::{Figures, UsageRow};
use graticule_node_base::words::grouped;

use super::chart::{Chart, Point};
use super::controls::Input;
use super::parts::{Cell, Column, Empty, Table, Tone};
use super::{Shell, format};
use crate::query::{CallsQuery, UsageQuery};
use crate::route::Route;
use crate::view::{Frame, Names, UsagePage};

#[derive(Template)]
#[template(path = "usage.html")]
struct UsageHtml {
    filters: [Input; 2],
    csv: String,
    /// Present if there are no requests.
    empty: Option<Empty>,
    totals: [Total; 3],
    charts: [Chart; 3],
    quotas: Vec<Quota>,
    more_quotas: usize,
    operations: Table,
    consumers: Table,
    days: Table,
}

struct Total {
    id: &'static str,
    label: &'static str,
    value: String,
    detail: String,
    trend: Option<String>,
}

struct Quota {
    name: String,
    owner: String,
    left: String,
    limit: String,
    /// From 0 to 1,000.
    used_per_mille: u64,
    tone: Tone,
    renewal: String,
}

impl HtmlSafe for UsageHtml {}

impl UsagePage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let usage = self.usage;
        let counts = self.quotas.unwrap_or_default();
        let mut quotas: Vec<_> = counts.iter().map(|quota| Quota::of(quota, counts, self.names)).collect();
        quotas.sort_by_key(|quota| std::cmp::Reverse(quota.used_per_mille));
        let more_quotas = quotas.len().saturating_sub(QUOTAS_MAX);
        quotas.truncate(QUOTAS_MAX);
        let empty =
            Empty::new("No requests in this period", "Call an API with a key, and its usage appears here.");
        let days = usage.days.iter().rev().filter(|row| row.figures.requests > 0);
        let html = UsageHtml {
            filters: [
                Input::period(self.query.days),
                Input::consumer(self.names, self.query.consumer.as_deref()),
            ],
            csv: self.query.link(&Route::UsageCsv),
            empty: (usage.total.requests == 0).then(|| empty.leading_to(&Route::Apis, "Try an API")),
            totals: totals(&usage.total, &usage.days),
            charts: charts(&usage.days),
            quotas,
            more_quotas,
            operations: self.operations(),
            consumers: self.consumers(),
            days: Table::new("By day", DAYS, days.map(|row| cells(Cell::optional(row.day.as_deref()), row))),
        };
        // The list of calls shows those with a revoked key under its application, but they have no consumer.
        let lead = if self.query.consumer.is_some() {
            "Requests, errors and latency of one application, without calls with revoked keys. Days are in UTC."
        } else if frame.is_admin() {
            "Requests, errors and latency of all consumers. Days are in UTC."
        } else {
            "Requests, errors and latency of your teams’ applications, without calls with revoked keys. Days are in UTC."
        };
        let mut shell = Shell::new(frame, Some(Route::Usage), "Usage", lead).with_coverage(&usage.coverage);
        match self.quotas {
            None => shell.warn("Quotas cannot be read at the moment. Reload the page later."),
            Some(quotas) if quotas.iter().any(|quota| !quota.complete) => {
                shell.warn(
                    "Not all nodes have reported their use of quotas, so less may be left than is shown.",
                );
            }
            Some(_) => {}
        }
        if usage.truncated || usage.operations.len().max(usage.consumers.len()) > ROWS_MAX {
            let text =
                "The tables leave out the rarest operations or applications. Totals and charts include them.";
            shell.notify(Tone::Neutral, "note", text);
        }
        shell.render(&html)
    }

    fn operations(&self) -> Table {
        let rows = self.usage.operations.iter().take(ROWS_MAX).map(|row| {
            let calls = CallsQuery {
                consumer: self.query.consumer.clone(),
                api: row.api.clone(),
                operation: row.operation.clone(),
                ..CallsQuery::default()
            };
            let name = Cell::text(row.operation.as_deref().unwrap_or("Other requests"));
            let name = name.linked(row.operation.is_some().then(|| calls.link()));
            cells(name.detailed(row.api.as_deref().unwrap_or_default()), row)
        });
        Table::new("By operation", OPERATIONS, rows)
    }

    fn consumers(&self) -> Table {
        let rows = self.usage.consumers.iter().take(ROWS_MAX).map(|row| {
            let query = UsageQuery { days: self.query.days, consumer: row.consumer.clone() };
            let name = Cell::text(format::consumer(self.names, row.consumer.as_deref()));
            cells(name.linked(row.consumer.is_some().then(|| query.link(&Route::Usage))), row)
        });
        Table::new("By application", CONSUMERS, rows)
    }
}

fn cells(name: Cell, row: &UsageRow) -> Vec<Cell> {
    let figures = &row.figures;
    vec![
        name,
        Cell::text(grouped(figures.requests)),
        Cell::text(grouped(figures.client_errors)),
        Cell::text(grouped(figures.server_errors)),
        Cell::text(format::duration(figures.latency_p50_us)),
        Cell::text(format::duration(figures.latency_p95_us)),
    ]
}

fn errors(figures: &Figures) -> u64 {
    figures.client_errors.saturating_add(figures.server_errors)
}

fn totals(total: &Figures, days: &[UsageRow]) -> [Total; 3] {
    let sum = |rows: &[UsageRow], value: fn(&Figures) -> f64| {
        rows.iter().map(|row| value(&row.figures)).sum::<f64>()
    };
    let requests = |rows: &[UsageRow]| sum(rows, |figures| figures.requests as f64);
    let error_rate = |rows: &[UsageRow]| sum(rows, |figures| errors(figures) as f64) / requests(rows);
    let mean_us = |rows: &[UsageRow]| {
        sum(rows, |figures| figures.latency_mean_us as f64 * figures.requests as f64) / requests(rows)
    };
    [
        Total {
            id: "requests",
            label: "Requests",
            value: grouped(total.requests),
            detail: format!("{} today", grouped(days.last().map_or(0, |row| row.figures.requests))),
            trend: trend(days, &requests),
        },
        Total {
            id: "errors",
            label: "Error rate",
            value: format::percent(errors(total), total.requests),
            detail: format!(
                "{} and {}",
                format::counted(total.client_errors, "client error"),
                format::counted(total.server_errors, "server error")
            ),
            trend: trend(days, &error_rate),
        },
        Total {
            id: "latency",
            label: "Mean latency",
            value: format::duration(total.latency_mean_us),
            detail: format!("95% within {}", format::duration(total.latency_p95_us)),
            trend: trend(days, &mean_us),
        },
    ]
}

/// Compares the last full days with as many before them. Today is left out, because it is not over.
fn trend(days: &[UsageRow], measure: &dyn Fn(&[UsageRow]) -> f64) -> Option<String> {
    let (_, full) = days.split_last()?;
    let count = (full.len() / 2).min(TREND_DAYS_MAX);
    let (earlier, later) = full[full.len() - 2 * count..].split_at(count);
    let change = (measure(later) / measure(earlier) - 1.0) * 100.0;
    let direction = match change {
        _ if !change.is_finite() => return None,
        ..=-1.0 => format!("Down {:.0}%", -change),
        1.0.. => format!("Up {change:.0}%"),
        _ => "Steady".to_owned(),
    };
    Some(format!("{direction} in the last {count} full days, against the {count} before"))
}

fn charts(days: &[UsageRow]) -> [Chart; 3] {
    const ERRORS: &[(&str, &str)] = &[("warning", "Client (4xx)"), ("bad", "Server (5xx)")];
    let points = |values: fn(&Figures) -> Vec<u64>| -> Vec<_> {
        days.iter()
            .map(|row| Point { day: row.day.as_deref().unwrap_or_default(), values: values(&row.figures) })
            .collect()
    };
    [
        Chart::new("Requests by day", &[], &points(|day| vec![day.requests]), grouped),
        Chart::new(
            "Errors by day",
            ERRORS,
            &points(|day| vec![day.client_errors, day.server_errors]),
            grouped,
        ),
        Chart::new(
            "Latency by day (95th percentile)",
            &[],
            &points(|day| vec![day.latency_p95_us]),
            format::duration,
        ),
    ]
}

impl Quota {
    fn of(quota: &QuotaUsage, all: &[QuotaUsage], names: &Names) -> Self {
        let is_per_consumer = |other: &QuotaUsage| other.budget == quota.budget && other.consumer.is_some();
        let owner = match quota.consumer.as_deref() {
            Some(id) => format::consumer(names, Some(id)),
            None if all.iter().any(is_per_consumer) => "Anonymous requests",
            None => "Quota",
        };
        let used_per_mille = (u128::from(quota.used) * 1_000)
            .checked_div(quota.limit.into())
            .map_or(1_000, |used| used.min(1_000));
        let unit = quota.unit.as_deref().unwrap_or("requests");
        let (left, limit) = match &quota.cost {
            Some(cost) => (cost.remaining.clone(), cost.limit.clone()),
            None => (grouped(quota.remaining), format!("{} {unit}", grouped(quota.limit))),
        };
        Self {
            name: quota.budget.clone(),
            owner: owner.to_owned(),
            left,
            limit,
            used_per_mille: used_per_mille as u64,
            tone: match used_per_mille {
                ..800 => Tone::Neutral,
                800..1_000 => Tone::Warning,
                _ => Tone::Bad,
            },
            renewal: if quota.period == "lifetime" {
                "Never resets".to_owned()
            } else if let Some(runs_out_s) = quota.runs_out_s {
                let [resets, runs_out] = [quota.resets_s, runs_out_s].map(format::minute);
                format!("Resets {resets}. At this rate, it runs out {runs_out}")
            } else {
                format!("Resets {}", format::minute(quota.resets_s))
            },
        }
    }
}

const fn columns(name: &'static str) -> [Column; 6] {
    [
        Column::Text(name),
        Column::Number("Requests"),
        Column::Number("Client errors"),
        Column::Number("Server errors"),
        Column::Number("Median"),
        Column::Number("95th percentile"),
    ]
}

const OPERATIONS: &[Column] = &columns("Operation");
const CONSUMERS: &[Column] = &columns("Application");
const DAYS: &[Column] = &columns("Day");
const QUOTAS_MAX: usize = 6;
/// Of the tables by operation and by application.
const ROWS_MAX: usize = 100;
const TREND_DAYS_MAX: usize = 7;

#[cfg(test)]
mod tests {
    use super::*;

    fn trend_of(requests: &[u64]) -> Option<String> {
        let row = |&requests: &u64| UsageRow {
            figures: Figures { requests, ..Figures::default() },
            ..UsageRow::default()
        };
        let [total, ..] = totals(&Figures::default(), &requests.iter().map(row).collect::<Vec<_>>());
        total.trend
    }

    #[test]
    fn trends_compare_full_days() {
        let ending = " in the last 3 full days, against the 3 before";
        assert_eq!(trend_of(&[10, 10, 10, 15, 15, 15, 0]), Some(format!("Up 50%{ending}")));
        assert_eq!(trend_of(&[40, 0, 0, 10, 10, 10, 900]), Some(format!("Down 25%{ending}")));
        assert_eq!(trend_of(&[5; 7]), Some(format!("Steady{ending}")));
    }

    #[test]
    fn there_is_no_trend_without_earlier_requests() {
        for requests in [&[][..], &[1], &[0, 0, 0, 5, 5, 5, 5], &[0; 30]] {
            assert_eq!(trend_of(requests), None, "{requests:?}");
        }
    }
}
