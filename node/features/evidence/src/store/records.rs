//! The files of the signed records.

use std::ops::RangeInclusive;

use graticule_node_evidence_core::{Entry, PartBuilder, Period, Record, StoredError};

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

    pub(crate) fn of(record: &Record) -> Self {
        Self { name: format!("{FOLDER}/{:012}-{}", record.sequence, record.start), start_s: record.start }
    }

    /// Returns the files that a report of the period needs.
    pub(crate) fn needed(files: &[Self], period: Period) -> &[Self] {
        let starts_s: Vec<_> = files.iter().map(|file| file.start_s).collect();
        &files[PartBuilder::select(&starts_s, period)]
    }

    /// Returns the oldest of the files whose records have ended before `retained_s`, which reaches to the present.
    pub(crate) fn expired<'f>(
        files: &'f [Self],
        retained_s: &RangeInclusive<u64>,
        count_max: usize,
    ) -> &'f [Self] {
        // What follows a retained record is newer, whatever a wrong clock says. One in the future goes with its successors.
        let outside = files.iter().take_while(|file| !retained_s.contains(&file.start_s)).count();
        // A record has ended when the next one begins, so the last one always stays.
        let ended = files[..outside].iter().rposition(|next| next.start_s < *retained_s.start());
        &files[..ended.unwrap_or(0).min(count_max)]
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
        self.directory.replace(&RecordFile::of(entry.record()).name, &entry.encode())
    }

    /// Removes some of the records that have ended before `retained_s`, and returns the earliest start that is left.
    pub(crate) fn expire(&self, retained_s: RangeInclusive<u64>) -> Result<u64, StoreError> {
        let files = self.list()?;
        let expired = RecordFile::expired(&files, &retained_s, EXPIRED_MAX);
        for file in expired {
            self.directory.remove(&file.name)?;
        }
        Ok(files[expired.len()..].iter().map(|file| file.start_s).min().unwrap_or(0))
    }
}

const FOLDER: &str = "records";
/// The most records that are removed in an hour, so that a clock that jumps ahead does not destroy the chain.
const EXPIRED_MAX: usize = 24;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_dates_neither_hasten_nor_stop_the_expiry() {
        for (starts_s, count) in [
            ([10, 20, 30, 150], 2),
            ([10, 9_000, 30, 150], 2),
            ([10, 9_000, 140, 150], 0),
            ([140, 5, 6, 150], 0),
        ] {
            let files = starts_s.map(|start_s| RecordFile { name: String::new(), start_s });
            assert_eq!(RecordFile::expired(&files, &(100..=200), 24).len(), count, "{starts_s:?}");
        }
    }
}
