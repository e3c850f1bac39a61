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
    /// A character of the text that the document [inherits from](super::Diagnostics::inherit_from).
    Inherited { line: u32, column: u32 },
    /// The override at this position of [`Diagnostics::overridden`](super::Diagnostics::overridden).
    Override(usize),
}

impl Location {
    /// Returns whether the value is written in the text that the document inherits from.
    pub fn is_inherited(self) -> bool {
        matches!(self, Self::Inherited { .. })
    }

    /// Returns this place of a text as a document that inherits from the text refers to it.
    pub fn inherited(self) -> Self {
        if let Self::Text { line, column } = self { Self::Inherited { line, column } } else { self }
    }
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
            Self::Text { line, column } | Self::Inherited { line, column } => write!(f, "{line}:{column}"),
            Self::Document | Self::Override(_) => Ok(()),
        }
    }
}
