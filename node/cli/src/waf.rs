//! `graticule waf`: the commands of the web application firewall.

use super::Failure;

mod config;
mod explain;
mod input;
mod install;
mod suggest;
mod trial;

#[derive(Debug, clap::Subcommand)]
pub(super) enum WafCommand {
    /// Install version 4 of the OWASP Core Rule Set, whose checksum is built in
    Install(install::InstallOptions),
    /// Write the configuration of the engine: nginx with the Core Rule Set
    Config(config::ConfigOptions),
    /// Show the rules and fields for which a request was refused; exit 1 if no node knows its id
    Explain(explain::ExplainOptions),
    /// Show the score, rules and fields of a request in a file; exit 1 if blocking would refuse it
    Test(trial::TestOptions),
    /// Propose exclusions from what detection mode has written to access logs
    Suggest(suggest::SuggestOptions),
}

pub(super) fn run(command: &WafCommand) -> Result<(), Failure> {
    match command {
        WafCommand::Install(options) => install::run(options),
        WafCommand::Config(options) => config::run(options),
        WafCommand::Explain(options) => explain::run(options),
        WafCommand::Test(options) => trial::run(options),
        WafCommand::Suggest(options) => suggest::run(options),
    }
}
