//! Erases tenants from the store: changes their rows a few at a time, and then moves all rows to a new file.
//!
//! The store goes on saving between the steps, and the long one needs no access to it.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use graticule_node_policy::policy::Life;
use graticule_node_runtime::world::Disk;
use redb::{ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableHandle};

use super::format::{self, COMPLETE, ERASED, OPEN, OWNER, RESIDUE_KEY, STORE, StoredRecord, TOTALS};
use super::{UsageError, UsageStore};
use graticule_node_control::storage::database::{self, Replacement};

/// Returns whether the tenant with an id and a life is erased.
pub type IsErased<'e> = &'e dyn Fn(&str, &Life) -> bool;

/// Where an erasure continues. Records move from the first table to the second, so none escapes it.
#[derive(Debug, Clone, Default)]
pub struct ErasureCursor(Position);

#[derive(Debug, Clone)]
enum Position {
    Open { after: String },
    Complete { from: u64 },
    Totals { after: String },
}

/// The contents of a store at one time.
pub struct UsageSnapshot(ReadTransaction);

/// A new file with the contents of a snapshot.
#[derive(Debug)]
pub struct UsageCopy {
    replacement: Replacement,
    /// The value of [`RESIDUE_KEY`] in the snapshot.
    residue: u64,
}

impl Default for Position {
    fn default() -> Self {
        Self::Open { after: String::new() }
    }
}

impl UsageStore {
    /// Removes some totals of erased tenants, or the consumers from some of their records. Returns where to continue,
    /// until all are done.
    pub fn erase_some(
        &mut self,
        cursor: ErasureCursor,
        is_erased: IsErased<'_>,
    ) -> Result<Option<ErasureCursor>, UsageError> {
        let next =
            match cursor.0 {
                Position::Open { after } => {
                    let (keys, last) = self.erased_keys(OPEN, 0, &after, is_erased)?;
                    if !keys.is_empty() {
                        self.change(|tables| keys.iter().try_for_each(|key| tables.erase_open(key)))?;
                    }
                    Some(last.map_or(Position::Complete { from: 0 }, |after| Position::Open { after }))
                }
                Position::Complete { from } => {
                    let (sequences, next) = self.erased_sequences(from, is_erased)?;
                    if !sequences.is_empty() {
                        self.change(|tables| sequences.iter().try_for_each(|at| tables.erase_complete(*at)))?;
                    }
                    Some(next.map_or(Position::Totals { after: String::new() }, |from| Position::Complete {
                        from,
                    }))
                }
                Position::Totals { after } => {
                    let (keys, last) = self.erased_keys(TOTALS, 1, &after, is_erased)?;
                    if !keys.is_empty() {
                        self.change(|tables| keys.iter().try_for_each(|key| tables.erase_total(key)))?;
                    }
                    last.map(|after| Position::Totals { after })
                }
            };
        Ok(next.map(ErasureCursor))
    }

    /// Returns whether records of erased tenants were exported since the file was last replaced.
    pub fn has_residue(&self) -> Result<bool, UsageError> {
        Ok(residue(&self.database.begin_read()?)? > 0)
    }

    pub fn snapshot(&self) -> Result<UsageSnapshot, UsageError> {
        Ok(UsageSnapshot(self.database.begin_read()?))
    }

    /// Adds to a copy what has changed since its snapshot, and continues in its file.
    pub fn replace_file(&mut self, copy: UsageCopy) -> Result<(), UsageError> {
        let reading = self.database.begin_read()?;
        mirror(&reading, &copy.replacement)?;
        if residue(&reading)? == copy.residue {
            let writing = database::begin_write(&copy.replacement.database)?;
            writing.open_table(STORE)?.remove(RESIDUE_KEY)?;
            writing.commit()?;
        }
        drop(reading);
        self.database = copy.replacement.install()?;
        Ok(())
    }

