//! `graticule drain` and `graticule undrain`: shut down nodes gracefully, or cancel that.

use graticule_node_api::{CopyCheck, CopyStep, DrainQuery, Drained, Forecast, ForecastQuery, Tenant, client};

use super::client::{Caller, block_on, call_as};
use super::confirmation::Confirmation;
use super::output::{is_confirmed, is_interactive, listed, print, print_error, print_json, table};
use super::status::advice_on_primaries;
use super::{AdminOptions, Failure};

mod wait;

/// Shut down a node, or all nodes of a region, without losing a request.
#[derive(Debug, clap::Args)]
pub(super) struct DrainOptions {
    #[command(flatten)]
    nodes: UndrainOptions,
    /// Wait until the nodes have left
    #[arg(long)]
    wait: bool,
    /// Only print what would happen
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// At a terminal, do not ask before the last node of a tenant ends
    #[arg(long, short)]
    yes: bool,
}

/// Select nodes to shut down or to keep running.
#[derive(Debug, clap::Args)]
pub(super) struct UndrainOptions {
    /// A node, or a region for all its live nodes [default: the node at the first address of --admin]
    #[arg(value_name = "NODE|REGION")]
    target: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    admin: AdminOptions,
}

/// Drains the selected nodes.
pub(super) fn drain(options: &DrainOptions) -> Result<(), Failure> {
    if options.dry_run {
        return predict(&options.nodes);
    }
    let UndrainOptions { target, confirmation, admin } = &options.nodes;
    let caller = admin.about(target.as_deref())?;
    let query = block_on(query(caller, target.as_deref()))??;
    // The nodes are drained even if the consequences are unknown.
    let Consequences { texts, refused, mut copies } = block_on(consequences(caller, &query, options.wait))?;
    if let Some(tenants) = refused
        && !options.yes
        && is_interactive()
    {
        ask(&tenants)?;
    }
    let results = block_on(call_as(caller, &client::drain(&query)))??;
    texts.iter().for_each(print_error);
    report(&results, *confirmation, admin.json)?;
    if options.wait {
        let confirmed = results.into_iter().filter(|result| result.unconfirmed().is_none());
        let nodes: Vec<_> = confirmed.map(|result| result.node).collect();
        // A node without copies exits without waiting to be asked.
        let copied = if copies.as_ref().is_ok_and(Vec::is_empty) { Vec::new() } else { nodes.clone() };
        let ((), last) = block_on(async {
            tokio::try_join!(wait::until_left(admin.at(), nodes), wait::until_handed_over(admin.at(), copied))
        })??;
        for check in &last {
            print_error(&check.summary);
        }
        copies = Ok(last);
    }
    require_whole(&copies.map_err(unknown_copies)?)
}

/// Describes the failure of a call that should have checked the copies of draining nodes.
fn unknown_copies(failure: Failure) -> Failure {
    let Failure::Failed(cause) = failure else { return failure };
    Failure::with_cause(
        "the drain goes on, but keep the disks: it is unknown whether their copies are whole",
        cause,
    )
}

/// Fails if a copy is not whole, although it could be.
fn require_whole(copies: &[CopyCheck]) -> Result<(), Failure> {
    let behind: Vec<_> =
        copies.iter().filter(|check| check.is_behind).map(|check| check.node.as_str()).collect();
    if behind.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "other nodes may lack records of {}; keep the disks, start those nodes if they have stopped, and repeat the command",
        listed(&behind)
    )))
}

/// Cancels the drain of the selected nodes.
pub(super) fn undrain(
    UndrainOptions { target, confirmation, admin }: &UndrainOptions,
) -> Result<(), Failure> {
    let caller = admin.about(target.as_deref())?;
    let query = block_on(query(caller, target.as_deref()))??;
    report(&block_on(call_as(caller, &client::undrain(&query)))??, *confirmation, admin.json)
}

/// Fails unless the operator agrees that requests of `tenants` will be refused.
fn ask(tenants: &str) -> Result<(), Failure> {
    let question = format!(
        "this ends the last node that may and can serve {tenants}: their requests will be refused, and no command can \
         start a node again; type `yes` to go on, or use --yes:"
    );
    if is_confirmed(&question)? {
        return Ok(());
    }
    Err(Failure::with_cause(
        "nothing was drained",
        "`graticule cordon` moves traffic away and keeps such tenants served",
    ))
}

