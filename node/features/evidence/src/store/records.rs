//! The files of the signed records.

use graticule_node_evidence_core::{Entry, Period, StoredError};

use super::Directory;
use crate::StoreError;

pub(crate) struct Records<'d> {
    pub(super) directory: &'d Directory,
}

/// A record, as far as the name of its file describes it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordFile {
    pub(crate) name: String,
    pub(crate) start_s: u64,
}

impl RecordFile {
    /// Reads a name without its folder.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (sequence, start_s) = name.split_once('-')?;
        sequence.parse::<u64>().ok()?;
        Some(Self { name: format!("{FOLDER}/{name}"), start_s: start_s.parse().ok()? })
    }

    /// Returns the index of the first file that a report of the period needs.
    pub(crate) fn first_for(files: &[Self], period: Period) -> usize {
        files.iter().rposition(|file| file.start_s < period.from).unwrap_or(0)
    }

    /// Returns the oldest of the files whose records have ended before `before_s`.
    pub(crate) fn expired(files: &[Self], before_s: u64, count_max: usize) -> &[Self] {
        // A record has ended when the next one begins, so the last one always stays.
        &files[..files.iter().skip(1).take(count_max).take_while(|next| next.start_s < before_s).count()]
    }
}

impl Records<'_> {
    /// Returns the files in the order of the chain.
    pub(crate) fn list(&self) -> Result<Vec<RecordFile>, StoreError> {
        let names = self.directory.0.list(FOLDER).map_err(self.directory.error_at(FOLDER))?;
        Ok(names.iter().filter_map(|name| RecordFile::parse(name)).collect())
    }

    pub(crate) fn read(&self, file: &RecordFile) -> Result<Entry, StoreError> {
        let path = self.directory.0.path(&file.name);
        Entry::decode(&self.directory.read(&file.name)?.unwrap_or_default()).map_err(|error| match error {
            StoredError::LaterFormat(_) => StoreError::Newer(path),
            StoredError::Damaged | StoredError::OtherChain => StoreError::Damaged(path),
        })
    }

    pub(crate) fn write(&self, entry: &Entry) -> Result<(), StoreError> {
        let record = entry.record();
        let name = format!("{FOLDER}/{:012}-{}", record.sequence, record.start);
        self.directory.replace(&name, &entry.encode())
    }

    /// Removes some of the records that have ended before `before_s`, and returns the start of the oldest that is left.
    pub(crate) fn expire(&self, before_s: u64) -> Result<u64, StoreError> {
        let files = self.list()?;
        let expired = RecordFile::expired(&files, before_s, EXPIRED_MAX);
        for file in expired {
            self.directory.remove(&file.name)?;
        }
        Ok(files.get(expired.len()).map_or(0, |file| file.start_s))
    }
}

const FOLDER: &str = "records";
/// The most records that are removed in an hour, so that a clock that jumps ahead does not destroy the chain.
const EXPIRED_MAX: usize = 24;
