//! Errors and warnings about documents, with their location and help.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::suggestions::nearest;

/// An error or warning for the author of a document.
///
/// Displayed in the style of compilers: `fleet.toml:12:7: error: unknown key ...`, followed by a line
/// with help.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The name of the file, as in its [`Source`](super::Source), or of the variable or flag.
    pub file: String,
    /// The line, from 1; 0 for the whole file.
    pub line: u32,
    /// The column in characters, from 1; 0 for the whole file.
    pub column: u32,
    /// Whether it prevents the document from being used.
    pub severity: Severity,
    /// The problem.
    pub message: String,
    /// The suggested solution.
    pub help: Option<String>,
}

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The document cannot be used.
    Error,
    /// The document is used, but probably contains a mistake.
    Warning,
}

/// A location in a document or its overrides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Location {
    /// The whole document.
    Document,
    /// A character of the text. Lines and columns start at 1.
    Text {
        /// The line.
        line: u32,
        /// The column, in characters.
        column: u32,
    },
    /// The override at this position of [`Diagnostics::overridden`].
    Override(usize),
}

/// A value with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// The location.
    pub location: Location,
}

/// The diagnostics of one document while it is checked.
#[derive(Debug)]
pub struct Diagnostics {
    file: Arc<str>,
    overrides: Vec<String>,
    found: RefCell<Found>,
}

#[derive(Debug, Default)]
struct Found {
    diagnostics: Vec<Diagnostic>,
    errors: usize,
    broken_lines: BTreeSet<u32>,
}

impl Diagnostics {
    /// Creates an empty collection for the document that is displayed as `file`.
    pub fn new(file: &str) -> Self {
        Self::overridden(file, Vec::new())
    }

    /// Creates an empty collection for a document that is partly overridden by variables or flags with
    /// these names.
    pub fn overridden(file: &str, overrides: Vec<String>) -> Self {
        Self { file: Arc::from(file), overrides, found: RefCell::default() }
    }

    /// Returns the document's name.
    pub fn file(&self) -> &Arc<str> {
        &self.file
    }

    /// Returns whether any diagnostic prevents the document from being used.
    pub fn has_errors(&self) -> bool {
        self.found.borrow().errors > 0
    }

    /// Returns whether the text has syntax errors, so that it was read only in part.
    pub(crate) fn has_syntax_errors(&self) -> bool {
        !self.found.borrow().broken_lines.is_empty()
    }

    /// Returns all diagnostics, ordered by location.
    pub fn into_diagnostics(self) -> Vec<Diagnostic> {
        let mut diagnostics = self.found.into_inner().diagnostics;
        diagnostics.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
        diagnostics
    }

    /// Reports a TOML syntax error. Only the first error of a line is reported, and nothing else about
    /// that line. `help` is evaluated only for a reported error, because a hostile line can have an
    /// error at every byte.
    pub(crate) fn syntax_error(
        &self,
        location: Location,
        message: &str,
        help: impl FnOnce() -> Option<String>,
    ) {
        let line = if let Location::Text { line, .. } = location { line } else { 0 };
        if !self.found.borrow().broken_lines.contains(&line) {
            self.report(Severity::Error, location, message, help());
            self.found.borrow_mut().broken_lines.insert(line);
        }
    }

    /// Reports an error.
    pub fn error(&self, location: Location, message: impl Into<String>) {
        self.report(Severity::Error, location, &message.into(), None);
    }

    /// Reports an error with help.
    pub fn error_with(&self, location: Location, message: impl Into<String>, help: impl Into<String>) {
        self.report(Severity::Error, location, &message.into(), Some(help.into()));
    }

    /// Reports an error with help, if there is any.
    pub fn error_with_optional_help(
        &self,
        location: Location,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        self.report(Severity::Error, location, &message.into(), help);
    }

    /// Reports a probable mistake with help.
    pub fn warn(&self, location: Location, message: impl Into<String>, help: impl Into<String>) {
        self.report(Severity::Warning, location, &message.into(), Some(help.into()));
    }

    /// Reports a missing key, unless the text has syntax errors: then the key may be in a part that was
    /// not read.
    pub fn missing(&self, location: Location, key: &str, example: &str) {
        if !self.has_syntax_errors() {
            self.error_with(location, format!("missing key `{key}`"), format!("add `{key} = {example}`"));
        }
    }

