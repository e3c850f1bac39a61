//! The chains of a region in its archive.
//!
//! | object | contents |
//! |---|---|
//! | `evidence/chains/CHAIN` | the [`Summary`] |
//! | `evidence/CHAIN/tenants/X` | a bundle with the secrets and texts of a sixteenth of the tenants |
//! | `evidence/CHAIN/records/SEQUENCE-START` | one record, as on disk |
//! | `evidence/CHAIN/forked/records/SEQUENCE-START` | a record that a disk from a snapshot has dropped from the chain |
//!
//! They are written in this order, so that a reader notices an incomplete copy, and deleted in the opposite one.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use graticule_node_archive::{Archive, ArchiveError};
use graticule_node_evidence_core::{ChainId, Ending, Period, Record};
use graticule_node_policy::policy::{Life, Tenant, TenantId};
use graticule_node_runtime::world::sha256;
use serde::{Deserialize, Serialize};

use crate::period::HOUR_S;
use crate::store::RecordFile;

mod expiry;
mod reading;
mod saving;

pub(crate) use reading::{ArchivedChain, ReadError, chains_in, read_part};
pub(crate) use saving::SaveTrigger;

/// What a chain's node last said about it.
#[derive(Serialize, Deserialize)]
struct Summary {
    secret: [u8; 32],
    /// The newest record on the disk, which may not have reached the archive.
    last: Record,
    retention_s: u64,
    /// The lives that the node has named itself, by the [`fingerprint`] of the id.
    inferred_lives: BTreeMap<u64, String>,
    /// The latest start of any record, which is after `last` if the chain was set back.
    #[serde(default)]
    latest_s: u64,
    /// The times of the records that disks from snapshots have dropped.
    #[serde(default)]
    forks: Vec<Period>,
}

/// The objects of one chain.
#[derive(Clone, Copy)]
struct ChainObjects<'a> {
    archive: &'a Archive,
    chain: ChainId,
}

#[derive(Default)]
struct Listing {
    /// In the order of the chain.
    records: Vec<RecordFile>,
    largest_record_bytes: u64,
    bundles: Vec<String>,
    forked: Vec<RecordFile>,
}

impl Summary {
    async fn read_all(archive: &Archive) -> Result<Vec<Self>, ArchiveError> {
        let entries = archive.list(SUMMARIES).await?;
        let reads: Vec<_> = entries.into_iter().map(|entry| Self::read(archive, entry.name)).collect();
        let summaries: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS_MAX).try_collect().await?;
        Ok(summaries.into_iter().flatten().collect())
    }

    async fn read(archive: &Archive, name: String) -> Result<Option<Self>, ArchiveError> {
        let Some(contents) = archive.get(&name).await? else { return Ok(None) };
        // The archive has authenticated it, so another first line is that of another release.
        let Some(json) = contents.strip_prefix(SUMMARY_FORMAT) else {
            return Err(ArchiveError::Newer { name });
        };
        serde_json::from_slice(json).map(Some).map_err(|_| ArchiveError::damaged(&name))
    }

    fn encode(&self) -> Result<Vec<u8>, ArchiveError> {
        let mut contents = SUMMARY_FORMAT.to_vec();
        serde_json::to_writer(&mut contents, self).map_err(ArchiveError::local)?;
        Ok(contents)
    }

    /// Returns whether a report of the period needs this chain.
    ///
    /// A chain that breaks off would be a gap in every later month. If its node did run on, the records of the nodes that
    /// have seen it show that gap.
    fn concerns(&self, period: Period) -> bool {
        let Record { since, end, ending, .. } = self.last;
        let margin_s = if ending == Ending::Stop { SIGHTING_MARGIN_S } else { 0 };
        since.saturating_sub(SIGHTING_MARGIN_S) < period.to
            && end.max(self.latest_s).saturating_add(margin_s) >= period.from
    }
}

impl ChainObjects<'_> {
    fn summary(self) -> String {
        format!("{SUMMARIES}/{}", self.chain)
    }

    fn bundle(self, number: u8) -> String {
        format!("{}/tenants/{number:x}", self.folder())
    }

    fn record(self, file: &RecordFile) -> String {
        format!("{}/{}", self.folder(), file.name)
    }

    fn forked_record(self, file: &RecordFile) -> String {
        format!("{}/forked/{}", self.folder(), file.name)
    }

    async fn list(self) -> Result<Listing, ArchiveError> {
        let mut listing = Listing::default();
        for entry in self.archive.list(&self.folder()).await? {
            match entry.name.rsplit('/').next().and_then(RecordFile::parse) {
                Some(file) if entry.name == self.forked_record(&file) => listing.forked.push(file),
                Some(file) => {
                    listing.records.push(file);
                    listing.largest_record_bytes = listing.largest_record_bytes.max(entry.bytes);
                }
                None => listing.bundles.push(entry.name),
            }
        }
        Ok(listing)
    }

    async fn delete_records(self, files: &[RecordFile]) -> Result<(), ArchiveError> {
        for file in files {
            self.archive.delete(&self.record(file)).await?;
        }
        Ok(())
    }

    async fn expire_forked(self, files: &[RecordFile], before_s: u64) -> Result<(), ArchiveError> {
        for file in files {
            if file.start_s < before_s {
                self.archive.delete(&self.forked_record(file)).await?;
            }
        }
        Ok(())
    }

    fn folder(self) -> String {
        format!("evidence/{}", self.chain)
    }
}

/// Returns whether this node has named the tenant's life itself, so that other nodes may know it by another name.
fn has_inferred_life(tenant: &Tenant) -> bool {
    !tenant.is_life_written && tenant.life != Life::UNNAMED
}

fn fingerprint(secret: &[u8; 32], id: &TenantId) -> u64 {
    let digest = sha256(&[secret, id.as_str().as_bytes()].concat());
    u64::from_be_bytes(std::array::from_fn(|at| digest[at]))
}

const SUMMARIES: &str = "evidence/chains";
const SUMMARY_FORMAT: &[u8] = b"graticule-evidence-summary 1\n";
/// A single bundle would take 100 MB of memory for 100,000 tenants.
const BUNDLES: u8 = 16;
const CONCURRENT_READS_MAX: usize = 16;
/// A record that overlaps an end of the period can have seen a node that ran only this far outside it.
const SIGHTING_MARGIN_S: u64 = 3 * HOUR_S;
