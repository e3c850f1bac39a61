//! The command line interface.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use graticule_cli_common::input;
use graticule_node_config::config::NodeConfig;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;

mod acme_accounts;
mod apply;
mod budget;
mod ca;
mod check;
pub mod client;
mod confirmation;
mod consumer;
mod cordon;
mod debug;
mod demo;
mod domains;
mod drain;
mod drift;
mod environment;
mod erasure;
mod evidence;
mod export_base;
mod forget;
mod help;
mod history;
mod init;
mod invitation;
mod invite;
mod join;
mod local_documents;
mod managed;
mod managed_files;
mod mesh_address;
mod new_files;
mod openapi;
pub mod output;
mod plan;
mod publication;
mod published;
mod purge;
mod ready;
mod recovery;
pub mod remote;
mod requests;
mod revoked_keys;
mod rollback;
pub mod run;
mod same_tenant;
mod schema;
mod serve;
mod signer;
mod signing;
mod snapshot;
mod status;
mod tenant;
mod tenant_flag;
mod texts;
mod token;
mod usage;
mod verify;
mod voter;
mod waf;
mod webhooks;
mod why;

use client::{AdminAccess, Caller};
use output::Failure;

/// An edge-distributed, geo-aware gateway mesh.
#[derive(Debug, Parser)]
#[command(name = "graticule", version = VERSION.as_str(), arg_required_else_help = true)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a fleet of three regions on this machine, with backends and tenants, until Ctrl-C
    Demo(demo::DemoOptions),
    /// Run one node
    Node(run::NodeOptions),
    /// Serve an app with HTTPS from this machine, with automatic certificates
    Serve(serve::ServeOptions),
    /// Check documents or a node's configuration; exit 1 with every error's line and column
    Check(check::CheckOptions),
    /// Print the JSON Schema of a kind of file, for editors
    Schema(schema::SchemaOptions),
    /// Import the OpenAPI description of an API
    #[command(subcommand)]
    Openapi(openapi::OpenApiCommand),
    /// Write starter documents and a node's configuration
    Init(init::InitOptions),
    /// Write the secret with which a machine begins or joins a fleet to standard output
    Invite(invite::InviteOptions),
    /// Set up a node from an invitation, and start it as a service
    Join(join::JoinOptions),
    /// Create certificates for the mesh
    Ca(ca::CaOptions),
    /// Show the fleet as one node sees it
    Status(status::StatusOptions),
    /// Check that a node is ready for requests, apart from a cordon; exit 1 if not
    Ready(AdminOptions),
    /// Explain where a request would go, without sending one
    Why(why::WhyOptions),
    /// Find recent requests in the whole fleet, and show what happened to them
    Requests(requests::RequestsOptions),
    /// Show demand, use and shares of budgets
    Budget(budget::BudgetOptions),
    /// Show the hosts of tenants with their DNS records and certificates, or renew one
    Domains(domains::DomainsOptions),
    /// Remove responses of a tenant from the caches of all nodes
    Purge(purge::PurgeOptions),
    /// Set up, test and tune the web application firewall
    #[command(subcommand)]
    Waf(waf::WafCommand),
    /// Show requests and bytes by tenant and consumer, or export them for billing
    Usage(usage::UsageOptions),
    /// Collect and verify signed evidence of where a tenant's requests were handled
    #[command(subcommand)]
    Evidence(evidence::EvidenceCommand),
    /// Show how a node delivers events, or send a test event
    Webhooks(webhooks::WebhooksOptions),
    /// Write a tar file for a bug report, without secrets or requests; exit 1 if it lacks something
    Debug(debug::DebugOptions),
    /// Shut down a node, or all nodes of a region, without losing a request
    Drain(drain::DrainOptions),
    /// Cancel a shutdown while the node is still running
    Undrain(drain::UndrainOptions),
    /// Take traffic away from a node or a region, which keeps running
    Cordon(cordon::CordonOptions),
    /// Give traffic back to a cordoned node or region
    Uncordon(cordon::UncordonOptions),
    /// Stop waiting for nodes that are gone for good
    Forget(forget::ForgetOptions),
    /// Create keys for signing documents
    Signer(signer::SignerOptions),
    /// Begin, show and roll back the history of the fleet's documents
    History(history::HistoryOptions),
    /// Save, inspect, list and restore backups of the replicated state
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// Manage the nodes that decide about changes of documents
    Voter(voter::VoterOptions),
    /// Show what would change if documents were published
    Plan(apply::PlanOptions),
    /// Publish a directory of documents or single files to the fleet, and follow the rollout
    Apply(apply::ApplyOptions),
    /// Check that the fleet uses the documents of a directory; exit 1 if not
    Verify(verify::VerifyOptions),
    /// Sign up, change, suspend and remove tenants, and issue their keys
    #[command(subcommand)]
    Tenant(Box<tenant::TenantCommand>),
    /// Generate API keys for the consumers of tenants
    #[command(subcommand)]
    Consumer(consumer::ConsumerCommand),
    /// Generate a token for the admin API
    Token(token::TokenOptions),
    /// Write shell completions to standard output
    Completions {
        /// The shell
        shell: Shell,
    },
    /// A backend of the demo
    #[command(hide = true)]
    DemoBackend(demo::BackendOptions),
}

