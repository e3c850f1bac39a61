//! Reconciles the usage tables with the archive: removes the records that are already exported, and restores records and totals.

use graticule_node_usage_core::Amounts;
use redb::ReadableTable;

use super::Tables;
use crate::store::UsageError;
use crate::store::format::{ARCHIVED_KEY, FORMAT, FORMAT_KEY, SEQUENCE_KEY, StoredRecord, decode, encode};

impl Tables<'_> {
    /// Removes complete records wherever they are in the order.
    pub(in crate::store) fn remove_if(
        &mut self,
        is_exported: impl Fn(&[u8]) -> bool,
    ) -> Result<(), UsageError> {
        self.complete.retain(|_, record| !is_exported(record))?;
        let first = self.complete.first()?.map_or(u64::MAX, |(sequence, _)| sequence.value());
        self.note_export(first.saturating_sub(1))
    }

    /// Appends a record with a higher sequence number than `after`.
    pub(in crate::store) fn recover_record(
        &mut self,
        record: &StoredRecord,
        after: u64,
    ) -> Result<(), UsageError> {
        let last = self.last_sequence()?.max(after);
        self.store.insert(SEQUENCE_KEY, last)?;
        if record.model.is_some() {
            self.store.insert(FORMAT_KEY, FORMAT)?;
        }
        self.append(&encode(record))
    }

    /// Keeps the larger total, because each may contain the other.
    pub(in crate::store) fn recover_total(&mut self, key: &str, total: &[u8]) -> Result<(), UsageError> {
        let size =
            |total: &[u8]| decode::<Amounts>(total).map(|amounts| (amounts.requests, amounts.model.requests));
        let stored = self.totals.get(key)?.map(|stored| size(stored.value())).transpose()?;
        if stored < Some(size(total)?) {
            self.totals.insert(key, total)?;
        }
        Ok(())
    }

    pub(in crate::store) fn set_archived_by(&mut self, generation: u64) -> Result<(), UsageError> {
        self.store.insert(ARCHIVED_KEY, generation)?;
        Ok(())
    }
}
