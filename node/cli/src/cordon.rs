//! `graticule cordon` and `graticule uncordon`: take traffic away from running nodes, and give it back.

use std::time::Duration;

use graticule_node_api::{DrainQuery, Drained, Forecast, ForecastQuery, Node, client};

use super::client::{Caller, block_on, call_as};
use super::confirmation::Confirmation;
use super::drain::{query, report};
use super::output::{print, print_error, print_json};
use super::{AdminOptions, Failure};

/// Take traffic away from a node or a region, which keeps running.
#[derive(Debug, clap::Args)]
pub(super) struct CordonOptions {
    #[command(flatten)]
    nodes: UncordonOptions,
    /// Try again, up to 30 times, while live nodes cannot confirm the cordon
    #[arg(long)]
    wait: bool,
    /// Only print what would happen
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
}

/// Select a node or a region.
#[derive(Debug, clap::Args)]
pub(super) struct UncordonOptions {
    /// A node, or a region with its present and future nodes [default: the node at the first address of --admin]
    #[arg(value_name = "NODE|REGION")]
    target: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    admin: AdminOptions,
}

pub(super) fn cordon(options: &CordonOptions) -> Result<(), Failure> {
    let UncordonOptions { target, confirmation, admin } = &options.nodes;
    let caller = admin.about(target.as_deref())?;
    block_on(async {
        let query = query(caller, target.as_deref()).await?;
        let forecast = forecast(caller, &query).await;
        if options.dry_run {
            if admin.json {
                return print_json(&forecast?);
            }
            print(consequences(forecast?));
            return Ok(());
        }
        let mut results = call_as(caller, &client::cordon(&query)).await?;
        for _ in 0..RETRIES_MAX {
            if !options.wait || results.iter().all(|result| result.error.is_none()) {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            results = call_as(caller, &client::cordon(&query)).await?;
        }
        // The cordon holds even if its consequences are unknown.
        if let Ok(forecast) = forecast {
            print_error(consequences(forecast));
        }
        report(&results, *confirmation, admin.json)
    })?
}

pub(super) fn uncordon(
    UncordonOptions { target, confirmation, admin }: &UncordonOptions,
) -> Result<(), Failure> {
    let caller = admin.about(target.as_deref())?;
    let results = block_on(async {
        match query(caller, target.as_deref()).await {
            Ok(query) => call_as(caller, &client::uncordon(&query)).await,
            Err(failure) => uncordon_forgotten(caller, target.as_deref()).await.ok_or(failure),
        }
    })??;
    report(&results, *confirmation, admin.json)
}

/// Lifts the cordon of a node that has left or was forgotten, and is no longer listed.
async fn uncordon_forgotten(caller: Caller<'_>, target: Option<&str>) -> Option<Vec<Drained>> {
    let name = target?.parse().ok()?;
    if call_as(caller, &client::nodes()).await.ok()?.iter().any(|node| node.name == name) {
        return None;
    }
    call_as(caller, &client::uncordon(&DrainQuery { node: Some(name), region: None })).await.ok()
}

/// Returns the forecast for a fleet without the selected nodes and those that are cordoned already.
async fn forecast(caller: Caller<'_>, query: &DrainQuery) -> Result<Forecast, Failure> {
    let is_selected = |node: &Node| match (&query.node, &query.region) {
        (Some(name), _) => node.name == *name,
        (None, Some(region)) => node.region == *region,
        (None, None) => node.this,
    };
    let nodes = call_as(caller, &client::nodes()).await?;
    let absent = nodes.iter().filter(|node| node.alive && (node.cordoned || is_selected(node)));
    let names: Vec<_> = absent.map(|node| node.name.as_str()).collect();
    call_as(caller, &client::forecast(&ForecastQuery { nodes: Some(names.join(",")), regions: None })).await
}

/// Describes a forecast for a cordon, which still serves the tenants that a drain would refuse.
fn consequences(mut forecast: Forecast) -> String {
    let mut lines = Vec::new();
    if forecast.refused_count > 0 {
        let tenants = forecast.refused_tenants();
        lines.push(format!(
            "warning: cordoned nodes keep serving {tenants}: no other region may and can serve them"
        ));
        forecast.refused_count = 0;
    }
    for region in forecast.emptied.drain(..) {
        lines.push(format!(
            "warning: no node of {region} reports ready: DNS or load balancers must send its clients to another region"
        ));
    }
    lines.push("cordoned nodes keep running, and stay cordoned until `graticule uncordon`".to_owned());
    format!("{forecast}{}", lines.join("\n"))
}

const RETRIES_MAX: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