/// The admin APIs that a command calls, and the form of its output.
#[derive(Debug, clap::Args)]
struct AdminOptions {
    #[command(flatten)]
    access: AdminAccess,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl AdminOptions {
    /// Returns a caller for commands about the fleet, which any node can serve.
    fn at(&self) -> Caller<'_> {
        self.access.at()
    }

    /// Returns a caller for a command about `target`, or without one, about the node that it calls.
    fn about(&self, target: Option<&str>) -> Result<Caller<'_>, Failure> {
        match target {
            Some(_) => Ok(self.at()),
            None => self.access.at_named_node("name the node or a region, or give its address with --admin"),
        }
    }
}

/// What commands need of the wiring of a node. The program supplies it, because it depends on this crate.
#[derive(Debug, Clone, Copy)]
pub struct Wiring {
    /// Runs a node until it has left or is stopped.
    pub run_node: fn(run::NodeOptions) -> Result<(), Failure>,
    /// Returns the faults of the files that a configuration names.
    pub faults: fn(&World, &NodeConfig) -> Vec<Diagnostic>,
}

#[cfg(test)]
impl Wiring {
    /// For the tests of commands that get to no node.
    const UNUSED: Self =
        Self { run_node: |_| panic!("a node was started"), faults: |_, _| panic!("files were checked") };
}

/// Runs the command in the command line.
pub fn main(wiring: Wiring) -> ExitCode {
    output::result("graticule", execute(std::env::args_os(), wiring))
}

/// Runs a command line that begins with the program's name. Exits if it is invalid, or asks for help.
pub fn execute(
    arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    wiring: Wiring,
) -> Result<(), Failure> {
    dispatch(parse(arguments).unwrap_or_else(|error| error.exit()), wiring)
}

fn parse(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Command, clap::Error> {
    let mut program = program();
    let arguments = tenant_flag::as_positional(&program, arguments.into_iter().map(Into::into).collect());
    let matches = program.try_get_matches_from_mut(arguments)?;
    Ok(Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut program))?.command)
}

/// Returns the description of all commands and flags.
fn program() -> clap::Command {
    help::grouped(graticule_cli_common::help::documented(tenant_flag::added(Arguments::command()), EXAMPLES))
}

