//! A breaking change, and its wording.

use std::fmt;

use crate::invalid::Fault;
use crate::operation::Location;

/// A change to one operation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BreakingChange {
    /// The template as the old description writes it.
    pub(super) path: String,
    pub(super) method: &'static str,
    pub(super) breakage: Breakage,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Breakage {
    Removed,
    Security,
    Changed {
        part: Part,
        /// A JSON pointer into the part, in which `*` stands for every item or entry.
        at: String,
        difference: Difference,
    },
    /// The schemas exceed the limits of a comparison.
    Uncompared,
}

/// A part of a request or response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(super) enum Part {
    #[display("the {location} parameter `{name}`")]
    Parameter { location: Location, name: String },
    #[display("the body")]
    Body,
    #[display("the response {status}")]
    Response { status: String },
    #[display("the header `{name}` of the response {status}")]
    ResponseHeader { status: String, name: String },
}

/// How a sender can surprise a receiver. Old clients send requests to the new API, which sends responses to them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    /// The receiver requires what the sender may omit.
    Required,
    /// Only the old description has it.
    Removed,
    /// Only the old description has this media type.
    MediaType(String),
    /// The sender may send something that the receiver does not expect, such as "the type null".
    Unexpected(String),
    /// The receiver has a constraint, such as `maximum: 5`, and the sender a weaker one or none.
    Constraint { sent: Option<String>, expected: String },
    /// The receiver has this keyword with another text than the sender.
    Rule(&'static str),
}

impl Part {
    pub(super) fn is_of_request(&self) -> bool {
        matches!(self, Self::Parameter { .. } | Self::Body)
    }
}

impl fmt::Display for BreakingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.method, Fault::excerpt(&self.path))?;
        let (part, at, difference) = match &self.breakage {
            Breakage::Removed => return write!(f, "is removed"),
            Breakage::Security => return write!(f, "requires other credentials or scopes"),
            Breakage::Uncompared => return write!(f, "may have changes that are too complex to compare"),
            Breakage::Changed { part, at, difference } => (part, at, difference),
        };
        let place = if at.is_empty() { part.to_string() } else { format!("`{at}` in {part}") };
        match (difference, part.is_of_request()) {
            (Difference::Required, true) if *part == Part::Body && at.is_empty() => {
                write!(f, "requires a body")
            }
            (Difference::Required, true) => write!(f, "requires {place}"),
            (Difference::Required, false) => write!(f, "may omit {place}"),
            (Difference::Rule(keyword), _) => write!(f, "changes `{keyword}` for {place}"),
            (Difference::Removed, true) => write!(f, "no longer takes {place}"),
            (Difference::Removed, false) => write!(f, "no longer returns {place}"),
            (Difference::MediaType(name), true) => write!(f, "no longer takes {place} as {name}"),
            (Difference::MediaType(name), false) => write!(f, "no longer returns {place} as {name}"),
            (Difference::Unexpected(what), true) => write!(f, "no longer takes {what} for {place}"),
            (Difference::Unexpected(what), false) => write!(f, "may return {what} for {place}"),
            (Difference::Constraint { sent: None, expected }, true) => {
                write!(f, "adds `{expected}` to {place}")
            }
            (Difference::Constraint { sent: None, expected }, false) => {
                write!(f, "drops `{expected}` from {place}")
            }
            (Difference::Constraint { sent: Some(old), expected: new }, true)
            | (Difference::Constraint { sent: Some(new), expected: old }, false) => {
                write!(f, "changes `{old}` to `{new}` for {place}")
            }
        }
    }
}
