//! Errors in database files, for the operator who has to replace the file.

use super::Database;

/// The reason why a database file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// The file is empty.
    #[error("the file is empty")]
    Empty,
    /// The file is longer than [`Database::BYTES_MAX`].
    #[error("the file has {bytes} bytes, more than the {} allowed", Database::BYTES_MAX)]
    TooLong {
        /// The length of the file in bytes.
        bytes: usize,
    },
    /// The metadata at the end of the file is missing or unreadable, or contradicts the length of the
    /// file.
    #[error("truncated, or no MaxMind database: {0}")]
    Metadata(String),
    /// The search tree refers to positions outside the file, or the zeros after it are not at the
    /// expected position.
    #[error("the search tree is broken: {0}")]
    Tree(String),
    /// A record in the search tree cannot be read.
    #[error("a record is broken: {0}")]
    Record(String),
    /// The file is a database of something else: no record names a country.
    #[error(
        "no record names a country (`country.iso_code` or `country_code`): the file is of type `{database_type}`"
    )]
    NoCountries {
        /// The type according to the file.
        database_type: String,
    },
}
