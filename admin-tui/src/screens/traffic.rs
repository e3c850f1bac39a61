//! A heat map: the requests of each tenant by region.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::List;
use serde_json::json;

use super::{Cell, Row, Screen, rate};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "traffic",
    summary: "requests per second of each tenant by region, and errors after !",
    columns: |fleet| {
        let regions = fleet.regions.items.keys().map(|region| Cow::Owned(region.clone()));
        [Cow::Borrowed("TENANT"), Cow::Borrowed("REQ/S")].into_iter().chain(regions).collect()
    },
    lists: &[List::Traffic, List::Regions],
    has_history: true,
    rows,
    detail: |fleet, key| {
        let tenants = by_tenant(fleet);
        let regions = tenants.get(key)?.iter().map(|(region, requests)| {
            let Requests { received, errors, served } = requests;
            (*region, json!({ "received_per_s": received, "errors_per_s": errors, "served_per_s": served }))
        });
        Some(json!({ "tenant": key, "regions": regions.collect::<BTreeMap<_, _>>() }))
    },
    ..Screen::PLAIN
};

/// Requests of one tenant in one region, per second.
#[derive(Debug, Clone, Copy, Default)]
struct Requests {
    received: f64,
    errors: f64,
    served: f64,
}

fn by_tenant(fleet: &Fleet) -> BTreeMap<&str, BTreeMap<&str, Requests>> {
    let mut tenants = BTreeMap::<_, BTreeMap<_, Requests>>::new();
    for traffic in fleet.traffic.items.values() {
        let regions = tenants.entry(traffic.item.tenant.as_str()).or_default();
        let requests = regions.entry(traffic.reporter_region.as_str()).or_default();
        requests.received += traffic.item.received_per_s;
        requests.errors += traffic.item.errors_per_s;
        requests.served += traffic.item.served_per_s;
    }
    tenants
}

/// Returns one row for each tenant, the highest request rate first.
fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    let tenants = by_tenant(fleet);
    let highest =
        tenants.values().flat_map(BTreeMap::values).map(|requests| requests.received).fold(0.0, f64::max);
    let total =
        |regions: &BTreeMap<&str, Requests>| regions.values().map(|requests| requests.received).sum::<f64>();
    let mut sorted: Vec<_> = tenants.iter().collect();
    sorted.sort_by(|(a, a_regions), (b, b_regions)| {
        total(b_regions).total_cmp(&total(a_regions)).then(a.cmp(b))
    });
    let row = |(tenant, regions): (&&str, &BTreeMap<&str, Requests>)| {
        let region = |name: &String| cell(regions.get(name.as_str()).copied().unwrap_or_default(), highest);
        let first = [Cell::text(*tenant), rate(total(regions))];
        let cells = first.into_iter().chain(fleet.regions.items.keys().map(region)).collect();
        Row { key: (*tenant).to_owned(), cells }
    };
    sorted.into_iter().map(row).collect()
}

fn cell(Requests { received, errors, .. }: Requests, highest: f64) -> Cell {
    if received == 0.0 {
        return Cell::text("");
    }
    // A square-root scale keeps small values distinguishable.
    let share = (received / highest).sqrt();
    let heat = 1 + [0.25, 0.5, 0.75].iter().filter(|step| share > **step).count() as u8;
    let shown = rate(received);
    let text = if errors > 0.0 { format!("{} !{}", shown.text, rate(errors).text) } else { shown.text };
    Cell { text, number: Some(received), heat, ..Cell::default() }.at_if(Level::Error, errors > 0.0)
}
