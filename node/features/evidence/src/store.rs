//! The directory `evidence` of a node.
//!
//! | file | contents |
//! |---|---|
//! | `chain` | the owner of the chain, and its secret |
//! | `records/SEQUENCE-START` | one record with its leaves, never changed |
//! | `tenants/XX` | the secrets and texts of tenants, without which their leaves cannot be read |
//! | `journal` | the open period |
//! | `stopped` | present while nothing has been served since the last record |
//! | `lock` | locked by the running node |

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_evidence_core::{ChainKey, Ending, Part, PartBuilder, Period, Record, Subject};
use graticule_node_runtime::world::{Chance, Disk};
use graticule_node_state::ErasedLives;

use crate::StoreError;
use crate::files::read_if_present;
use crate::frames::{Reader, put_field, put_frame};
use crate::journal::Journal;

mod records;
mod tenants;

pub(crate) use records::Records;
pub(crate) use tenants::TenantFiles;

/// Cheap to clone. All calls block until the disk responds.
#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
}

/// Returns what the records in the data directory of a node say about a tenant; `None` if it has none for the period.
/// Nothing is written, so the counts that the node has not signed before a crash remain a gap.
pub fn part_of_stopped_node(
    disk: Arc<dyn Disk>,
    data: &Path,
    tenant: &Subject,
    period: Period,
) -> Result<Option<Part>, StoreError> {
    Directory::new(disk, data).part(tenant, period)
}

/// Erases tenants from the evidence that a node has recorded before `[evidence]` was removed.
pub fn erase_unused(disk: Arc<dyn Disk>, data: &Path, erased: &ErasedLives) -> Result<(), StoreError> {
    let directory = Directory::new(disk, data);
    if directory.list(&directory.path)?.is_empty() {
        return Ok(());
    }
    directory.remove_leftovers()?;
    // Its time becomes a gap, as it would after the crash that has left it.
    let journal = Journal::new(Arc::clone(&directory.disk), &directory.path);
    if journal.read()?.is_some_and(|saved| saved.period.tenants.keys().any(|tenant| tenant.is_among(erased)))
    {
        directory.remove(journal.path())?;
    }
    directory.tenants().erase(erased)
}

impl Directory {
    pub(crate) fn new(disk: Arc<dyn Disk>, data: &Path) -> Self {
        Self { disk, path: data.join("evidence") }
    }

    pub(crate) fn records(&self) -> Records<'_> {
        Records { directory: self, path: self.path.join("records") }
    }

    pub(crate) fn tenants(&self) -> TenantFiles<'_> {
        TenantFiles { directory: self, path: self.path.join("tenants") }
    }

    pub(crate) fn stopped_path(&self) -> PathBuf {
        self.path.join("stopped")
    }

    pub(crate) fn create(&self) -> Result<(), StoreError> {
        let paths = [self.records().path, self.tenants().path];
        paths.iter().try_for_each(|path| self.disk.create_directory(path).map_err(StoreError::at(path)))
    }

    /// Returns the key of the chain of `node`, which is created with the first record.
    pub(crate) fn open_chain(&self, node: &str, random: &dyn Chance) -> Result<ChainKey, StoreError> {
        let path = self.path.join(CHAIN_FILE);
        match self.read_chain()? {
            Some((owner, key)) if owner == node => Ok(key),
            Some((owner, _)) => {
                Err(StoreError::unusable(&path, format!("the chain is that of the node `{owner}`")))
            }
            None if !self.records().list()?.is_empty() => {
                Err(StoreError::NoKey { path, problem: "the file is missing" })
            }
            None => {
                let secret = new_secret(random)?;
                let mut body = Vec::new();
                put_field(&mut body, node.as_bytes());
                put_field(&mut body, &secret);
                let mut contents = CHAIN_FORMAT.to_vec();
                put_frame(&mut contents, &body);
                self.replace(&path, &contents)?;
                Ok(ChainKey::new(secret))
            }
        }
    }

    /// Returns what the records say about a tenant; `None` if there are none for the period.
    pub(crate) fn part(&self, tenant: &Subject, period: Period) -> Result<Option<Part>, StoreError> {
        let (_, key) = self.read_chain()?.ok_or_else(|| StoreError::Absent(self.path.clone()))?;
        let records = self.records();
        // In this order, because the file of a tenant is saved before the records that need it.
        let listed = records.list()?;
        let mut builder = PartBuilder::new(key, tenant.clone(), self.tenants().find(tenant)?, period);
        let first = listed.iter().rposition(|file| file.start_s < period.from).unwrap_or(0);
        let has_stopped = self.disk.stamp(&self.stopped_path()).is_ok();
        for (at, file) in listed.iter().enumerate().skip(first) {
            // A process that could not sign has run since, so this record must not vouch for the time after it.
            let is_outdated_stop = |record: &Record| {
                record.ending == Ending::Stop
                    && record.end < period.to
                    && at + 1 == listed.len()
                    && !has_stopped
            };
            match records.read(file) {
                Ok(entry) if is_outdated_stop(entry.record()) => {}
                Ok(entry) => {
                    if !builder.push(entry) {
                        break;
                    }
                }
                Err(error) => tracing::error!(%error, "cannot read a record of evidence; reports show a gap"),
            }
        }
        Ok(builder.finish())
    }

    /// Removes the files that a crash has left while they were written. They can name tenants.
    pub(crate) fn remove_leftovers(&self) -> Result<(), StoreError> {
        for directory in [self.path.clone(), self.records().path, self.tenants().path] {
            for path in self.list(&directory)? {
                if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".tmp")) {
                    self.remove(&path)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn replace(&self, path: &Path, contents: &[u8]) -> Result<(), StoreError> {
        self.disk.replace(path, contents).map_err(StoreError::at(path))
    }

    /// Returns whether the file has existed.
    pub(crate) fn remove(&self, path: &Path) -> Result<bool, StoreError> {
        match self.disk.remove(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true).map_err(StoreError::at(path)),
        }
    }

    fn list(&self, directory: &Path) -> Result<Vec<PathBuf>, StoreError> {
        match self.disk.list(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(StoreError::at(directory)),
        }
    }

    fn read_chain(&self) -> Result<Option<(String, ChainKey)>, StoreError> {
        let path = self.path.join(CHAIN_FILE);
        let Some(contents) = read_if_present(&*self.disk, &path)? else { return Ok(None) };
        let read = || {
            let mut frame = Reader(contents.strip_prefix(CHAIN_FORMAT)?).frame()?;
            let owner = str::from_utf8(frame.field()?).ok()?.to_owned();
            Some((owner, ChainKey::new(frame.field()?.try_into().ok()?)))
        };
        read().map(Some).ok_or(StoreError::NoKey { path, problem: "it is damaged, or of a later release" })
    }
}

/// Simulations need the same secrets in each run.
pub(crate) fn new_secret(random: &dyn Chance) -> Result<[u8; 32], StoreError> {
    if let Some(seed) = random.simulated_key_seed() {
        return Ok(seed);
    }
    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| StoreError::NoRandomness)?;
    Ok(secret)
}

const CHAIN_FILE: &str = "chain";
const CHAIN_FORMAT: &[u8] = b"graticule-evidence-chain 1\n";
