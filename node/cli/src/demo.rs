//! `graticule demo`: a fleet of three regions on this machine, with real nodes, tunnels and network
//! delays.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_cli_common::stop_signal;
use graticule_gossip_core::RegionName;
use graticule_node_runtime::os::{Native, Os};
use graticule_node_runtime::task;
use tokio::net::TcpListener;

use crate::Failure;
use crate::client::block_on;
use crate::output::print;
use crate::run::input_closed;

mod backend;
mod commands;
mod files;
mod fleet;
mod incidents;
mod models;
mod overview;
mod plan;
mod portal;
mod ready_line;
mod repairs;
mod samples;
mod shop;
mod tour;
mod traffic;
mod websocket;

use incidents::Incident;
use portal::Portal;

/// Run a fleet of three regions on this machine, with backends and tenants, until Ctrl-C.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct DemoOptions {
    /// Nodes in each region
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=8))]
    pub(super) nodes_per_region: u16,
    /// Stop after this time, such as 30s, instead of at Ctrl-C
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds)]
    pub(super) for_time: Option<Duration>,
    /// Do not simulate the network delay between regions
    #[arg(long)]
    pub(super) no_wan_delay: bool,
    /// First of the consecutive ports to use; without it, free ports are chosen
    #[arg(long, value_name = "BASE", value_parser = clap::value_parser!(u16).range(1024..=60_000))]
    pub(super) port: Option<u16>,
    /// Send steady requests for every tenant to every region, also over WebSocket
    #[arg(long)]
    traffic: bool,
    /// Stage incidents, to find them with the console or alerts; deleting the printed file of one ends it; implies --traffic
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    incident: Vec<Incident>,
    /// Also show all nodes, tenants and backends, and commands for further features, such as rate limits and the portal
    #[arg(long, conflicts_with = "json")]
    all: bool,
    /// Print one line of JSON when ready, and nothing else
    #[arg(long)]
    pub(super) json: bool,
}

/// Run one backend of the demo.
#[derive(Debug, clap::Args)]
pub(super) struct BackendOptions {
    /// Region of the backend
    #[arg(long)]
    region: RegionName,
    /// Address to listen on
    #[arg(long)]
    listen: SocketAddr,
}

/// Runs the demo until Ctrl-C, or for the given time.
pub(super) fn run(options: &DemoOptions) -> Result<(), Failure> {
    // Every link between two nodes needs sockets. If the limit stays too low, opening them reports that.
    let _ = Native::raise_open_files_limit();
    block_on(demo(options))?
}

/// Runs one backend until standard input closes.
pub(super) fn run_backend(options: &BackendOptions) -> Result<(), Failure> {
    block_on(async {
        let failed = |error| Failure::with_cause(format!("backend at {}", options.listen), error);
        let listener = TcpListener::bind(options.listen).await.map_err(failed)?;
        print(listener.local_addr().map_err(failed)?);
        let region = options.region.to_string();
        let _serving = task::spawn("backend", async move {
            if let Err(error) = backend::run(listener, &region).await {
                tracing::error!(%error, "backend stopped");
            }
        });
        input_closed().await;
        Ok(())
    })?
}

async fn demo(options: &DemoOptions) -> Result<(), Failure> {
    let stop = stop_signal(&[]).map_err(|error| Failure::with_cause("cannot wait for signals", error))?;
    // The future owns the fleet, so dropping it ends the processes and removes the files.
    tokio::select! {
        ended = run_fleet(options) => ended,
        () = stop => Ok(()),
    }
}

/// Starts the fleet, describes it, and keeps it running for the given time.
async fn run_fleet(options: &DemoOptions) -> Result<(), Failure> {
    let fleet = fleet::Fleet::start(options).await;
    let mut fleet = fleet.map_err(|error| Failure::with_cause("cannot start the fleet", error))?;
    let _portal = if options.json {
        print(ready_line::json(&fleet));
        None
    } else if options.all {
        print(tour::introduction(&fleet));
        let portal = Portal::open(&fleet.nodes, plan::sign_in_port(&fleet.nodes, options.port)).await;
        let portal = portal.map_err(|error| Failure::with_cause("cannot open the portal", error))?;
        print(samples::full_table(&fleet).await?);
        portal.wait_for_contents().await;
        print(tour::suggestions(&fleet, &portal));
        Some(portal)
    } else {
        print(overview::screen(&fleet, &samples::short_table(&fleet).await?));
        None
    };
    let _clients = (options.traffic || !options.incident.is_empty())
        .then(|| traffic::start(&fleet.nodes, &fleet.incidents));
    tokio::select! {
        Err(error) = repairs::stage_and_repair(&mut fleet) => Err(Failure::with_cause("cannot stage the incident", error)),
        () = tokio::time::sleep(options.for_time.unwrap_or(Duration::MAX)) => Ok(()),
    }
}

/// Parses a duration such as `30s`, `5m` or `30`, which is in seconds.
fn seconds(text: &str) -> Result<Duration, String> {
    let (number, unit) = match text.strip_suffix('m') {
        Some(minutes) => (minutes, 60),
        None => (text.strip_suffix('s').unwrap_or(text), 1),
    };
    let number: u64 =
        number.parse().map_err(|_| format!("`{text}` is not a duration; expected one such as 30s or 5m"))?;
    Ok(Duration::from_secs(number.saturating_mul(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_their_units() {
        assert_eq!(seconds("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(seconds("2m"), Ok(Duration::from_mins(2)));
        assert_eq!(seconds("7"), Ok(Duration::from_secs(7)));
        assert!(seconds("soon").is_err());
    }
}
