//! Changes the tables of the store within one transaction.

use graticule_node_usage_core::{Amounts, Division, Period, UsageKey, month_of};
use rand::Rng;
use redb::{ReadableTable, ReadableTableMetadata, Table, WriteTransaction};

use super::format::{
    BATCH_KEY, COMPLETE, ERASED, FORMAT, FORMAT_KEY, OPEN, RUNNING_KEY, SEQUENCE_KEY, STORE, StoredRecord,
    TOTALS, decode, encode, open_key, plan_total_key, tenant_key, total_key,
};
use super::{Batch, Origin, UsageError};
use crate::store::Cursor;

mod archived;
mod erased;

/// The tables in a transaction.
pub(super) struct Tables<'t> {
    store: Table<'t, &'static str, u64>,
    open: Table<'t, &'static str, &'static [u8]>,
    complete: Table<'t, u64, &'static [u8]>,
    totals: Table<'t, &'static str, &'static [u8]>,
    erased: Table<'t, u64, ()>,
    records_max: u64,
}

impl<'t> Tables<'t> {
    pub(super) fn open(writing: &'t WriteTransaction, records_max: u64) -> Result<Self, UsageError> {
        Ok(Self {
            store: writing.open_table(STORE)?,
            open: writing.open_table(OPEN)?,
            complete: writing.open_table(COMPLETE)?,
            totals: writing.open_table(TOTALS)?,
            erased: writing.open_table(ERASED)?,
            records_max,
        })
    }

    pub(super) fn unexported(&self) -> Result<u64, UsageError> {
        Ok(self.complete.len()?)
    }

    /// Notes that a process records usage. If an earlier one has not ended its run, returns how far that has saved.
    pub(super) fn begin_run(&mut self, now_s: u64) -> Result<Option<u64>, UsageError> {
        let saved_s = self.store.get(RUNNING_KEY)?.map(|saved_s| saved_s.value());
        self.store.insert(RUNNING_KEY, saved_s.unwrap_or(now_s))?;
        Ok(saved_s)
    }

    /// Adds a batch to the open records and to the totals, unless it is the last one added. Returns the
    /// amounts for which there is no room.
    pub(super) fn add(
        &mut self,
        batch: &Batch,
        origin: &Origin,
        random: &mut dyn Rng,
    ) -> Result<Amounts, UsageError> {
        let mut lost = Amounts::default();
        if self.store.insert(BATCH_KEY, batch.id)?.is_some_and(|last| last.value() == batch.id) {
            return Ok(lost);
        }
        if self.store.get(RUNNING_KEY)?.is_some() {
            self.store.insert(RUNNING_KEY, batch.now_s)?;
        }
        if batch.usage.entries().any(|(_, key, _)| key.model.is_some()) {
            self.store.insert(FORMAT_KEY, FORMAT)?;
        }
        for division in &batch.divisions {
            self.divide(division)?;
        }
        for (period, key, amounts) in batch.usage.entries() {
            let name = open_key(key);
            let free = key.plan.as_ref().is_some_and(|plan| batch.free_plans.contains(plan));
            if !self.add_to_open(&name, period, free, amounts)? {
                if self.open.len()? >= OPEN_RECORDS_MAX {
                    lost += amounts;
                    continue;
                }
                let record = StoredRecord { free, amounts, ..new_record(key, period, origin, random) };
                self.open.insert(name.as_str(), encode(&record).as_slice())?;
            }
            self.add_to_total(&total_key(period, key), amounts)?;
            if key.plan.is_some() {
                self.add_to_total(&plan_total_key(period, key), amounts)?;
            }
        }
        Ok(lost)
    }

    /// Lets the open records of a tenant end early.
    fn divide(&mut self, division: &Division) -> Result<(), UsageError> {
        let prefix = format!("{}/", tenant_key(&division.tenant, &division.life));
        let mut records = Vec::new();
        for entry in self.open.range(prefix.as_str()..)? {
            let (name, record) = entry?;
            if !name.value().starts_with(&prefix) {
                break;
            }
            records.push((name.value().to_owned(), decode::<StoredRecord>(record.value())?));
        }
        for (name, mut record) in records {
            record.period = record.period.ending_at(division.at_s);
            self.open.insert(name.as_str(), encode(&record).as_slice())?;
        }
        Ok(())
    }

