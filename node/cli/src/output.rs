//! The output and exit status of commands, of this program and of the simulator.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use graticule_cli_common::terminal::{escaped, printable};
use graticule_node_base::words;
use serde::Serialize;

/// The reason why a command did not succeed.
#[derive(Debug)]
pub enum Failure {
    /// The command found errors and has printed them.
    Found,
    /// The command failed. The message says why, and what to do about it.
    Failed(String),
    /// A change that permits less is published, but nodes may still permit more. The command has named them.
    Unenforced,
}

impl Failure {
    /// Returns a failure with what failed, and the error that caused it.
    pub fn with_cause(what: impl fmt::Display, error: impl fmt::Display) -> Self {
        Self::Failed(format!("{what}: {error}"))
    }
}

/// Prints a failure of `program`, and returns exit status 1 for findings, 2 for failures, and 3 for a restriction that
/// some nodes lack. Lost output is a failure.
pub fn result(program: &str, result: Result<(), Failure>) -> ExitCode {
    let lost = LOST
        .get()
        .filter(|error| error.kind() != io::ErrorKind::BrokenPipe)
        .map(|error| Failure::with_cause("cannot write to standard output", error));
    match lost.map_or(result, Err) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::Found) => ExitCode::from(1),
        Err(Failure::Unenforced) => ExitCode::from(3),
        Err(Failure::Failed(message)) => {
            print_error(format_args!("{program}: {message}"));
            ExitCode::from(2)
        }
    }
}

/// Prints lines to standard output, with escapes for the characters that would control a terminal. A closed pipe is
/// not a failure; [`result`] reports other errors.
pub fn print(text: impl fmt::Display) {
    if let Err(error) = io::stdout().write_all(escaped(&format!("{text}\n")).as_bytes()) {
        // Only the first error is reported.
        let _ = LOST.set(error);
    }
}

/// Prints lines that may be appended to a file whose last line has no end. Such a file is open only for writing, so
/// any that is not empty gets a line end first.
pub(super) fn print_appendable(text: &str) {
    let output = io::stdout().as_fd().try_clone_to_owned().and_then(|output| File::from(output).metadata());
    if output.is_ok_and(|output| output.is_file() && output.len() > 0) {
        print("");
    }
    print(text);
}

/// Returns whether printing has failed, for example because the reader of a pipe has ended.
pub(super) fn is_output_closed() -> bool {
    LOST.get().is_some()
}

static LOST: OnceLock<io::Error> = OnceLock::new();

/// Prints a finding to standard error, with the escapes of [`print`].
pub fn print_error(text: impl fmt::Display) {
    // If standard error is closed, nothing can be reported.
    let _ = io::stderr().write_all(escaped(&format!("{text}\n")).as_bytes());
}

/// Returns whether an operator at a terminal can answer questions.
pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question, and returns whether the answer is yes.
pub(super) fn is_confirmed(question: &str) -> Result<bool, Failure> {
    print_error(question);
    let mut answer = String::new();
    io::stdin()
        .lock()
        .take(ANSWER_BYTES_MAX)
        .read_line(&mut answer)
        .map_err(|error| Failure::with_cause("cannot read the answer", error))?;
    Ok(["yes", "y"].iter().any(|yes| answer.trim().eq_ignore_ascii_case(yes)))
}

/// Prints one value as JSON, with escapes for all characters that a terminal would interpret.
pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let text =
        serde_json::to_string(value).map_err(|error| Failure::with_cause("cannot write JSON", error))?;
    // Between the tokens of a raw value, an escape would be invalid.
    print(text.replace('\r', " "));
    Ok(())
}

/// Returns a path as one word of a shell.
pub(super) fn quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    // Only a NUL cannot be quoted, and no path has one.
    shlex::try_quote(&text).unwrap_or_default().into_owned()
}

/// Returns the first items, separated by commas, and the number of the others.
pub(super) fn listed(items: &[impl fmt::Display]) -> String {
    const SHOWN_MAX: usize = 10;
    words::listed(items, SHOWN_MAX)
}

/// Returns `UDP port 7400`, or `UDP ports 7400, 7401` with all ports.
pub(super) fn udp_ports(ports: &[u16]) -> String {
    format!("{} {}", words::inflected("UDP port", ports.len()), words::listed(ports, usize::MAX))
}

/// Returns a table of rows under headings, in columns as wide as their widest cell. Control characters are
/// replaced, because cells can contain texts of other people.
pub fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<_>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain([headings[column].chars().count()]).max().unwrap_or_default()
    };
    let widths: Vec<_> = (0..headings.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded: Vec<_> = cells.zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        padded.join("  ").trim_end().to_owned()
    };
    let mut lines = vec![line(&mut headings.iter().copied())];
    lines.extend(rows.iter().map(|row| line(&mut row.iter().map(String::as_str))));
    lines.join("\n")
}

/// A terminal delivers no longer lines.
const ANSWER_BYTES_MAX: u64 = 4_096;

#[cfg(test)]
mod tests {
    use graticule_cli_common::terminal::is_unprintable;

    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = vec![vec!["a".into(), "long cell".into()], vec!["longer".into(), "b".into()]];
        assert_eq!(table(&["X", "Y"], &rows), "X       Y\na       long cell\nlonger  b");
    }

    #[test]
    fn texts_of_others_cannot_control_the_terminal() {
        let hostile = "a\u{1b}[2J\u{9b}\u{202e}\u{2067}\u{7f}\u{e9}";
        assert_eq!(table(&["X"], &[vec![hostile.to_owned()]]), "X\na [2J    \u{e9}");
        let json = escaped(&serde_json::to_string(hostile).unwrap());
        assert!(!json.contains(is_unprintable), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), hostile);
    }
}
