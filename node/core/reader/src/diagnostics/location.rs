//! Where a value is written.

use std::fmt;

/// A location in a document or its overrides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Location {
    /// The whole document.
    Document,
    /// A character of the text. Lines and columns start at 1.
    Text {
        line: u32,
        /// The column, in characters.
        column: u32,
    },
    /// The override at this position of [`Diagnostics::overridden`](super::Diagnostics::overridden).
    Override(usize),
}

/// A value with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Located<T> {
    pub value: T,
    pub location: Location,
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
