//! `graticule waf`: the commands of the web application firewall.

use super::Failure;

mod config;
mod input;
mod suggest;
mod trial;

#[derive(Debug, clap::Subcommand)]
pub(super) enum WafCommand {
    /// Write the configuration of the engine: nginx with the Core Rule Set
    Config(config::ConfigOptions),
    /// Show the score, rules and fields of a request in a file; exit 1 if blocking would refuse it
    Test(trial::TestOptions),
    /// Propose exclusions from what detection mode has written to access logs
    Suggest(suggest::SuggestOptions),
}

pub(super) fn run(command: &WafCommand) -> Result<(), Failure> {
    match command {
        WafCommand::Config(options) => config::run(options),
        WafCommand::Test(options) => trial::run(options),
        WafCommand::Suggest(options) => suggest::run(options),
    }
}
