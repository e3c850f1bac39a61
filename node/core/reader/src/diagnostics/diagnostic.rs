//! One error or warning, and its format.

use std::collections::BTreeSet;
use std::fmt;

/// An error or warning for the author of a document.
///
/// Displayed in the style of compilers: `fleet.toml:12:7: error: unknown key ...`, followed by a line
/// with help.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// The name of the file, as in its [`Source`](crate::source::Source), or of the variable or flag.
    pub file: String,
    /// The line, from 1; 0 for the whole file.
    pub line: u32,
    /// The column in characters, from 1; 0 for the whole file.
    pub column: u32,
    /// Whether it prevents the document from being used.
    pub severity: Severity,
    pub message: String,
    /// The suggested solution.
    pub help: Option<String>,
    pub cause: Cause,
}

/// The kinds of diagnostics that code tells apart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The table at the location lacks this key.
    MissingKey(Box<str>),
    UnknownKey,
    /// The document that values are inherited from does not exist.
    UnknownBase,
    /// Some requests lack these policies, which the document seems to give them. Each is a hazard by itself, so that a
    /// published document can be mended in part.
    LostProtections(Box<[String]>),
    /// See [`Diagnostics::hazard`](super::Diagnostics::hazard).
    Hazard,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Severity {
    /// The document cannot be used.
    Error,
    /// The document is used, but probably contains a mistake.
    Warning,
}

impl Diagnostic {
    /// Returns whether it prevents the document from being used.
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    pub fn is_hazard(&self) -> bool {
        !self.hazards().is_empty()
    }

    /// Returns a text for each hazard that it reports, which stays the same while other parts of the document change.
    pub fn hazards(&self) -> &[String] {
        match &self.cause {
            Cause::Hazard => std::slice::from_ref(&self.message),
            Cause::LostProtections(losses) => losses,
            Cause::MissingKey(_) | Cause::UnknownKey | Cause::UnknownBase | Cause::Other => &[],
        }
    }
}

/// Turns the hazards among `found` into errors, except those that the same file has among the `published` diagnostics.
pub fn refuse_hazards(found: &mut [Diagnostic], published: &[Diagnostic]) {
    let known: BTreeSet<_> = published
        .iter()
        .flat_map(|old| old.hazards().iter().map(move |hazard| (&old.file, hazard)))
        .collect();
    for new in found {
        if new.hazards().iter().any(|hazard| !known.contains(&(&new.file, hazard))) {
            new.severity = Severity::Error;
        }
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
