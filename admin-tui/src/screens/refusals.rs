//! The requests that nodes have refused, by reason and tenant.

use std::collections::BTreeMap;

use graticule_node_api::{List, Refusals};

use super::{Cell, Row, Screen, errors, is_within, rate, titles};
use crate::description::Description;
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;

pub(super) const SCREEN: Screen = Screen {
    name: "refusals",
    summary: "refused requests by reason and tenant; totals are since each node started",
    columns: |_| titles(&["REASON", "TENANT", "STATUS", "REFUSED/S", "TOTAL", "MEANING"]),
    prose: &["MEANING"],
    optional: &["MEANING"],
    scope_keys: &["tenant"],
    lists: &[List::Refusals],
    rows,
    detail,
    ..Screen::PLAIN
};

/// Returns the sums of all nodes, the most frequent first.
fn rows(fleet: &Fleet, scope: &RequestFilter) -> Vec<Row> {
    let mut sums = BTreeMap::new();
    let all = fleet.refusals.items.values().map(|reported| &reported.item);
    for refusals in all.filter(|refusals| is_within(scope.tenant.as_ref(), &refusals.tenant)) {
        let sum = sums.entry(key(refusals)).or_insert_with(|| Refusals {
            per_s: 0.0,
            total: 0,
            ..refusals.clone()
        });
        sum.per_s += refusals.per_s;
        sum.total = sum.total.saturating_add(refusals.total);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by(|(_, one), (_, other)| other.per_s.total_cmp(&one.per_s).then(other.total.cmp(&one.total)));
    let row = |(key, Refusals { tenant, reason, status, meaning, per_s, total })| {
        let cells = vec![
            Cell::text(reason),
            Cell::text(&tenant),
            Cell::number(status.into(), 0),
            errors(per_s),
            Cell::number(total as f64, 0),
            Cell::text(meaning),
        ];
        Row::new(key, cells).of_tenant(&tenant)
    };
    sums.into_iter().map(row).collect()
}

fn key(refusals: &Refusals) -> String {
    format!("{}/{}", refusals.tenant, refusals.reason)
}

fn detail(fleet: &Fleet, wanted: &str) -> Option<Description> {
    let reports = || fleet.refusals.items.values().filter(|reported| key(&reported.item) == wanted);
    let first = &reports().next()?.item;
    let nodes = reports().map(|reported| {
        (
            &reported.reporter,
            format!("{}/s, {} since it started", rate(reported.item.per_s).text, reported.item.total),
        )
    });
    Some(
        Description::default()
            .field("Tenant", &first.tenant)
            .field("Response", format!("{} {}", first.status, first.reason))
            .field("Meaning", &first.meaning)
            .field("Reference", "docs/reference/refusals.md")
            .section("Nodes that clients have called", nodes),
    )
}
