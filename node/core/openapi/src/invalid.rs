//! Why a text is not a usable description, and where.

use std::fmt;

use graticule_node_base::encoding::DecodeError;

/// A mistake in a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// The JSON pointer of the value at fault. It is empty for the whole text.
    pub pointer: String,
    /// The position in the text, unless the whole text is at fault.
    pub place: Option<Place>,
    pub fault: Fault,
}

/// A position in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Counts from 1.
    pub line: usize,
    /// Counts characters from 1.
    pub column: usize,
    /// Counts bytes from 0.
    pub offset: usize,
}

/// The kinds of mistakes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("the description is larger than {} MiB; remove examples, or divide it among routes", BYTES_MAX >> 20)]
    TooLarge,
    #[error("the description is nested more than {DEPTH_MAX} levels deep; move schemas to `components`")]
    TooDeep,
    #[error("the description has more than {VALUES_MAX} values; remove examples, or divide it among routes")]
    TooManyValues,
    #[error("the description has more than {limit} {what}; divide it among routes")]
    TooMany { what: &'static str, limit: usize },
    #[error("the text is not UTF-8; save it as UTF-8")]
    Encoding,
    #[error("the text is not a JSON object; convert YAML with `graticule openapi import`")]
    NotJson,
    #[error("invalid JSON: {0}")]
    Syntax(String),
    #[error("the key `{0}` appears twice; remove one")]
    DuplicateKey(String),
    #[error("this is Swagger 2.0; convert it to OpenAPI 3.0 or 3.1")]
    Swagger,
    #[error("this is not an OpenAPI description, because it lacks `openapi` with the version 3.0 or 3.1")]
    NoVersion,
    #[error("OpenAPI {0} is not supported; use 3.0 or 3.1")]
    Version(String),
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("invalid path template: {0}")]
    Template(&'static str),
    #[error(
        "the reference `{0}` does not begin with `#/`, and references are never fetched; bundle local files with \
         `graticule openapi import`"
    )]
    ForeignReference(String),
    #[error("the reference `{0}` has no target")]
    DanglingReference(String),
    #[error("the reference `{0}` leads only to other references, in a cycle or a long chain")]
    EndlessReference(String),
}

impl Invalid {
    pub(crate) fn new(pointer: impl Into<String>, fault: Fault) -> Self {
        Self { pointer: pointer.into(), place: None, fault }
    }

    pub(crate) fn at(text: &str, offset: usize, fault: Fault) -> Self {
        Self { pointer: String::new(), place: Some(Place::of(text, offset)), fault }
    }
}

impl From<DecodeError> for Invalid {
    fn from(DecodeError { line, column, offset, .. }: DecodeError) -> Self {
        Self { pointer: String::new(), place: Some(Place { line, column, offset }), fault: Fault::Encoding }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.fault)?;
        if self.pointer.is_empty() {
            return Ok(());
        }
        write!(formatter, " (at {})", Fault::excerpt(&self.pointer))
    }
}

impl std::error::Error for Invalid {}

impl Fault {
    /// Returns a text of a description as messages and logs show it: at most 200 bytes, without control characters.
    pub fn excerpt(text: &str) -> String {
        text[..text.floor_char_boundary(EXCERPT_BYTES_MAX)].replace(char::is_control, " ")
    }
}

impl Place {
    /// Returns the place of the byte at `offset`.
    pub fn of(text: &str, offset: usize) -> Self {
        let offset = text.floor_char_boundary(offset);
        let before = &text[..offset];
        let in_line = before.rsplit('\n').next().unwrap_or_default();
        Self { line: before.matches('\n').count() + 1, column: in_line.chars().count() + 1, offset }
    }
}

/// The maximum size of a description.
pub const BYTES_MAX: usize = 16 << 20;
/// The maximum nesting of objects and arrays. References do not add to it.
pub const DEPTH_MAX: usize = 100;
/// The maximum number of JSON values, which bounds the memory of a parsed description.
pub const VALUES_MAX: usize = 1_000_000;

const EXCERPT_BYTES_MAX: usize = 200;
