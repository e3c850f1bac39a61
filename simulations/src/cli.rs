//! The command line of `graticule-sim`.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;

mod check;
mod copy;
mod fuzz;
mod list;
mod live;
mod rehearse;
mod run;
mod scale;
mod seeds;
mod show;
mod source;

use graticule_node_cli::output::{self, Failure};

/// Simulates failures with the production node in a deterministic environment.
#[derive(Debug, Parser)]
#[command(name = "graticule-sim", version, arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Lose and cut off each region of your own fleet; exit 1 if a tenant has no failover
    Rehearse(rehearse::RehearseOptions),
    /// Run a scenario in memory; exit 1 if an objective was missed or an invariant violated
    Run(run::RunOptions),
    /// Run a scenario with real processes on this machine; exit 1 as `run` does
    Live(live::LiveOptions),
    #[command(hide = true)]
    Child(live::ChildOptions),
    #[command(hide = true)]
    Tidy(live::TidyOptions),
    /// Run generated faults over a fleet of nine nodes; exit 1 as `run` does
    Fuzz(fuzz::FuzzOptions),
    /// Measure fleets of several sizes; exit 1 as `run` does
    Scale(scale::ScaleOptions),
    /// Show the scenarios that come with this program
    List(list::ListOptions),
    /// Print a scenario that comes with this program
    Show(copy::CopyOptions),
    /// Print the JSON schema of scenarios, for editors
    Schema,
    /// Check scenario files; exit 1 with every error's line and column
    Check(check::CheckOptions),
    /// Write shell completions to standard output
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let Arguments { command } = graticule_cli_common::help::parse(program());
    let mut status = ExitCode::SUCCESS;
    let failure = output::result("graticule-sim", dispatch(command, &mut status));
    if failure == ExitCode::SUCCESS { status } else { failure }
}

/// Returns the description of all commands and flags.
fn program() -> clap::Command {
    graticule_cli_common::help::documented(Arguments::command(), EXAMPLES)
}

/// Runs a command. One that has more exit statuses than [`Failure`] sets `status`.
fn dispatch(command: Command, status: &mut ExitCode) -> Result<(), Failure> {
    match command {
        Command::Rehearse(options) => rehearse::run(&options).map(|code| *status = code.into()),
        Command::Run(options) => run::run(&options),
        Command::Live(options) => live::run(&options),
        Command::Child(options) => live::become_child(&options),
        Command::Tidy(options) => live::tidy(&options),
        Command::Fuzz(options) => fuzz::run(&options),
        Command::Scale(options) => scale::run(&options),
        Command::List(options) => list::run(&options),
        Command::Show(options) => copy::scenario(&options),
        Command::Schema => {
            copy::schema();
            Ok(())
        }
        Command::Check(options) => check::run(&options),
        Command::Completions { shell } => {
            // Generates into memory first, because the generator panics if its reader has closed the
            // pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut program(), "graticule-sim", &mut script);
            output::print(String::from_utf8_lossy(&script).trim_end());
            Ok(())
        }
    }
}

const EXAMPLES: &str = include_str!("cli/examples.txt");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_valid_examples() {
        assert_eq!(graticule_cli_common::help::faults(&program(), EXAMPLES), [""; 0]);
    }
}
