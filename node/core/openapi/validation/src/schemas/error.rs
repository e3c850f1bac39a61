//! A fault of a schema, with its place in the description.

/// A part of a description with which requests cannot be validated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem} (at {pointer})")]
pub struct SchemaError {
    /// A JSON pointer into the description.
    pub pointer: String,
    pub problem: String,
}

impl SchemaError {
    pub(crate) fn new(pointer: &str, problem: impl Into<String>) -> Self {
        Self { pointer: pointer.to_owned(), problem: problem.into() }
    }
}
