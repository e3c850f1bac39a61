//! A heat map of the requests of each tenant: by the region that serves them, or by that in which they arrive.

use std::borrow::Cow;
use std::collections::BTreeMap;

use graticule_node_api::{List, Reported, Traffic};

use super::{Cell, Row, Screen, errors, figures, flag, rate, tenants, titles};
use crate::fleet::Fleet;
use crate::history::Sample;

pub(super) const SCREEN: Screen = Screen {
    name: "traffic",
    summary: "requests per second of each tenant, by the region that serves them",
    columns: |fleet| {
        let mut columns =
            titles(&["TENANT", "REQUESTS/S", "4XX/S", "5XX/S", "MEDIAN MS", "P99 MS", "PROBLEM"]);
        columns.extend(fleet.regions.items.keys().map(|region| Cow::Owned(region.clone())));
        columns
    },
    optional: &["P99 MS", "MEDIAN MS"],
    other_side: Some("arrivals"),
    lists: &[List::Traffic, List::Regions],
    detail_lists: tenants::DETAIL_LISTS,
    detail_lookups: tenants::DETAIL_LOOKUPS,
    total: Some(|fleet| {
        fleet.traffic.updated.map(|_| Sample::of(fleet.traffic.items.values().map(|traffic| &traffic.item)))
    }),
    note: Some(|_| "by the region where requests are served".to_owned()),
    rows: |fleet, _| rows(fleet, |traffic| traffic.served_per_s),
    detail: tenants::detail,
    ..Screen::PLAIN
};

pub(super) const ARRIVALS: Screen = Screen {
    name: "arrivals",
    summary: "requests per second of each tenant, by the region that clients send them to",
    other_side: Some("traffic"),
    note: Some(|_| "by the region where requests arrive".to_owned()),
    rows: |fleet, _| rows(fleet, |traffic| traffic.received_per_s),
    ..SCREEN
};

/// Returns one row for each tenant: those with a problem first, and otherwise the busiest.
fn rows(fleet: &Fleet, rate_of: fn(&Traffic) -> f64) -> Vec<Row> {
    let mut tenants = BTreeMap::<_, Vec<&Reported<Traffic>>>::new();
    let mut rates = BTreeMap::<_, f64>::new();
    for traffic in fleet.traffic.items.values() {
        let id = traffic.item.tenant.as_str();
        tenants.entry(id).or_default().push(traffic);
        *rates.entry((id, traffic.reporter_region.as_str())).or_default() += rate_of(&traffic.item);
    }
    let highest = rates.values().copied().fold(0.0, f64::max);
    let problems = fleet.problems_by_tenant();
    let mut samples: Vec<_> = tenants
        .into_iter()
        .map(|(id, all)| (id, Sample::of(all.iter().map(|traffic| &traffic.item))))
        .collect();
    samples.sort_by(|(_, one), (_, other)| other.received.total_cmp(&one.received));
    samples.sort_by_key(|(id, _)| !problems.contains_key(id));
    let row = |(id, sample): (&str, Sample)| {
        let [received, failed, _, p50, p99] = figures(Some(sample));
        let mut cells = vec![
            Cell::text(id),
            received,
            errors(sample.rejected),
            failed,
            p50,
            p99,
            flag(problems.get(id).copied()),
        ];
        cells.extend(
            fleet
                .regions
                .items
                .keys()
                .map(|region| heated(rates.get(&(id, region.as_str())).copied().unwrap_or(0.0), highest)),
        );
        Row::new(id, cells).of_tenant(id)
    };
    samples.into_iter().map(row).collect()
}

fn heated(per_s: f64, highest: f64) -> Cell {
    if per_s == 0.0 {
        return Cell { number: Some(0.0), ..Cell::default() };
    }
    // A square-root scale keeps small values distinguishable.
    let share = (per_s / highest).sqrt();
    Cell { heat: 1 + [0.25, 0.5, 0.75].iter().filter(|step| share > **step).count() as u8, ..rate(per_s) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::RequestFilter;
    use crate::view::testing;

    #[test]
    fn requests_count_where_they_are_served_and_add_up_to_the_header() {
        let mut fleet = testing::fleet();
        fleet.traffic.items.get_mut("us-east-1/acme").unwrap().item.served_per_s = 0.0;
        fleet.traffic.items.get_mut("eu-central-1/acme").unwrap().item.served_per_s = 1_000.0;
        for (screen, expected) in [(SCREEN, ["", "1000", ""]), (ARRIVALS, ["", "900", "100"])] {
            let rows = (screen.rows)(&fleet, &RequestFilter::default());
            let acme = rows.iter().find(|row| row.key == "acme").unwrap();
            assert_eq!(acme.cells.last_chunk().unwrap().each_ref().map(|cell| cell.text.as_str()), expected);
            let sum: Option<f64> = rows.iter().map(|row| row.cells[1].number).sum();
            assert_eq!(screen.total.unwrap()(&fleet).map(|total| total.received), sum);
        }
    }
}
