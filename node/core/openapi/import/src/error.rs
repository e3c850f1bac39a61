//! Why an import failed, with the file and the place in it.

use std::fmt;

use graticule_node_openapi::{Fault, Place};

/// A mistake in one of the files of a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportError {
    /// The path of the file, relative to the folder of the description.
    pub file: Box<str>,
    pub place: Option<Place>,
    /// The JSON pointer of the value in that file. It is empty if there is none.
    pub pointer: String,
    pub cause: Cause,
}

/// The kinds of mistakes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    #[error(transparent)]
    Invalid(#[from] Fault),
    #[error("invalid YAML: {0}")]
    Yaml(String),
    #[error("the YAML aliases expand beyond the limits of a description; use `$ref` instead")]
    Aliases,
    #[error(
        "the files are larger than {mebibytes} MiB; remove examples, or divide the description among routes"
    )]
    SourcesTooLarge { mebibytes: usize },
    #[error(
        "the reference `{0}` is a URL, which is never fetched; download the file, and refer to it by a relative path"
    )]
    Url(String),
    #[error(
        "the reference `{0}` leaves the folder of the description; move the file, or name a folder above with --root"
    )]
    OutsideFolder(String),
    #[error("the reference `{0}` names another file; bundle the files with `graticule openapi import` first")]
    OtherFile(String),
    #[error("cannot read `{path}`: {reason}")]
    Unreadable { path: String, reason: String },
    #[error("{0}")]
    Objection(String),
}

/// A mistake in a text whose name the finder does not know.
#[derive(Debug)]
pub(crate) struct Mistake {
    pub(crate) place: Option<Place>,
    pub(crate) cause: Cause,
}

impl ImportError {
    /// Returns whether the description exceeds a limit of size.
    pub fn is_too_large(&self) -> bool {
        matches!(
            self.cause,
            Cause::Invalid(Fault::TooLarge | Fault::TooManyValues) | Cause::SourcesTooLarge { .. }
        )
    }

    pub(crate) fn in_file(file: &str, cause: impl Into<Cause>) -> Self {
        Mistake { place: None, cause: cause.into() }.in_file(file)
    }
}

impl Mistake {
    pub(crate) fn at(text: &str, offset: usize, cause: impl Into<Cause>) -> Self {
        Self { place: Some(Place::of(text, offset)), cause: cause.into() }
    }

    pub(crate) fn in_file(self, file: &str) -> ImportError {
        ImportError { file: file.into(), place: self.place, pointer: String::new(), cause: self.cause }
    }
}

impl fmt::Display for ImportError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.file)?;
        if let Some(place) = self.place {
            write!(formatter, ":{}:{}", place.line, place.column)?;
        }
        write!(formatter, ": {}", self.cause)?;
        if self.pointer.is_empty() {
            return Ok(());
        }
        write!(formatter, " (at {})", Fault::excerpt(&self.pointer))
    }
}

impl std::error::Error for ImportError {}