    /// Reports an undefined name, and suggests the most similar one that is defined.
    pub fn unknown<'n>(
        &self,
        location: Location,
        what: &str,
        written: &str,
        known: impl Iterator<Item = &'n str> + Clone,
    ) {
        // Comparing all defined names is expensive, so it is omitted for diagnostics that are not shown.
        let help = (!self.is_full()).then(|| match nearest(written, known.clone()) {
            Some(near) => format!("did you mean `{near}`?"),
            None if known.clone().next().is_none() => format!("fleet.toml names no {what} yet: add it there"),
            None => format!("there is {}", listed(known)),
        });
        self.report(Severity::Error, location, &format!("unknown {what} `{}`", shortened(written)), help);
    }

    /// Adds the diagnostics of a file that the document names.
    pub(super) fn include(&self, other: Self) {
        let mut found = self.found.borrow_mut();
        // The last place is for the notice that there are more.
        let room = (DIAGNOSTICS_MAX - 1).saturating_sub(found.diagnostics.len());
        found.diagnostics.extend(other.into_diagnostics().into_iter().take(room));
    }

    /// Returns whether further diagnostics are not shown, so that callers can skip preparing them.
    pub(super) fn is_full(&self) -> bool {
        self.found.borrow().diagnostics.len() >= DIAGNOSTICS_MAX
    }

    fn report(&self, severity: Severity, location: Location, message: &str, help: Option<String>) {
        let (file, line, column) = self.position(location);
        let mut found = self.found.borrow_mut();
        if severity == Severity::Error {
            found.errors += 1;
        }
        if found.broken_lines.contains(&line) || found.diagnostics.len() > DIAGNOSTICS_MAX {
            return;
        }
        let message = visible(message);
        let diagnostic = if found.diagnostics.len() == DIAGNOSTICS_MAX {
            found.errors += 1;
            let message = format!("more than {DIAGNOSTICS_MAX} diagnostics; the rest is not shown");
            // The last place with a diagnostic, so that this one comes last.
            let places = found.diagnostics.iter().map(|diagnostic| (diagnostic.line, diagnostic.column));
            let (line, column) = places.max().unwrap_or_default();
            Diagnostic { file, line, column, severity: Severity::Error, message, help: None }
        } else {
            Diagnostic { file, line, column, severity, message, help }
        };
        found.diagnostics.push(diagnostic);
    }

    /// Returns the file, line and column of a location, as shown in diagnostics.
    pub(crate) fn position(&self, location: Location) -> (String, u32, u32) {
        match location {
            Location::Document => (self.file.to_string(), 0, 0),
            Location::Text { line, column } => (self.file.to_string(), line, column),
            Location::Override(at) => {
                (self.overrides.get(at).map_or(&*self.file, String::as_str).to_owned(), 0, 0)
            }
        }
    }
}

impl Diagnostic {
    /// Returns whether it prevents the document from being used.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if self.line > 0 {
            write!(f, ":{}:{}", self.line, self.column)?;
        }
        write!(f, ": {}: {}", self.severity, self.message)?;
        self.help.iter().try_for_each(|help| write!(f, "\n  help: {help}"))
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
        })
    }
}

impl<T> Located<T> {
    /// Converts the value, and keeps its location.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Located<U> {
        Located { value: change(self.value), location: self.location }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text { line, column } => write!(f, "{line}:{column}"),
            Self::Document | Self::Override(_) => Ok(()),
        }
    }
}

/// Formats names for a message: the first few, quoted.
pub fn listed<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let mut shown: Vec<String> = names.take(NAMES_SHOWN_MAX + 1).map(|name| format!("`{name}`")).collect();
    match shown.len() {
        0 => "none".to_owned(),
        count if count > NAMES_SHOWN_MAX => {
            shown.truncate(NAMES_SHOWN_MAX);
            format!("{} and more", shown.join(", "))
        }
        _ => shown.join(", "),
    }
}

/// Formats a text for a message: its first characters.
pub fn shortened(text: &str) -> String {
    let shown: String = text.chars().take(TEXT_SHOWN_CHARS_MAX).collect();
    if text.chars().nth(TEXT_SHOWN_CHARS_MAX).is_some() { format!("{shown}...") } else { shown }
}

/// Replaces control characters, so that a document cannot send escape sequences to the operator's
/// terminal.
fn visible(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Maximum number of diagnostics of one document.
const DIAGNOSTICS_MAX: usize = 1_000;

const NAMES_SHOWN_MAX: usize = 12;
const TEXT_SHOWN_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests;
