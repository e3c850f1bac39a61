//! The files of the signed records.

use std::path::PathBuf;

use graticule_node_evidence_core::Entry;

use super::Directory;
use crate::StoreError;
use crate::files::FILE_BYTES_MAX;

pub(crate) struct Records<'d> {
    pub(super) directory: &'d Directory,
    pub(super) path: PathBuf,
}

/// A record, as far as the name of its file describes it.
pub(crate) struct RecordFile {
    path: PathBuf,
    pub(super) start_s: u64,
}

impl Records<'_> {
    /// Returns the files in the order of the chain.
    pub(crate) fn list(&self) -> Result<Vec<RecordFile>, StoreError> {
        let describe = |path: PathBuf| {
            let (sequence, start_s) = path.file_name()?.to_str()?.split_once('-')?;
            sequence.parse::<u64>().ok()?;
            let start_s = start_s.parse().ok()?;
            Some(RecordFile { path, start_s })
        };
        Ok(self.directory.list(&self.path)?.into_iter().filter_map(describe).collect())
    }

    pub(crate) fn read(&self, file: &RecordFile) -> Result<Entry, StoreError> {
        let bytes =
            self.directory.disk.read(&file.path, FILE_BYTES_MAX).map_err(StoreError::at(&file.path))?;
        Entry::decode(&bytes).map_err(|error| StoreError::unusable(&file.path, error.to_string()))
    }

    pub(crate) fn write(&self, entry: &Entry) -> Result<(), StoreError> {
        let record = entry.record();
        let path = self.path.join(format!("{:012}-{}", record.sequence, record.start));
        self.directory.replace(&path, &entry.encode())
    }

    /// Removes some of the records that have ended before `before_s`, and returns the start of the oldest that is left.
    pub(crate) fn expire(&self, before_s: u64) -> Result<u64, StoreError> {
        let files = self.list()?;
        // A record has ended when the next one begins, so the last one always stays.
        let expired =
            files.iter().skip(1).take(EXPIRED_MAX).take_while(|next| next.start_s < before_s).count();
        for file in &files[..expired] {
            self.directory.remove(&file.path)?;
        }
        Ok(files.get(expired).map_or(0, |file| file.start_s))
    }
}

/// The most records that are removed in an hour, so that a clock that jumps ahead does not destroy the chain.
const EXPIRED_MAX: usize = 24;
