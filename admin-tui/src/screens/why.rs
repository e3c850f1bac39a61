//! The routing decision for a hypothetical request: `:why TENANT [ADDRESS] [PATH] [NODE]`.

use std::time::Duration;

use graticule_node_api::{Candidate, Why};

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "why",
    summary: "where a request would go: why TENANT [ADDRESS] [PATH] [NODE]",
    columns: |_| titles(&["REGION", "CHOICE", "COST MS", "VERDICT"]),
    note: Some(decision),
    rows,
    detail: |fleet, key| {
        value(why(fleet)?.candidates.iter().find(|candidate| candidate.region.as_str() == key))
    },
    ..Screen::PLAIN
};

fn why(fleet: &Fleet) -> Option<&Why> {
    fleet.why.as_ref()?.as_ref().ok()
}

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    why(fleet).iter().flat_map(|why| &why.candidates).map(row).collect()
}

fn row(candidate: &Candidate) -> Row {
    let level = match candidate.verdict.as_str() {
        "chosen" | "forbidden" | "costs-more" | "later-tier" => Level::Normal,
        _ => Level::Warning,
    };
    let cells = vec![
        Cell::text(candidate.region.as_str()),
        Cell::optional(candidate.tier, |tier| Cell::number(f64::from(tier) + 1.0, 0)),
        Cell::number(candidate.cost_ms, 1),
        Cell::text(&candidate.verdict).at(level),
    ];
    Row { key: candidate.region.as_str().to_owned(), cells }
}

/// Returns a summary of the decision in one line, or the error.
fn decision(fleet: &Fleet) -> String {
    match &fleet.why {
        None => "type :why TENANT [ADDRESS] [PATH] [NODE]".to_owned(),
        Some(Err(error)) => error.clone(),
        Some(Ok(why)) => {
            let Why { tenant, path, edge, client_country, region, reason, .. } = why;
            let outcome = match (region, reason) {
                (Some(region), _) if *region == why.edge_region => "served there".to_owned(),
                (Some(region), _) => format!("relayed to {region}"),
                (None, None) => "answered there".to_owned(),
                (None, Some(reason)) => format!("refused: {reason}"),
            };
            let client = match client_country.as_str() {
                "not-asked" => String::new(),
                "unknown" => ", from an unknown country".to_owned(),
                country => format!(", from {country}"),
            };
            let budgets: String = why.budgets.iter().flat_map(|budget| ["; budget ", &budget.name]).collect();
            let sharing = why.shared_pool.as_ref().map_or_else(String::new, |sharing| format!("; {sharing}"));
            format!("{tenant} {path} at {edge}{client}: {outcome}{budgets}{sharing}")
        }
    }
}
