//! Bundles the files of an OpenAPI description into one.
//!
//! The files are JSON or YAML, and untrusted. The result is compact JSON in the author's order, and the same for the same files.

mod bundle;
mod error;
mod identifiers;
mod import;
mod marks;
mod source;
mod sources;
mod warnings;
mod yaml;

pub use error::{Cause, ImportError};
pub use import::{Imported, Objection, Review, import, import_text};
pub use sources::{Files, SOURCE_BYTES_MAX};

#[cfg(test)]
mod tests;
