//! Checks that a file is complete: its metadata, every path of its search tree, and every record.
//!
//! The format stores neither a length nor a checksum. If the end is missing, so is the metadata. If an
//! earlier part is missing, the zeros between tree and data are not at their position. Overwritten parts
//! are only found by following all paths.

use std::collections::HashSet;

use maxminddb::{Metadata, Reader, WithinOptions};

use super::schema::Schema;
use super::{Database, DatabaseError};

/// Returns the schema of a complete file, or what is wrong with the file.
pub(super) fn check(bytes: &[u8]) -> Result<Schema, DatabaseError> {
    let reader = reader(bytes)?;
    check_separator(bytes, reader.metadata())?;
    check_records(&reader)?.ok_or_else(|| {
        let database_type = reader.metadata().database_type.chars().take(TYPE_SHOWN_CHARS_MAX).collect();
        DatabaseError::NoCountries { database_type }
    })
}

/// Reads the metadata and checks that tree and data fit into the file. Does not follow the tree.
pub(super) fn reader<S: AsRef<[u8]>>(bytes: S) -> Result<Reader<S>, DatabaseError> {
    match bytes.as_ref().len() {
        0 => Err(DatabaseError::Empty),
        length if length > Database::BYTES_MAX => Err(DatabaseError::TooLong { bytes: length }),
        _ => Reader::from_source(bytes).map_err(|error| DatabaseError::Metadata(error.to_string())),
    }
}

fn check_separator(bytes: &[u8], metadata: &Metadata) -> Result<(), DatabaseError> {
    // `reader` has checked that tree and separator are within the file.
    let tree_bytes = metadata.node_count as usize * usize::from(metadata.record_size) / 4;
    let separator = bytes.get(tree_bytes..tree_bytes + SEPARATOR_BYTES).unwrap_or_default();
    if separator == [0; SEPARATOR_BYTES] {
        return Ok(());
    }
    Err(DatabaseError::Tree(format!(
        "no separator behind its {tree_bytes} bytes: part of the file is missing"
    )))
}

/// Follows every path and reads every record once. Returns the schema of the first record that names a
/// country.
fn check_records(reader: &Reader<&[u8]>) -> Result<Option<Schema>, DatabaseError> {
    // A tree has one leaf more than nodes. More paths than that are only possible if branches meet
    // again.
    let networks_max = reader.metadata().node_count as usize * 2;
    let tree = |error: maxminddb::MaxMindDbError| DatabaseError::Tree(error.to_string());
    let record = |error: maxminddb::MaxMindDbError| DatabaseError::Record(error.to_string());
    let networks = reader.networks(WithinOptions::default().include_networks_without_data()).map_err(tree)?;

    let mut schema = None;
    let mut seen = HashSet::new();
    for (count, network) in networks.enumerate() {
        let network = network.map_err(tree)?;
        if count > networks_max {
            return Err(DatabaseError::Tree(format!(
                "its branches meet again: over {networks_max} networks"
            )));
        }
        match (network.offset(), schema) {
            (Some(offset), _) if seen.len() >= RECORDS_READ_MAX || !seen.insert(offset) => {}
            (Some(_), None) => schema = Schema::of(&network).map_err(record)?,
            (Some(_), Some(known)) => {
                known.read(&network).map_err(record)?;
            }
            (None, _) => {}
        }
    }
    Ok(schema)
}

const TYPE_SHOWN_CHARS_MAX: usize = 80;

/// The number of zeros between tree and data in this format.
const SEPARATOR_BYTES: usize = 16;

/// The maximum number of records that are checked. It limits the time that a malicious file can take:
/// records may overlap, so the length of the file is no limit. Any further records are first read by a
/// lookup.
const RECORDS_READ_MAX: usize = 1 << 21;
