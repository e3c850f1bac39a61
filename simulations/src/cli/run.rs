//! `graticule-sim run`: runs one scenario with one or many seeds.

use clap::value_parser;
use graticule_node_cli::output::Failure;

use super::seeds::{SEED_MAX, Seeds, run_all};
use super::show::ShowOptions;
use super::source;
use crate::outcome::World;
use crate::run::run as rehearse;
use crate::words::quoted;

/// Run a scenario in memory.
#[derive(Debug, clap::Args)]
pub(super) struct RunOptions {
    /// A scenario file, or the name of a scenario that comes with the program
    scenario: String,
    /// The seed; by default the scenario's own
    #[arg(long, conflicts_with = "seeds", value_parser = value_parser!(u64).range(..=SEED_MAX))]
    seed: Option<u64>,
    /// Many seeds, spread over the cores of this machine; the end is excluded: 1..101 runs seeds 1 to
    /// 100
    #[arg(long, value_name = "A..B", conflicts_with_all = ["report", "trace"])]
    seeds: Option<Seeds>,
    #[command(flatten)]
    shown: ShowOptions,
}

pub(super) fn run(options: &RunOptions) -> Result<(), Failure> {
    let scenario = source::scenario(&options.scenario)?;
    if let Some(seeds) = &options.seeds {
        let summaries = run_all(seeds, |seed| rehearse(&scenario, seed));
        let replay = format!("graticule-sim run {}", quoted(&options.scenario));
        return options.shown.show_seeds(&summaries, &replay);
    }
    let seed = options.seed.unwrap_or(scenario.seed);
    let mut outcome = rehearse(&scenario, seed).map_err(|error| {
        Failure::with_cause(format!("cannot run {} with seed {seed}", options.scenario), error)
    })?;
    outcome.again = World::Memory.command(&options.scenario, seed);
    options.shown.show(&outcome)
}