fn dispatch(command: Command, wiring: Wiring) -> Result<(), Failure> {
    match command {
        Command::Demo(options) => demo::run(&options),
        Command::Node(options) => (wiring.run_node)(options),
        Command::Serve(options) => serve::run(options, wiring),
        Command::Check(options) => check::run(&options, wiring),
        Command::Schema(options) => {
            schema::run(&options);
            Ok(())
        }
        Command::Openapi(command) => openapi::run(&command),
        Command::Init(options) => init::run(&options),
        Command::Invite(options) => invite::run(&options),
        Command::Join(options) => join::run(&options, wiring),
        Command::Ca(options) => ca::run(options),
        Command::Status(options) => status::run(&options),
        Command::Why(options) => why::run(options),
        Command::Requests(options) => requests::run(options),
        Command::Domains(options) => domains::run(options),
        Command::Purge(options) => purge::run(options),
        Command::Waf(command) => waf::run(&command),
        Command::Budget(options) => budget::run(options),
        Command::Usage(options) => usage::run(options),
        Command::Evidence(command) => evidence::run(&command),
        Command::Webhooks(options) => webhooks::run(options),
        Command::Debug(options) => debug::run(&options),
        Command::Drain(options) => drain::drain(&options),
        Command::Undrain(options) => drain::undrain(&options),
        Command::Cordon(options) => cordon::cordon(&options),
        Command::Uncordon(options) => cordon::uncordon(&options),
        Command::Ready(admin) => ready::run(&admin),
        Command::Forget(options) => forget::run(&options),
        Command::Signer(options) => signer::run(&options),
        Command::History(options) => history::run(&options),
        Command::Snapshot(command) => snapshot::run(&command),
        Command::Voter(options) => voter::run(options),
        Command::Plan(options) => apply::plan(&options),
        Command::Apply(options) => apply::apply(&options),
        Command::Verify(options) => verify::run(&options),
        Command::Tenant(command) => tenant::run(&command),
        Command::Consumer(command) => consumer::run(&command),
        Command::Token(options) => token::run(&options),
        Command::Completions { shell } => {
            output::print(completions(shell));
            Ok(())
        }
        Command::DemoBackend(options) => demo::run_backend(&options),
    }
}

/// Returns the script that completes commands in `shell`.
fn completions(shell: Shell) -> String {
    // Generated in memory, because the generator panics if standard output is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program(), "graticule", &mut script);
    String::from_utf8_lossy(&script).trim_end().to_owned()
}

/// The version, and the attribution of the embedded data.
static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{}\n{}", env!("CARGO_PKG_VERSION"), graticule_geo::ATTRIBUTION));

/// Returns the `GRATICULE_*` environment variables as overrides of a node's configuration:
/// `GRATICULE_INGRESS__HTTP` is `ingress.http`. The variables of OpenTelemetry follow them.
fn environment() -> Result<Vec<(String, String)>, Failure> {
    let lossy = |text: OsString| text.to_string_lossy().into_owned();
    let all = std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value)));
    let otel = all.filter(|(name, _)| name.starts_with(NodeConfig::OTEL_PREFIX));
    Ok(overrides(std::env::vars_os())?.into_iter().chain(otel).collect())
}

fn overrides(
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, Failure> {
    let read = |text: OsString, name: &str| {
        let failed = |_| Failure::Failed(format!("the variable {name} is not UTF-8; unset or correct it"));
        text.into_string().map_err(failed)
    };
    variables
        .map(|(name, value)| (name.to_string_lossy().into_owned(), name, value))
        .filter(|(lossy_name, ..)| {
            lossy_name.starts_with("GRATICULE_") && !FOR_COMMANDS.contains(&lossy_name.as_str())
        })
        .map(|(lossy_name, name, value)| Ok((read(name, &lossy_name)?, read(value, &lossy_name)?)))
        .collect()
}

/// Reads a file as a source of settings or documents, up to one byte more than their size limit.
pub fn source(path: &Path) -> Result<Source, Failure> {
    let failed = |error| Failure::with_cause(format!("cannot read {}", display_path(path)), error);
    // The additional byte shows that the file is too large.
    let text = input::read_start(path, Source::BYTES_MAX + 1).map_err(failed)?;
    Ok(Source::new(display_path(path), text))
}

/// Parses the configuration of a node in `directory`, and prints its errors and warnings.
fn node_config(source: &Source, directory: &Path) -> Result<NodeConfig, Failure> {
    let (config, diagnostics) = NodeConfig::parse(source, &[]);
    diagnostics.iter().for_each(output::print_error);
    Ok(config.ok_or(Failure::Found)?.relative_to(directory))
}

/// Returns a path as text for messages.
fn display_path(path: &Path) -> String {
    path.display().to_string()
}

const EXAMPLES: &str = include_str!("examples.txt");

/// Variables that configure commands, and are not settings of a node.
const FOR_COMMANDS: [&str; 5] =
    ["GRATICULE_ADMIN", "GRATICULE_ADMIN_CA", "GRATICULE_CONTEXTS", "GRATICULE_KEY", "GRATICULE_TOKEN"];

#[cfg(test)]
mod tests;
