//! `graticule-sim live`: runs a scenario with real processes on this machine.

use std::cell::Cell;
use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use clap::value_parser;
use graticule_cli_common::stop_signal;
use graticule_node_cli::output::{Failure, print_error};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_runtime::os::{Native, Os};
use graticule_node_runtime::task;
use tokio::time::sleep;

use super::seeds::SEED_MAX;
use super::show::ShowOptions;
use super::source;
use crate::live::{self, LiveRun, Phase, Programs, child, janitor};
use crate::outcome::World;
use crate::scenario::Scenario;
use crate::words::{counted, quoted};

/// Run a scenario with real processes on this machine.
#[derive(Debug, clap::Args)]
pub(super) struct LiveOptions {
    /// A scenario file, or the name of a scenario that comes with the program
    scenario: String,
    /// The seed for arrivals and for packet loss and jitter; by default the scenario's own
    #[arg(long, value_parser = value_parser!(u64).range(..=SEED_MAX))]
    seed: Option<u64>,
    /// The node's executable; by default `graticule` in the directory of this program
    #[arg(long, value_name = "FILE")]
    graticule: Option<PathBuf>,
    #[command(flatten)]
    shown: ShowOptions,
}

/// Start a program that ends together with this process. Used internally to start nodes.
#[derive(Debug, clap::Args)]
pub(super) struct ChildOptions {
    /// The process ID of the parent
    #[arg(long)]
    parent: u32,
    /// The program
    program: OsString,
    /// Arguments for the program
    #[arg(last = false, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Remove a run's directory when the process that created it has ended, which closes standard input.
#[derive(Debug, clap::Args)]
pub(super) struct TidyOptions {
    /// The directory
    directory: PathBuf,
}

pub(super) fn run(options: &LiveOptions) -> Result<(), Failure> {
    let scenario = source::scenario(&options.scenario)?;
    let found = live::unsupported_in_live(&source::file(&options.scenario), &scenario);
    found.iter().for_each(print_error);
    if found.iter().any(Diagnostic::is_error) {
        return Err(Failure::Failed(format!("cannot run {} with real processes", scenario.name)));
    }
    // Every link between two nodes needs sockets. If the limit stays too low, opening them reports that.
    let _ = Native::raise_open_files_limit();
    let programs = programs(options)?;
    let seed = options.seed.unwrap_or(scenario.seed);
    let LiveRun { mut outcome, late } = rehearse(&scenario, seed, programs)?;
    outcome.again = again(options, seed);
    if let Some(late) = late {
        let late = late.as_millis();
        print_error(format_args!(
            "graticule-sim: timers on this machine were up to {late} ms late, which may be why objectives were missed"
        ));
    }
    options.shown.show(&outcome)
}

/// Replaces this process with the program. Returns only if that failed.
pub(super) fn become_child(options: &ChildOptions) -> Result<(), Failure> {
    let error = child::become_program(options.parent, &options.program, &options.arguments);
    Err(Failure::with_cause(format!("cannot start {}", Path::new(&options.program).display()), error))
}

/// Waits until the parent process has ended, then removes its directory.
pub(super) fn tidy(options: &TidyOptions) -> Result<(), Failure> {
    let removed = janitor::wait_and_remove(&options.directory);
    removed
        .map_err(|error| Failure::with_cause(format!("cannot remove {}", options.directory.display()), error))
}

/// Returns the command that repeats the run.
fn again(options: &LiveOptions, seed: u64) -> String {
    let command = World::Live.command(&options.scenario, seed);
    match &options.graticule {
        Some(program) => format!("{command} --graticule {}", quoted(&program.to_string_lossy())),
        None => command,
    }
}

fn programs(options: &LiveOptions) -> Result<Programs, Failure> {
    let own = std::env::current_exe();
    let own = own.map_err(|error| Failure::with_cause("cannot find this program's file", error))?;
    let node = options.graticule.clone().unwrap_or_else(|| own.with_file_name("graticule"));
    if !node.is_file() {
        let message =
            format!("there is no {}: specify the node's executable with --graticule", node.display());
        return Err(Failure::Failed(message));
    }
    Ok(Programs { node, own })
}

/// Runs the scenario on this thread, which lives as long as the process, until the end or a signal. In
/// either case, all child processes are stopped.
fn rehearse(scenario: &Scenario, seed: u64, programs: Programs) -> Result<LiveRun, Failure> {
    let runtime =
        task::local_runtime().map_err(|error| Failure::with_cause("cannot start a runtime", error))?;
    runtime.block_on(async {
        let stop = stop_signal(&[]).map_err(|error| Failure::with_cause("cannot install signal handlers", error))?;
        let phase = Rc::new(Cell::new(Phase::Starting));
        let nodes = scenario.fleet.node_names().count() as u64;
        let progress = Progress { nodes, whole: scenario.duration, phase: Rc::clone(&phase) };
        let _progress = io::stderr().is_terminal().then(|| task::spawn("progress", progress.show()));
        tokio::select! {
            outcome = live::run(scenario, seed, programs, &phase) => {
                outcome.map_err(|error| Failure::with_cause(format!("cannot run {}", scenario.name), error))
            }
            () = stop => Err(Failure::Failed("stopped by a signal; all child processes have ended".to_owned())),
        }
    })
}

/// The progress of a run, shown on a terminal.
struct Progress {
    nodes: u64,
    /// How long load and faults last.
    whole: Duration,
    phase: Rc<Cell<Phase>>,
}

impl Progress {
    /// Shows the progress on one line of standard error, updated periodically.
    async fn show(self) {
        let _blank = BlankLine;
        loop {
            let _ = write!(io::stderr().lock(), "{CLEARED}{}", self.text());
            sleep(SHOWN_INTERVAL).await;
        }
    }

    fn text(&self) -> String {
        let whole = self.whole.as_secs();
        match self.phase.get() {
            Phase::Starting => format!("starting {}", counted(self.nodes, "node")),
            Phase::Playing(since) if since.elapsed() < self.whole => {
                format!("{} of {whole} s", since.elapsed().as_secs())
            }
            Phase::Playing(_) => format!("{whole} s are over; the last answers are waited for"),
        }
    }
}

/// Clears the progress line on drop, so that later output starts on an empty line.
struct BlankLine;

impl Drop for BlankLine {
    fn drop(&mut self) {
        let _ = write!(io::stderr().lock(), "{CLEARED}");
    }
}

/// Moves the cursor to the start of the line and clears the line.
const CLEARED: &str = "\r\x1b[K";
const SHOWN_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_shows_the_current_phase() {
        let phase = Rc::new(Cell::new(Phase::Starting));
        let progress = Progress { nodes: 9, whole: Duration::from_mins(1), phase: Rc::clone(&phase) };
        assert_eq!(progress.text(), "starting 9 nodes");
        phase.set(Phase::Playing(Instant::now()));
        tokio::time::advance(Duration::from_millis(12_900)).await;
        assert_eq!(progress.text(), "12 of 60 s");
        tokio::time::advance(Duration::from_secs(48)).await;
        assert_eq!(progress.text(), "60 s are over; the last answers are waited for");
    }
}
