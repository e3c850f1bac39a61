//! `graticule-tui`: starts the console.

use std::process::ExitCode;

use clap::Parser;
use graticule_tui::console;
use graticule_tui::options::Options;

fn main() -> ExitCode {
    match console::run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The error may contain text from a server, so control characters are removed.
            let text = error.replace(|letter: char| letter.is_control() && letter != '\n', " ");
            eprintln!("graticule-tui: {text}");
            ExitCode::FAILURE
        }
    }
}