/// Prints the consequences of a drain.
fn predict(options: &UndrainOptions) -> Result<(), Failure> {
    let admin = options.admin.about(options.target.as_deref())?;
    let forecast = block_on(async {
        let query = query(admin, options.target.as_deref()).await?;
        call_as(admin, &client::forecast(&forecast_query(&query, CopyStep::Check))).await
    })??;
    if options.admin.json {
        print_json(&forecast)?;
        return require_whole(&forecast.copies);
    }
    let effects = Forecast { copies: Vec::new(), ..forecast.clone() }.to_string();
    print(if effects.is_empty() { "nothing else changes" } else { effects.trim_end() });
    forecast.copies.iter().for_each(|check| print(&check.summary));
    block_on(advice_on_primaries(admin, &forecast))?.iter().for_each(print);
    require_whole(&forecast.copies)
}

fn forecast_query(query: &DrainQuery, copies: CopyStep) -> ForecastQuery {
    ForecastQuery {
        nodes: query.node.as_ref().map(ToString::to_string),
        regions: query.region.as_ref().map(ToString::to_string),
        copies: Some(copies),
    }
}

/// Prints the results with their warnings. Fails if one of them is an error, or lacks a required confirmation.
pub(super) fn report(results: &[Drained], confirmation: Confirmation, json: bool) -> Result<(), Failure> {
    for warning in results.iter().filter_map(|result| result.warning.as_ref()) {
        print_error(format_args!("warning: {warning}"));
    }
    if json {
        print_json(&results)?;
    } else {
        print(results_table(results));
    }
    confirmation.check(results.iter().all(|result| result.unconfirmed().is_none()))?;
    if results.iter().any(|result| result.error.is_some()) { Err(Failure::Found) } else { Ok(()) }
}

/// What a drain would cause.
struct Consequences {
    /// A text for each kind.
    texts: Vec<String>,
    /// The first tenants that would lose their last node, if there are any.
    refused: Option<String>,
    copies: Result<Vec<CopyCheck>, Failure>,
}

async fn consequences(admin: Caller<'_>, query: &DrainQuery, waits: bool) -> Consequences {
    let tenants = if query.region.is_some() { call_as(admin, &client::tenants()).await.ok() } else { None };
    let tenants = tenants.unwrap_or_default();
    let warning = stranded(query, &tenants);
    // A forecast that fails must not prevent the drain.
    let (copies, forecast) =
        match call_as(admin, &client::forecast(&forecast_query(query, CopyStep::Complete))).await {
            Ok(forecast) => (Ok(forecast.copies.clone()), Some(forecast)),
            Err(failure) => (Err(failure), None),
        };
    let refused = match &forecast {
        Some(forecast) if forecast.refused_count > 0 => Some(forecast.refused_tenants()),
        _ => only_served_by(query, &tenants),
    };
    let advice = match &forecast {
        Some(forecast) => advice_on_primaries(admin, forecast).await,
        None => Vec::new(),
    };
    let forecast = forecast.map(|forecast| Forecast {
        // Warnings cover the rest.
        refused_count: if warning.is_some() { 0 } else { forecast.refused_count },
        emptied: Vec::new(),
        endangered_majority: None,
        // The result of the hand-over follows.
        copies: if waits { Vec::new() } else { forecast.copies },
        ..forecast
    });
    let forecast = forecast.map(|forecast| forecast.to_string().trim_end().to_owned());
    Consequences {
        texts: forecast.into_iter().filter(|text| !text.is_empty()).chain(warning).chain(advice).collect(),
        refused,
        copies,
    }
}

/// Finds out whether the target is a node or a region, which the admin API must be given.
pub(super) async fn query(caller: Caller<'_>, target: Option<&str>) -> Result<DrainQuery, Failure> {
    let Some(target) = target else { return Ok(DrainQuery::default()) };
    let node = call_as(caller, &client::nodes()).await?.into_iter().map(|node| node.name);
    let node = node.into_iter().find(|node| node.as_str() == target);
    let region = call_as(caller, &client::regions()).await?.into_iter().map(|region| region.name);
    let region = region.into_iter().find(|region| region.as_str() == target);
    match (node, region) {
        (Some(_), Some(_)) => Err(Failure::Failed(format!(
            "`{target}` is both a node and a region; rename one of them, or use the admin API, which takes `node=` or `region=`"
        ))),
        (None, None) => Err(Failure::Failed(format!(
            "{caller} knows no node or region `{target}`; run `graticule status` to list the known ones",
        ))),
        (node, region) => Ok(DrainQuery { node, region }),
    }
}