    /// Takes all steps for the store in the directory `data`, which no node uses.
    pub fn erase_unused(disk: Arc<dyn Disk>, data: &Path, is_erased: IsErased<'_>) -> Result<(), UsageError> {
        let mut store = Self::open(&*disk, data, u64::MAX)?;
        let mut next = Some(ErasureCursor::default());
        while let Some(cursor) = next {
            next = store.erase_some(cursor, is_erased)?;
        }
        let copy = store.snapshot()?.copy(disk, data)?;
        store.replace_file(copy)
    }

    /// Looks at some keys that have the tenant in the given segment. Returns those of erased tenants, and the last one
    /// unless the table has ended.
    fn erased_keys(
        &self,
        definition: TableDefinition<&'static str, &'static [u8]>,
        segment: usize,
        after: &str,
        is_erased: IsErased<'_>,
    ) -> Result<(Vec<String>, Option<String>), UsageError> {
        let table = self.database.begin_read()?.open_table(definition)?;
        let mut erased = Vec::new();
        for (seen, entry) in (1..).zip(table.range((Bound::Excluded(after), Bound::Unbounded))?) {
            let (key, _) = entry?;
            let tenant = key.value().split('/').nth(segment).unwrap_or_default();
            let (id, life) = tenant.split_once('@').map_or((tenant, None), |(id, life)| (id, Some(life)));
            if is_erased(id, &life_named(life)) {
                erased.push(key.value().to_owned());
            }
            if seen == ROWS_PER_STEP_MAX {
                return Ok((erased, Some(key.value().to_owned())));
            }
        }
        Ok((erased, None))
    }

    /// Like [`erased_keys`](Self::erased_keys), for complete records. Returns the next sequence number instead.
    fn erased_sequences(
        &self,
        from: u64,
        is_erased: IsErased<'_>,
    ) -> Result<(Vec<u64>, Option<u64>), UsageError> {
        let table = self.database.begin_read()?.open_table(COMPLETE)?;
        let mut erased = Vec::new();
        for (seen, entry) in (0..).zip(table.range(from..)?) {
            let (sequence, record) = entry?;
            if seen == ROWS_PER_STEP_MAX {
                return Ok((erased, Some(sequence.value())));
            }
            let record: StoredRecord = format::decode(record.value())?;
            if is_erased(&record.tenant, &life_named(record.life.as_deref())) {
                erased.push(sequence.value());
            }
        }
        Ok((erased, None))
    }
}

impl UsageSnapshot {
    /// Writes the contents to a file beside the store in the directory `data`.
    pub fn copy(self, disk: Arc<dyn Disk>, data: &Path) -> Result<UsageCopy, UsageError> {
        let replacement = Replacement::create(disk, &data.join(UsageStore::FILE), format::create)?;
        mirror(&self.0, &replacement)?;
        Ok(UsageCopy { replacement, residue: residue(&self.0)? })
    }
}

/// Makes all tables of a replacement equal to those of `source`.
fn mirror(source: &ReadTransaction, replacement: &Replacement) -> Result<(), UsageError> {
    let known = [STORE.name(), OWNER.name(), OPEN.name(), COMPLETE.name(), TOTALS.name(), ERASED.name()];
    if let Some(unknown) = source.list_tables()?.find(|table| !known.contains(&table.name())) {
        let problem = format!("a newer version has added the table `{}`; install that again", unknown.name());
        return Err(std::io::Error::other(problem).into());
    }
    replacement.mirror(source, STORE)?;
    replacement.mirror(source, OWNER)?;
    replacement.mirror(source, OPEN)?;
    replacement.mirror(source, COMPLETE)?;
    replacement.mirror(source, TOTALS)?;
    Ok(replacement.mirror(source, ERASED)?)
}

fn residue(reading: &ReadTransaction) -> Result<u64, UsageError> {
    Ok(reading.open_table(STORE)?.get(RESIDUE_KEY)?.map_or(0, |residue| residue.value()))
}

fn life_named(name: Option<&str>) -> Life {
    name.and_then(|name| name.parse().ok()).unwrap_or_default()
}

const ROWS_PER_STEP_MAX: usize = 10_000;
