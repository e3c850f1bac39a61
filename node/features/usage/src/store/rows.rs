//! The rows of the store as the archive keeps them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use graticule_node_api::UsageRecord;
use graticule_node_usage_core::UnsavedUsage;
use redb::{ReadableDatabase, ReadableTable};

use super::format::{
    self, ARCHIVED_KEY, COMPLETE, OPEN, SEQUENCE_KEY, STORE, StoredRecord, TOTALS, TotalNames,
};
use super::{UsageError, UsageStore};

/// The keys of open records and totals that have got usage.
#[derive(Debug, Default)]
pub struct ChangedKeys {
    pub open: BTreeSet<String>,
    pub totals: BTreeSet<String>,
}

/// A total, or a record.
#[derive(Debug)]
pub struct UsageRow {
    pub tenant: String,
    pub life: Option<String>,
    /// The key of a total, which begins with its month, or the id of a record.
    pub key: String,
    /// The amounts of a total, or a record without its consumer.
    pub value: Vec<u8>,
    /// The consumer of a record.
    pub consumer: Option<String>,
}

impl ChangedKeys {
    pub fn note(&mut self, usage: &UnsavedUsage) {
        for (period, key, _) in usage.entries() {
            self.open.insert(format::open_key(key));
            self.totals.insert(format::total_key(period, key));
            self.totals.extend(key.plan.is_some().then(|| format::plan_total_key(period, key)));
        }
    }
}

impl UsageRow {
    /// Reads the `value` of a record.
    pub fn record(value: &[u8]) -> Result<UsageRecord, UsageError> {
        Ok(format::decode::<StoredRecord>(value)?.exported())
    }

    fn of_record(stored: &[u8]) -> Result<Self, UsageError> {
        let mut record: StoredRecord = format::decode(stored)?;
        let consumer = record.consumer.take();
        let value = format::encode(&record);
        Ok(Self { tenant: record.tenant, life: record.life, key: record.id, value, consumer })
    }

    fn of_total(key: &str, amounts: &[u8]) -> Self {
        let TotalNames { tenant, life, .. } = TotalNames::of(key);
        Self { tenant, life, key: key.to_owned(), value: amounts.to_vec(), consumer: None }
    }
}

impl UsageStore {
    /// Returns the sequence numbers from the first unexported record to the last one that was completed.
    pub fn sequences(&self) -> Result<RangeInclusive<u64>, UsageError> {
        let reading = self.database.begin_read()?;
        let last = reading.open_table(STORE)?.get(SEQUENCE_KEY)?.map_or(0, |sequence| sequence.value());
        let first = reading.open_table(COMPLETE)?.first()?.map(|(sequence, _)| sequence.value());
        Ok(first.unwrap_or(last.saturating_add(1))..=last)
    }

    pub fn complete_rows(&self, sequences: RangeInclusive<u64>) -> Result<Vec<(u64, UsageRow)>, UsageError> {
        let mut rows = Vec::new();
        for entry in self.database.begin_read()?.open_table(COMPLETE)?.range(sequences)? {
            let (sequence, record) = entry?;
            rows.push((sequence.value(), UsageRow::of_record(record.value())?));
        }
        Ok(rows)
    }

    /// Returns the open records with these keys, or all.
    pub fn open_rows(&self, keys: Option<&BTreeSet<String>>) -> Result<Vec<UsageRow>, UsageError> {
        let table = self.database.begin_read()?.open_table(OPEN)?;
        let Some(keys) = keys else {
            return table.iter()?.map(|entry| UsageRow::of_record(entry?.1.value())).collect();
        };
        let records = keys.iter().filter_map(|key| table.get(key.as_str()).transpose());
        records.map(|record| UsageRow::of_record(record?.value())).collect()
    }

    pub fn total_rows(&self, keys: &BTreeSet<String>) -> Result<Vec<UsageRow>, UsageError> {
        let table = self.database.begin_read()?.open_table(TOTALS)?;
        let mut rows = Vec::new();
        for key in keys {
            rows.extend(table.get(key.as_str())?.map(|amounts| UsageRow::of_total(key, amounts.value())));
        }
        Ok(rows)
    }

    /// Returns the totals from a month or key on, and the key that follows them.
    pub fn total_rows_from(
        &self,
        first: &str,
        rows_max: usize,
    ) -> Result<(Vec<UsageRow>, Option<String>), UsageError> {
        let mut rows = Vec::new();
        for entry in self.database.begin_read()?.open_table(TOTALS)?.range(first..)? {
            let (key, amounts) = entry?;
            if rows.len() == rows_max {
                return Ok((rows, Some(key.value().to_owned())));
            }
            rows.push(UsageRow::of_total(key.value(), amounts.value()));
        }
        Ok((rows, None))
    }

    /// Returns the generation of the last process that has saved this file in the archive, or 0.
    pub fn archived_by(&self) -> Result<u64, UsageError> {
        let store = self.database.begin_read()?.open_table(STORE)?;
        Ok(store.get(ARCHIVED_KEY)?.map_or(0, |generation| generation.value()))
    }

    pub fn set_archived_by(&mut self, generation: u64) -> Result<(), UsageError> {
        self.change(|tables| tables.set_archived_by(generation))
    }

    /// Takes back records from the archive, each as its `value` and consumer. They follow the sequence number `after`.
    pub fn recover_records(
        &mut self,
        records: Vec<(Vec<u8>, Option<String>)>,
        after: u64,
    ) -> Result<(), UsageError> {
        // A backup may have some of them, which would then be offered twice.
        let values: BTreeSet<_> = records.iter().map(|(value, _)| value.as_slice()).collect();
        self.remove_exported(|value| values.contains(value))?;
        drop(values);
        self.change(|tables| {
            records.into_iter().try_for_each(|(value, consumer)| {
                tables.recover_record(&StoredRecord { consumer, ..format::decode(&value)? }, after)
            })
        })
    }

    /// Takes back totals from the archive, each as its key and `value`.
    pub fn recover_totals(&mut self, totals: &[(String, Vec<u8>)]) -> Result<(), UsageError> {
        self.change(|tables| totals.iter().try_for_each(|(key, total)| tables.recover_total(key, total)))
    }

    /// Removes the complete records whose `value` was exported from the archive.
    pub fn remove_exported(&mut self, is_exported: impl Fn(&[u8]) -> bool) -> Result<(), UsageError> {
        self.change(|tables| {
            tables.remove_if(|stored| UsageRow::of_record(stored).is_ok_and(|row| is_exported(&row.value)))
        })
    }
}
