//! `graticule-sim fuzz`: runs faults generated from a seed.

use clap::value_parser;
use graticule_node_cli::output::{Failure, print};

use super::seeds::{SEED_MAX, Seeds, run_all};
use super::show::ShowOptions;
use crate::generated;
use crate::run::run as rehearse;

/// Run generated faults over a fleet of nine nodes.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct FuzzOptions {
    /// One seed
    #[arg(long, default_value_t = 1, conflicts_with = "seeds", value_parser = value_parser!(u64).range(..=SEED_MAX))]
    seed: u64,
    /// Many seeds, spread over the cores of this machine; the end is excluded: 1..201 runs seeds 1 to
    /// 200
    #[arg(long, value_name = "A..B", conflicts_with_all = ["report", "trace", "print"])]
    seeds: Option<Seeds>,
    /// Print the scenario instead of running it, for example to add it to simulations/regressions
    #[arg(long, conflicts_with_all = ["report", "trace", "json"])]
    print: bool,
    /// Change a document of a fleet with a history, and let faults interrupt the rollout
    #[arg(long)]
    history: bool,
    /// Overload a strict budget, and check that no fault lets the fleet exceed it
    #[arg(long, conflicts_with = "history")]
    budget: bool,
    /// Rotate keys, stop an issuer for an hour and tighten access rules, on two nodes
    #[arg(long, conflicts_with_all = ["history", "budget"])]
    consumers: bool,
    /// Hold and move a tenant's primary, and let faults interrupt that
    #[arg(long, conflicts_with_all = ["history", "budget", "consumers"])]
    moves: bool,
    #[command(flatten)]
    shown: ShowOptions,
}

/// A kind of generated scenarios.
struct Generator {
    /// Returns the scenario of a seed.
    text: fn(u64) -> String,
    /// The command that selects this kind.
    command: &'static str,
}

impl FuzzOptions {
    fn generator(&self) -> Generator {
        if self.history {
            Generator { text: generated::text_with_history, command: "graticule-sim fuzz --history" }
        } else if self.budget {
            Generator { text: generated::text_with_budget, command: "graticule-sim fuzz --budget" }
        } else if self.consumers {
            Generator { text: generated::text_with_consumers, command: "graticule-sim fuzz --consumers" }
        } else if self.moves {
            Generator { text: generated::text_with_moves, command: "graticule-sim fuzz --moves" }
        } else {
            Generator { text: generated::text, command: "graticule-sim fuzz" }
        }
    }
}

pub(super) fn run(options: &FuzzOptions) -> Result<(), Failure> {
    let Generator { text, command } = options.generator();
    let scenario = |seed| generated::parse(seed, text(seed));
    if options.print {
        print(text(options.seed).trim_end());
        return Ok(());
    }
    if let Some(seeds) = &options.seeds {
        let summaries = run_all(seeds, |seed| rehearse(&scenario(seed)?, seed));
        return options.shown.show_seeds(&summaries, command);
    }
    let failed =
        |error| Failure::with_cause(format!("cannot run generated faults of seed {}", options.seed), error);
    let outcome = scenario(options.seed).and_then(|scenario| rehearse(&scenario, options.seed));
    let mut outcome = outcome.map_err(failed)?;
    outcome.again = format!("{command} --seed {}", options.seed);
    options.shown.show(&outcome)
}
