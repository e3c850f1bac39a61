//! Reports of a run: a self-contained HTML page, and the same data as JSON.
//!
//! The page contains the [`Outcome`] as JSON and a script that draws it, and loads no other resources.
//! The same outcome results in the same bytes.

use std::path::Path;
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use graticule_node_runtime::world::sha256;
use serde::Serialize;

use crate::outcome::{Outcome, TRACE_LEGEND};

/// The file name of the page.
pub const PAGE: &str = "index.html";

/// The file name of the JSON data.
pub const JSON: &str = "report.json";

/// The version of the JSON format. Increase it when a field is removed or changes its meaning.
const FORMAT: u32 = 2;

const STYLE: &str = include_str!("report/style.css");
const SCRIPT: &str = concat!(
    include_str!("report/elements.js"),
    include_str!("report/charts.js"),
    include_str!("report/map.js"),
    include_str!("report/page.js")
);

/// An outcome with the version of its format.
#[derive(Serialize)]
struct Report<'a> {
    format: u32,
    #[serde(flatten)]
    outcome: &'a Outcome,
}

/// Writes both files to a directory, which is created if it does not exist.
pub fn write(outcome: &Outcome, directory: &Path) -> io::Result<()> {
    write_files(html(outcome)?, json(outcome)?, directory)
}

pub(crate) fn write_files(html: String, json: String, directory: &Path) -> io::Result<()> {
    let files = [(PAGE, html), (JSON, json)];
    fs::create_dir_all(directory).map_err(|error| unwritten(directory, &error))?;
    for (file, text) in files {
        let path = directory.join(file);
        fs::write(&path, text).map_err(|error| unwritten(&path, &error))?;
    }
    Ok(())
}

fn unwritten(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()))
}

/// Returns the outcome as JSON, with the format version.
pub fn json(outcome: &Outcome) -> io::Result<String> {
    Ok(serde_json::to_string_pretty(&Report { format: FORMAT, outcome })? + "\n")
}

/// Returns the HTML page. It shows parts of the trace only if the run failed, so it contains none
/// otherwise: the trace is much larger than everything else.
pub fn html(outcome: &Outcome) -> io::Result<String> {
    let lines = |kind: &str| outcome.trace.iter().filter(|line| line.kind == kind).count();
    let events: Vec<_> = TRACE_LEGEND.iter().map(|(kind, meaning)| (kind, meaning, lines(kind))).collect();
    let mut outcome = outcome.clone();
    if outcome.passed {
        outcome.trace.clear();
    }
    Ok(format!(
        include_str!("report/page.html"),
        style_hash = hash(STYLE),
        script_hash = hash(SCRIPT),
        style = STYLE,
        outcome = embedded(&Report { format: FORMAT, outcome: &outcome })?,
        events = embedded(&events)?,
        land = include_str!("report/land.txt"),
        script = SCRIPT,
    ))
}

/// Returns the hash that permits an inline element with this text in a content security policy.
pub(crate) fn hash(text: &str) -> String {
    format!("sha256-{}", BASE64_STANDARD.encode(sha256(text.as_bytes())))
}

/// Returns JSON for a `<script>` element. `<` is written as a JSON escape, because it could end the
/// element or start a comment, and HTML escapes have no effect there.
fn embedded(value: &impl Serialize) -> serde_json::Result<String> {
    Ok(serde_json::to_string(value)?.replace('<', "\\u003c"))
}

#[cfg(test)]
mod browser_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
