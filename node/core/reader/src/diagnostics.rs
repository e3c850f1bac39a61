//! Collects the errors and warnings about a document, with their location and help.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_base::terminal::is_unprintable;

use super::suggestions::nearest;

mod diagnostic;
mod location;

pub use diagnostic::{Cause, Diagnostic, Severity, refuse_hazards};
pub use location::{Located, Location};

/// The diagnostics of one document while it is checked.
#[derive(Debug)]
pub struct Diagnostics {
    file: Arc<str>,
    /// The document that it inherits values from.
    base: Option<Arc<str>>,
    overrides: Vec<String>,
    found: RefCell<Found>,
    named_files: RefCell<Vec<Located<Box<str>>>>,
}

#[derive(Debug, Default)]
struct Found {
    diagnostics: Vec<Diagnostic>,
    errors: usize,
    warnings: usize,
    hazards: usize,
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
        Self {
            file: Arc::from(file),
            base: None,
            overrides,
            found: RefCell::default(),
            named_files: RefCell::default(),
        }
    }

    /// Names the document that [`Location::Inherited`] refers to.
    pub fn inherit_from(&mut self, base: &Arc<str>) {
        self.base = Some(Arc::clone(base));
    }

    /// Returns the document's name.
    pub fn file(&self) -> &Arc<str> {
        &self.file
    }

    /// Returns every path that [`file_path`](crate::value_readers::file_path) has accepted for this document.
    pub fn named_files(&self) -> Box<[Located<Box<str>>]> {
        self.named_files.borrow().as_slice().into()
    }

    pub(crate) fn add_named_file(&self, path: Located<Box<str>>) {
        self.named_files.borrow_mut().push(path);
    }

    /// Returns whether any diagnostic prevents the document from being used.
    pub fn has_errors(&self) -> bool {
        self.found.borrow().errors > 0
    }

    /// Returns whether the text has syntax errors, so that it was read only in part.
    pub fn has_syntax_errors(&self) -> bool {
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
            self.report(Severity::Error, Cause::Other, location, message, help());
            self.found.borrow_mut().broken_lines.insert(line);
        }
    }

    pub fn error(&self, location: Location, message: impl Into<String>) {
        self.report(Severity::Error, Cause::Other, location, &message.into(), None);
    }

    pub fn error_with(&self, location: Location, message: impl Into<String>, help: impl Into<String>) {
        self.report(Severity::Error, Cause::Other, location, &message.into(), Some(help.into()));
    }

    /// Reports an error with help, if there is any.
    pub fn error_with_optional_help(
        &self,
        location: Location,
        message: impl Into<String>,
        help: Option<String>,
    ) {
        self.report(Severity::Error, Cause::Other, location, &message.into(), help);
    }

    /// Reports an error that code recognises by its cause.
    pub fn error_of(&self, cause: Cause, location: Location, message: &str, help: Option<String>) {
        self.report(Severity::Error, cause, location, message, help);
    }

    /// Reports a probable mistake with help. No number of warnings makes a document invalid.
    pub fn warn(&self, location: Location, message: impl Into<String>, help: impl Into<String>) {
        let earlier = self.found.borrow().warnings;
        let (message, help): (String, String) = match earlier.cmp(&WARNINGS_MAX) {
            Ordering::Less => (message.into(), help.into()),
            Ordering::Equal => ("further warnings are not shown".into(), "correct the others first".into()),
            Ordering::Greater => return,
        };
        self.found.borrow_mut().warnings += 1;
        self.report(Severity::Warning, Cause::Other, location, &message, Some(help));
    }

    /// Reports a hazard: something that lets requests or credentials reach a place where they do not belong. `help` names
    /// the safe form, and the key that states the intent.
    ///
    /// A document with a hazard loads, so that what is stored still opens. It cannot be published, unless the version in
    /// force has a hazard with the same message. So the message must tell apart all hazards of one document, and have
    /// no line number.
    pub fn hazard(&self, location: Location, message: impl Into<String>, help: impl Into<String>) {
        self.hazard_of(Cause::Hazard, location, &message.into(), help.into());
    }

    /// Reports a hazard with one of the causes that [`Diagnostic::hazards`] knows. No number of warnings hides it.
    pub fn hazard_of(&self, cause: Cause, location: Location, message: &str, help: String) {
        self.found.borrow_mut().hazards += 1;
        if self.found.borrow().hazards <= HAZARDS_MAX {
            self.report(Severity::Warning, cause, location, message, Some(help));
        }
    }

    /// Reports a missing key, unless the text has syntax errors: then the key may be in a part that was
    /// not read.
    pub fn missing(&self, location: Location, key: &str, example: &str) {
        if !self.has_syntax_errors() {
            let help = format!("add `{key} = {example}`");
            self.error_of(
                Cause::MissingKey(key.into()),
                location,
                &format!("missing key `{key}`"),
                Some(help),
            );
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
        let help = self.suggestion(what, written, known);
        self.error_with_optional_help(location, format!("unknown {what} `{}`", shortened(written)), help);
    }

    /// Returns the help for an undefined name.
    pub fn suggestion<'n>(
        &self,
        what: &str,
        written: &str,
        known: impl Iterator<Item = &'n str> + Clone,
    ) -> Option<String> {
        // Comparing all defined names is expensive, so it is omitted for diagnostics that are not shown.
        (!self.is_full()).then(|| match nearest(written, known.clone()) {
            Some(near) => format!("did you mean `{near}`?"),
            None if known.clone().next().is_none() => format!("fleet.toml names no {what} yet: add it there"),
            None => format!("there is {}", listed(known)),
        })
    }

    /// Like [`unknown`](Self::unknown) for a key. Tables have few, so all are listed.
    pub fn unknown_key<'n>(
        &self,
        location: Location,
        written: &str,
        known: impl Iterator<Item = &'n str> + Clone,
    ) {
        let help = (!self.is_full()).then(|| match nearest(written, known.clone()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("there is `{}`", known.collect::<Vec<_>>().join("`, `")),
        });
        self.error_of(Cause::UnknownKey, location, &format!("unknown key `{}`", shortened(written)), help);
    }

    /// Adds the diagnostics of a file that the document names.
    pub fn include(&self, other: Self) {
        let mut found = self.found.borrow_mut();
        // The last place is for the notice that there are more.
        let remaining = (DIAGNOSTICS_MAX - 1).saturating_sub(found.diagnostics.len());
        found.diagnostics.extend(other.into_diagnostics().into_iter().take(remaining));
    }

    /// Returns whether further diagnostics are not shown, so that callers can skip preparing them.
    pub fn is_full(&self) -> bool {
        self.found.borrow().diagnostics.len() >= DIAGNOSTICS_MAX
    }

    fn report(
        &self,
        severity: Severity,
        cause: Cause,
        location: Location,
        message: &str,
        help: Option<String>,
    ) {
        let (file, line, column) = self.position(location);
        let mut found = self.found.borrow_mut();
        if severity == Severity::Error {
            found.errors += 1;
        }
        if found.broken_lines.contains(&line) || found.diagnostics.len() > DIAGNOSTICS_MAX {
            return;
        }
        if found.diagnostics.len() == DIAGNOSTICS_MAX {
            return found.add_limit_notice(file);
        }
        found.diagnostics.push(Diagnostic {
            file,
            line,
            column,
            severity,
            message: visible(message),
            help,
            cause,
        });
    }

    /// Returns the file, line and column of a location, as shown in diagnostics.
    pub fn position(&self, location: Location) -> (String, u32, u32) {
        match location {
            Location::Document => (self.file.to_string(), 0, 0),
            Location::Text { line, column } => (self.file.to_string(), line, column),
            Location::Inherited { line, column } => match &self.base {
                Some(base) => (base.to_string(), line, column),
                None => (self.file.to_string(), 0, 0),
            },
            Location::Override(at) => {
                (self.overrides.get(at).map_or(&*self.file, String::as_str).to_owned(), 0, 0)
            }
        }
    }
}

impl Found {
    /// Adds the error that there are too many diagnostics, at the last place that has one, so that it comes last.
    fn add_limit_notice(&mut self, file: String) {
        let message = format!("more than {DIAGNOSTICS_MAX} diagnostics; the rest is not shown");
        let places = self.diagnostics.iter().map(|diagnostic| (diagnostic.line, diagnostic.column));
        let (line, column) = places.max().unwrap_or_default();
        self.errors += 1;
        self.diagnostics.push(Diagnostic {
            file,
            line,
            column,
            severity: Severity::Error,
            message,
            help: None,
            cause: Cause::Other,
        });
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

/// Replaces control and bidirectional characters, so that a document cannot control the operator's terminal.
fn visible(text: &str) -> String {
    text.replace(is_unprintable, "\u{fffd}")
}

/// Maximum number of diagnostics of one document.
const DIAGNOSTICS_MAX: usize = 1_000;
const WARNINGS_MAX: usize = DIAGNOSTICS_MAX / 2;

const HAZARDS_MAX: usize = DIAGNOSTICS_MAX / 4;
const NAMES_SHOWN_MAX: usize = 12;
const TEXT_SHOWN_CHARS_MAX: usize = 64;

#[cfg(test)]
mod tests;