/// Returns a warning if draining a region leaves tenants without a region that may and can serve them.
fn stranded(query: &DrainQuery, tenants: &[Tenant]) -> Option<String> {
    let region = query.region.as_ref()?;
    let named = only_served_by(query, tenants)?;
    Some(format!(
        "warning: only `{region}` may and can serve {named}: their requests are refused from now on\n  help: \
         run `graticule undrain {region}` to cancel this while its nodes are still running"
    ))
}

/// Lists the first tenants that only the region of `query` may and can serve.
fn only_served_by(query: &DrainQuery, tenants: &[Tenant]) -> Option<String> {
    let region = query.region.as_ref()?;
    let serves = |tenant: &Tenant| {
        let mut able = tenant.tiers.iter().flatten().filter(|able| tenant.pools.contains(able)).peekable();
        able.peek().is_some() && able.all(|able| able == region)
            || tenant.placement.as_ref().is_some_and(|placement| placement.region == region.as_str())
    };
    let stranded: Vec<&str> =
        tenants.iter().filter(|tenant| serves(tenant)).map(|tenant| tenant.id.as_str()).collect();
    (!stranded.is_empty()).then(|| listed(&stranded))
}

fn results_table(results: &[Drained]) -> String {
    let row = |result: &Drained| {
        let stage = result.stage.clone().unwrap_or_else(|| "-".to_owned());
        vec![result.node.to_string(), stage, result.error.clone().unwrap_or_default()]
    };
    let rows: Vec<_> = results.iter().map(row).collect();
    table(&["NODE", "STAGE", "ERROR"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(id: &str, tiers: &[&[&str]], pools: &[&str]) -> Tenant {
        let regions = |names: &[&str]| names.iter().map(|name| name.parse().unwrap()).collect();
        Tenant {
            shared_pool: None,
            placement: None,
            id: id.to_owned(),
            life: None,
            version: 1,
            kept: false,
            plan: None,
            suspended: false,
            claims: Vec::new(),
            tiers: tiers.iter().map(|tier| regions(tier)).collect(),
            receive: "any".to_owned(),
            pools: regions(pools),
        }
    }

    fn draining(region: &str) -> DrainQuery {
        DrainQuery { node: None, region: Some(region.parse().unwrap()) }
    }

    #[test]
    fn warning_lists_tenants_without_another_region() {
        let tenants = [
            tenant("here", &[&["eu"]], &["eu"]),
            tenant("forbidden-elsewhere", &[&["eu"]], &["eu", "us"]),
            tenant("no-pool-elsewhere", &[&["eu"], &["us"]], &["eu"]),
            tenant("falls-back", &[&["eu"], &["us"]], &["eu", "us"]),
            tenant("there", &[&["us"]], &["us"]),
            tenant("nowhere", &[&["eu"]], &[]),
        ];
        let warning = stranded(&draining("eu"), &tenants).unwrap();
        assert!(
            warning.starts_with(
                "warning: only `eu` may and can serve here, forbidden-elsewhere, no-pool-elsewhere: "
            ),
            "{warning}"
        );
        assert_eq!(stranded(&draining("asia"), &tenants), None);
        assert_eq!(stranded(&DrainQuery::default(), &tenants), None);
    }

    #[test]
    fn unknown_copies_fail_with_their_cause() {
        let Failure::Failed(message) = unknown_copies(Failure::Failed("no answer".to_owned())) else {
            panic!("it has no message");
        };
        assert!(message.contains("keep the disks") && message.contains("no answer"), "{message}");
    }

    #[test]
    fn warning_lists_limited_number_of_tenants() {
        let tenants: Vec<Tenant> =
            (10..25).map(|at| tenant(&format!("t{at}"), &[&["eu"]], &["eu"])).collect();
        let warning = stranded(&draining("eu"), &tenants).unwrap();
        assert!(warning.contains(", t19 and 5 more: ") && !warning.contains("t20"), "{warning}");
    }
}
