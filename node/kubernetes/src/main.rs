//! The program `graticule-controller`.

mod admin;
mod bootstrap;
mod check;
mod cluster;
mod election;
mod health;
mod leader;
mod log;
mod publish;
mod queue;
mod repair_job;
mod run;
mod term;
#[cfg(test)]
mod testing;
mod watch;
mod writes;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use tracing_subscriber::EnvFilter;

/// Serves the Ingresses and Gateway API routes of a Kubernetes cluster with a Graticule fleet.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Watch the cluster, and publish its routes as tenants
    Run(Box<run::Options>),
    /// Say what each Ingress and route would lose if this controller served it
    Check(check::Options),
    /// Create the missing keys of a Helm release, and begin its history; the chart runs this as a Job
    Bootstrap(bootstrap::Options),
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Arguments = graticule_cli_common::help::parse(program());
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(LOG_FILTER));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| log::EscapedStderr).init();
    // It fails only if there is one already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let result = match arguments.command {
        Command::Run(options) => run::run(*options).await,
        Command::Check(options) => check::run(options).await,
        Command::Bootstrap(options) => bootstrap::run(options).await,
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

/// Returns the description of all commands and flags.
fn program() -> clap::Command {
    graticule_cli_common::help::documented(Arguments::command(), EXAMPLES)
}

const EXAMPLES: &str = include_str!("examples.txt");

/// The libraries repeat failures that the controller reports itself.
const LOG_FILTER: &str = "warn,graticule_controller=info,kube_client=off,kube_runtime=off";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_valid_examples() {
        assert_eq!(graticule_cli_common::help::faults(&program(), EXAMPLES), [""; 0]);
    }
}
