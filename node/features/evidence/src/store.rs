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

use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_evidence_core::{ChainKey, Ending, Part, PartBuilder, Period, Record, Subject};
use graticule_node_runtime::world::Chance;

use crate::StoreError;
use crate::files::Directory;
use crate::frames::{Reader, put_field, put_frame};

mod records;
mod tenants;

pub(crate) use records::{RecordFile, Records};
pub(crate) use tenants::{TenantFiles, shard_of};

/// Returns what the records in the data directory of a node say about a tenant; `None` if it has none for the period.
/// Nothing is written, so the counts that the node has not signed before a crash remain a gap.
pub fn part_of_stopped_node(
    data: &DataDirectory,
    tenant: &Subject,
    period: Period,
) -> Result<Option<Part>, StoreError> {
    Directory(data.store(StoreKind::Evidence)).part(tenant, period)
}

impl Directory {
    pub(crate) fn records(&self) -> Records<'_> {
        Records { directory: self }
    }

    pub(crate) fn tenants(&self) -> TenantFiles<'_> {
        TenantFiles { directory: self }
    }

    /// Returns the key of the chain of `node`, which is created with the first record.
    pub(crate) fn open_chain(&self, node: &str, random: &dyn Chance) -> Result<ChainKey, StoreError> {
        match self.read_chain()? {
            Some((owner, secret)) if owner == node => Ok(ChainKey::new(secret)),
            Some((owner, _)) => Err(StoreError::Foreign(owner)),
            None if !self.records().list()?.is_empty() => Err(StoreError::Damaged(self.0.path(CHAIN_FILE))),
            None => {
                let secret = new_secret(random)?;
                let mut body = Vec::new();
                put_field(&mut body, node.as_bytes());
                put_field(&mut body, &secret);
                let mut contents = CHAIN_FORMAT.to_vec();
                put_frame(&mut contents, &body);
                self.replace(CHAIN_FILE, &contents)?;
                Ok(ChainKey::new(secret))
            }
        }
    }

    /// Returns what the records say about a tenant; `None` if there are none for the period.
    pub(crate) fn part(&self, tenant: &Subject, period: Period) -> Result<Option<Part>, StoreError> {
        let key = ChainKey::new(self.chain_secret()?);
        let records = self.records();
        // In this order, because the file of a tenant is saved before the records that need it.
        let listed = records.list()?;
        let mut builder = PartBuilder::new(key, tenant.clone(), self.tenants().find(tenant)?, period);
        let has_stopped = self.0.exists(STOPPED_FILE).map_err(self.error_at(STOPPED_FILE))?;
        for file in RecordFile::needed(&listed, period) {
            // A process that could not sign has run since, so this record must not vouch for the time after it.
            let is_outdated_stop = |record: &Record| {
                record.ending == Ending::Stop
                    && record.end < period.to
                    && listed.last() == Some(file)
                    && !has_stopped
            };
            match records.read(file) {
                Ok(entry) if is_outdated_stop(entry.record()) => {}
                Ok(entry) => builder.push(entry),
                Err(error) => tracing::error!(%error, "cannot read a record of evidence; reports show a gap"),
            }
        }
        Ok(builder.finish())
    }

    pub(crate) fn chain_secret(&self) -> Result<[u8; 32], StoreError> {
        let (_, secret) = self.read_chain()?.ok_or_else(|| StoreError::Absent(self.0.path("")))?;
        Ok(secret)
    }

    fn read_chain(&self) -> Result<Option<(String, [u8; 32])>, StoreError> {
        let Some(contents) = self.read(CHAIN_FILE)? else { return Ok(None) };
        let read = || {
            let mut frame = Reader(contents.strip_prefix(CHAIN_FORMAT)?).frame()?;
            let owner = str::from_utf8(frame.field()?).ok()?.to_owned();
            Some((owner, frame.field()?.try_into().ok()?))
        };
        read().map(Some).ok_or_else(|| StoreError::Damaged(self.0.path(CHAIN_FILE)))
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

pub(crate) const STOPPED_FILE: &str = "stopped";
const CHAIN_FILE: &str = "chain";
const CHAIN_FORMAT: &[u8] = b"graticule-evidence-chain 1\n";
