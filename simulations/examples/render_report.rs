//! Regenerates the HTML page of a report from its JSON: `cargo run --example render_report --
//! DIR/report.json DIR`.

use std::path::Path;
use std::{env, io};

use graticule_cli_common::input;
use graticule_sim::outcome::Outcome;
use graticule_sim::report;

fn main() -> io::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [json, directory] = arguments.as_slice() else {
        return Err(io::Error::other("expected a report.json and a directory to write to"));
    };
    let outcome: Outcome = serde_json::from_str(&input::read_text(Path::new(json), REPORT_BYTES_MAX)?)?;
    report::write(&outcome, Path::new(directory))
}

const REPORT_BYTES_MAX: usize = 1 << 30;
