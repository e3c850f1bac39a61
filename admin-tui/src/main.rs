//! `graticule-tui`: starts the console.

use std::io::Write;
use std::process::ExitCode;

use clap_complete::Shell;
use graticule_tui::console::{self, ConsoleError};
use graticule_tui::options::{Options, program};

fn main() -> ExitCode {
    let options: Options = graticule_cli_common::help::parse(program());
    match options.completions.map_or_else(|| console::run(&options), write_completions) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The error may contain text from a server, so control characters are escaped.
            let text = graticule_cli_common::terminal::escaped(&error.to_string());
            let _ = writeln!(std::io::stderr(), "graticule-tui: {text}");
            ExitCode::FAILURE
        }
    }
}

fn write_completions(shell: Shell) -> Result<(), ConsoleError> {
    // Generated in memory first, because the generator panics if standard output is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program(), "graticule-tui", &mut script);
    std::io::stdout().write_all(&script).map_err(ConsoleError::Completions)
}
