//! `graticule why`: explains where a request would go, and why not elsewhere.

use std::net::IpAddr;

use graticule_gossip_core::NodeName;
use graticule_node_api::{Why, WhyQuery, client};

use super::client::{block_on, call_as};
use super::output::{print, print_json, table};
use super::{AdminOptions, Failure, budget};

/// Explain where a request would go, without sending one.
#[derive(Debug, clap::Args)]
pub(super) struct WhyOptions {
    /// The tenant's id
    #[arg(long, value_name = "ID")]
    tenant: String,
    /// The client's address
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<IpAddr>,
    /// The node that would hold the client's connection
    #[arg(long, value_name = "NODE")]
    edge: Option<NodeName>,
    /// The request's path
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    #[command(flatten)]
    admin: AdminOptions,
}

pub(super) fn run(options: WhyOptions) -> Result<(), Failure> {
    let WhyOptions { tenant, ip, edge, path, admin } = options;
    let query = WhyQuery { tenant, ip, edge, path };
    let why = block_on(call_as(admin.at(), &client::why(&query)))??;
    if admin.json {
        return print_json(&why);
    }
    print(explain(&why));
    Ok(())
}

/// Describes a decision in sentences and a table.
pub(crate) fn explain(why: &Why) -> String {
    let outcome = match (&why.region, &why.reason) {
        (Some(region), _) if *region == why.edge_region => format!("served here, in {region}"),
        (Some(region), _) => format!("relayed to {region}"),
        (None, Some(reason)) => format!("refused: {reason} (status {})", why.status.unwrap_or_default()),
        (None, None) => "refused".to_owned(),
    };
    let country = match why.client_country.as_str() {
        "not-asked" => "no rule asks for the client's country".to_owned(),
        "unknown" => "the client's country is unknown".to_owned(),
        country => format!("the client is in {country}"),
    };
    let record = if why.record_here { "may" } else { "may not" };
    let row = |candidate: &graticule_node_api::Candidate| {
        vec![
            candidate.region.to_string(),
            candidate.tier.map_or_else(|| "-".to_owned(), |tier| (tier + 1).to_string()),
            format!("{:.1}", candidate.cost_ms),
            candidate.verdict.clone(),
        ]
    };
    let rows: Vec<_> = why.candidates.iter().map(row).collect();
    let budgets = if why.budgets.is_empty() {
        String::new()
    } else {
        let warning = why.budgets.iter().find_map(|budget| Some(format!("\nwarning: {}", budget.warning()?)));
        format!(
            "\n\nbudgets at this edge, which may reject the request:\n{}{}",
            budget::totals(&why.budgets),
            warning.unwrap_or_default()
        )
    };
    format!(
        "{} {} at {} ({}): {outcome}\n{country}; {} {record} record the request\n\n{}{budgets}",
        why.tenant,
        why.path,
        why.edge,
        why.edge_region,
        why.edge,
        table(&["REGION", "TIER", "COST MS", "VERDICT"], &rows)
    )
}
