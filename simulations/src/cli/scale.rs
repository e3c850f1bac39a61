//! `graticule-sim scale`: measures the cost and the convergence time of fleets of several sizes.

use clap::value_parser;
use graticule_node_cli::output::{Failure, print, print_error, print_json};

use super::seeds::SEED_MAX;
use crate::scale::{self, NODES_MAX, Survey};

/// Measure fleets of several sizes.
#[derive(Debug, clap::Args)]
pub(super) struct ScaleOptions {
    /// Numbers of nodes; one fleet is measured for each
    #[arg(long, value_name = "N,N,..", value_delimiter = ',', default_value = "9,50,200",
          value_parser = value_parser!(u16).range(3..=i64::from(NODES_MAX)))]
    nodes: Vec<u16>,
    /// The seed
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(..=SEED_MAX))]
    seed: u64,
    /// Print the scenario of one size instead of running it
    #[arg(long, conflicts_with = "json")]
    print: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(options: &ScaleOptions) -> Result<(), Failure> {
    if options.print {
        return print_scenario(&options.nodes);
    }
    let surveys = survey_all(options)?;
    if options.json {
        print_json(&surveys)?;
    }
    let findings: Vec<_> = surveys.iter().flat_map(|survey| &survey.findings).collect();
    if findings.is_empty() {
        return Ok(());
    }
    findings.iter().for_each(print_error);
    Err(Failure::Found)
}

fn print_scenario(sizes: &[u16]) -> Result<(), Failure> {
    let [nodes] = *sizes else {
        let message = "--print writes one scenario: specify a single size, such as `--nodes 40`";
        return Err(Failure::Failed(message.to_owned()));
    };
    print(scale::text(nodes).trim_end());
    Ok(())
}

/// Measures a fleet of each size. Without `--json`, prints each result as soon as it is known.
fn survey_all(options: &ScaleOptions) -> Result<Vec<Survey>, Failure> {
    let mut surveys = Vec::new();
    if !options.json {
        head();
    }
    for nodes in &options.nodes {
        let survey = scale::survey(*nodes, options.seed).map_err(|error| {
            Failure::with_cause(format!("cannot measure a fleet of {nodes} nodes"), error)
        })?;
        if !options.json {
            line(&survey);
        }
        surveys.push(survey);
    }
    Ok(surveys)
}

fn head() {
    print(
        "agreed: ms until all gossip views were equal, after the start and after a crash; spared: ms until no node",
    );
    print(
        "that used the crashed one would route to it; gossip, control: kB per second and node; datagrams: of control,",
    );
    print("per second and node; CPU: ms per second and node");
    print("");
    print(
        " nodes  regions  agreed (start)  spared  agreed (death)  gossip  control  datagrams    CPU  x real time",
    );
}

fn line(survey: &Survey) {
    let known = |ms: Option<u64>| ms.map_or_else(|| "-".to_owned(), |ms| ms.to_string());
    print(format_args!(
        "{:>6}  {:>7}  {:>14}  {:>6}  {:>14}  {:>6.1}  {:>7.1}  {:>9.0}  {:>5.1}  {:>11.1}",
        survey.nodes,
        survey.regions,
        survey.agreed_after_start_ms,
        known(survey.spared_after_death_ms),
        known(survey.agreed_after_death_ms),
        survey.gossip.bytes / 1_000.0,
        survey.control.bytes / 1_000.0,
        survey.control.messages,
        survey.node_cpu_ms,
        survey.times_real_time,
    ));
}