    /// Completes the open records that end at `now_s` or earlier, as far as there is room. Returns the
    /// earliest end of the others.
    pub(super) fn complete_until(&mut self, now_s: u64) -> Result<u64, UsageError> {
        let free_records = self.records_max.saturating_sub(self.complete.len()?);
        let mut ended = Vec::new();
        let mut next_end_s = u64::MAX;
        for entry in self.open.iter()? {
            let (name, record) = entry?;
            let end_s = decode::<StoredRecord>(record.value())?.period.end_s;
            if end_s <= now_s && (ended.len() as u64) < free_records {
                ended.push(name.value().to_owned());
            } else {
                next_end_s = next_end_s.min(end_s);
            }
        }
        for name in ended {
            let record = self.open.remove(name.as_str())?.map(|record| record.value().to_vec());
            record.map(|record| self.append(&record)).transpose()?;
        }
        Ok(next_end_s)
    }

    /// Removes the record of a cursor and all earlier ones. Returns their number.
    pub(super) fn remove_through(&mut self, cursor: &Cursor) -> Result<u64, UsageError> {
        let before = self.complete.len()?;
        if contains(&self.complete, cursor)? {
            self.complete.retain_in(..=cursor.sequence, |_, _| false)?;
            self.note_export(cursor.sequence)?;
        } else if cursor.sequence > self.last_sequence()? {
            return Err(UsageError::UnknownCursor);
        }
        Ok(before - self.complete.len()?)
    }

    pub(super) fn remove_old_totals(&mut self, now_s: u64) -> Result<(), UsageError> {
        let oldest = month_of(now_s.saturating_sub(TOTALS_RETENTION_S));
        Ok(self.totals.retain_in(..oldest.as_str(), |_, _| false)?)
    }

    /// Adds to an open record, and returns whether there is one. A record of another period, or that differs in being `free`,
    /// is completed instead, unless there is no room for it.
    fn add_to_open(
        &mut self,
        name: &str,
        period: Period,
        free: bool,
        amounts: Amounts,
    ) -> Result<bool, UsageError> {
        let Some(mut stored) = self.open.get_mut(name)? else { return Ok(false) };
        let mut record = decode::<StoredRecord>(stored.value())?;
        if (record.period == period && record.free == free) || self.complete.len()? >= self.records_max {
            record.period = record.period.joined(period);
            record.amounts += amounts;
            stored.insert(encode(&record).as_slice())?;
            return Ok(true);
        }
        drop(stored);
        self.open.remove(name)?;
        self.append(&encode(&record))?;
        Ok(false)
    }

    fn append(&mut self, record: &[u8]) -> Result<(), UsageError> {
        let sequence = self.last_sequence()? + 1;
        self.complete.insert(sequence, record)?;
        self.store.insert(SEQUENCE_KEY, sequence)?;
        Ok(())
    }

    fn last_sequence(&self) -> Result<u64, UsageError> {
        Ok(self.store.get(SEQUENCE_KEY)?.map_or(0, |sequence| sequence.value()))
    }

    fn add_to_total(&mut self, key: &str, amounts: Amounts) -> Result<(), UsageError> {
        if let Some(mut stored) = self.totals.get_mut(key)? {
            let mut total = decode::<Amounts>(stored.value())?;
            total += amounts;
            return Ok(stored.insert(encode(&total).as_slice())?);
        }
        self.totals.insert(key, encode(&amounts).as_slice())?;
        Ok(())
    }
}

/// Returns whether the record of a cursor is in the table. Another record in its place is an error.
pub(super) fn contains(
    complete: &impl ReadableTable<u64, &'static [u8]>,
    cursor: &Cursor,
) -> Result<bool, UsageError> {
    let Some(record) = complete.get(cursor.sequence)? else { return Ok(false) };
    let is_same = decode::<StoredRecord>(record.value())?.id == cursor.id;
    if is_same { Ok(true) } else { Err(UsageError::UnknownCursor) }
}

/// Returns an empty record. Its id is random, so it does not depend on anything that a node can lose.
fn new_record(key: &UsageKey, period: Period, origin: &Origin, random: &mut dyn Rng) -> StoredRecord {
    StoredRecord {
        id: format!("{:016x}{:016x}", random.next_u64(), random.next_u64()),
        node: origin.node.clone(),
        region: origin.region.clone(),
        tenant: key.tenant.to_string(),
        life: key.life.name().map(str::to_owned),
        plan: key.plan.as_ref().map(ToString::to_string),
        free: false,
        consumer: key.consumer.as_ref().map(ToString::to_string),
        model: key.model.as_deref().cloned(),
        period,
        amounts: Amounts::default(),
    }
}

/// The maximum number of open records: one for each tenant, consumer and model with usage in a period.
const OPEN_RECORDS_MAX: u64 = 1_000_000;
/// How long the totals of a month are kept after its end: 400 days.
pub const TOTALS_RETENTION_S: u64 = 400 * 86_400;
