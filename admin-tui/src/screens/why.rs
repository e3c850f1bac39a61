//! The routing decision for a hypothetical request: `:why TENANT [ADDRESS] [PATH] [NODE]`.

use graticule_node_api::{Budget, Candidate, Why};

use super::{Cell, Row, Screen, titles};
use crate::description::Description;
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "why",
    summary: "where a request would go: why TENANT [ADDRESS] [PATH] [NODE]",
    columns: |_| titles(&["REGION", "TIER", "COST MS", "VERDICT"]),

    note: Some(decision),
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let candidate = why(fleet)?.candidates.iter().find(|candidate| candidate.region.as_str() == key)?;
    Some(
        Description::default()
            .field("Verdict", candidate.verdict_shown())
            .optional("Tier", candidate.tier.map(f64::from))
            .field("Cost", format!("{:.1} ms", candidate.cost_ms))
            .field("Decision", decision(fleet))
            .optional("Matches", why(fleet)?.matched.as_ref())
            .section(
                "Sources of backends",
                why(fleet)
                    .into_iter()
                    .filter(|why| why.edge_region == candidate.region)
                    .flat_map(|why| &why.sources)
                    .map(|source| (key, source)),
            ),
    )
}

fn why(fleet: &Fleet) -> Option<&Why> {
    fleet.why.as_ref()?.as_ref().ok()
}

fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
    why(fleet).iter().flat_map(|why| &why.candidates).map(row).collect()
}

fn row(candidate: &Candidate) -> Row {
    let level = match candidate.verdict.as_str() {
        "chosen" | "forbidden" | "costs-more" | "later-tier" | "standby" if candidate.moved.is_empty() => {
            Level::Normal
        }
        _ => Level::Warning,
    };
    let cells = vec![
        Cell::text(candidate.region.as_str()),
        Cell::optional(candidate.tier, |tier| Cell::number(f64::from(tier), 0)),
        Cell::number(candidate.cost_ms, 1),
        Cell::text(candidate.verdict_shown()).at(level),
    ];
    Row::new(candidate.region.as_str(), cells).in_region(candidate.region.as_str())
}

/// Returns a summary of the decision in one line, or the error.
fn decision(fleet: &Fleet) -> String {
    match &fleet.why {
        None => "type :why TENANT [ADDRESS] [PATH] [NODE]".to_owned(),
        Some(Err(error)) => error.to_string(),
        Some(Ok(why)) => {
            let Why { tenant, path, edge, client_country, region, reason, .. } = why;
            let via = why.via().map_or_else(String::new, |via| format!(" via {via}"));
            let outcome = match (region, reason) {
                (Some(region), _) if *region == why.edge_region => "served there".to_owned(),
                (Some(region), _) => format!("relayed to {region}{via}"),
                (None, None) => "answered there".to_owned(),
                (None, Some(reason)) => format!("refused: {reason}"),
            };
            let client = match client_country.as_str() {
                "not-asked" => String::new(),
                "unknown" => ", from an unknown country".to_owned(),
                country => format!(", from {country}"),
            };
            let plan = why.plan.as_ref().map_or_else(String::new, |plan| format!("; plan {plan}"));
            let budgets = why.budgets.iter().map(budget).collect::<Vec<_>>().concat();
            let sharing = why.shared_pool.as_ref().map_or_else(String::new, |sharing| format!("; {sharing}"));
            let primary = why.stages.iter().find(|stage| stage.stage == "primary");
            let primary = primary.map_or_else(String::new, |stage| format!("; primary {}", stage.detail));
            format!("{tenant} {path} at {edge}{client}: {outcome}{primary}{plan}{budgets}{sharing}")
        }
    }
}

/// Names a budget, with what is left of it.
fn budget(budget: &Budget) -> String {
    let left = budget.left_shown().map_or_else(String::new, |left| format!(" ({left})"));
    format!("; budget {}{left}", budget.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_names_the_plan_and_what_is_left_of_a_quota() {
        let quota = Budget { name: "monthly".to_owned(), remaining: Some(7), ..Budget::default() };
        let why: Why = serde_json::from_value(json!({
            "edge": "eu-1", "edge_region": "eu", "tenant": "acme", "path": "/", "client_country": "not-asked",
            "decision": "respond", "record_here": true, "candidates": [], "plan": "pro", "budgets": [quota],
        }))
        .unwrap();
        let fleet = Fleet { why: Some(Ok(why)), ..Fleet::default() };
        assert_eq!(decision(&fleet), "acme / at eu-1: answered there; plan pro; budget monthly (7 left)");
    }
}
