//! Changes the rows of erased tenants.

use redb::{ReadableTable, ReadableTableMetadata};

use super::Tables;
use crate::store::UsageError;
use crate::store::format::{RESIDUE_KEY, StoredRecord, decode, encode};

impl Tables<'_> {
    /// Completes an open record even if there is no room, because its key has the name of the consumer.
    pub(in crate::store) fn erase_open(&mut self, key: &str) -> Result<(), UsageError> {
        let Some(record) = self.open.remove(key)?.map(|record| record.value().to_vec()) else {
            return Ok(());
        };
        self.append(&record)?;
        let sequence = self.last_sequence()?;
        self.erase_complete(sequence)
    }

    /// Removes the consumer from a complete record. Its id stays, because it may have been exported without an
    /// acknowledgement.
    pub(in crate::store) fn erase_complete(&mut self, sequence: u64) -> Result<(), UsageError> {
        let stored = self.complete.get(sequence)?.map(|record| decode::<StoredRecord>(record.value()));
        if let Some(record) = stored.transpose()? {
            self.complete.insert(sequence, encode(&StoredRecord { consumer: None, ..record }).as_slice())?;
            self.erased.insert(sequence, ())?;
        }
        Ok(())
    }

    pub(in crate::store) fn erase_total(&mut self, key: &str) -> Result<(), UsageError> {
        self.totals.remove(key)?;
        Ok(())
    }

    /// Notes that free pages have records of erased tenants, if any of those up to `sequence` is one.
    pub(super) fn note_export(&mut self, sequence: u64) -> Result<(), UsageError> {
        let before = self.erased.len()?;
        self.erased.retain_in(..=sequence, |_, ()| false)?;
        if self.erased.len()? < before {
            let residue = self.store.get(RESIDUE_KEY)?.map_or(0, |residue| residue.value());
            self.store.insert(RESIDUE_KEY, residue + 1)?;
        }
        Ok(())
    }
}
