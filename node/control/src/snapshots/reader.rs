//! Loads the newest state of a history from the archive, and goes around damaged objects where it can.

use futures_util::future::join_all;
use graticule_node_archive::{Archive, ArchiveError};
use graticule_node_consensus::history::{Backup, BackupId, Snapshot, SnapshotDecoder, Timeline};

use super::{BackupError, CONCURRENT_OBJECTS_MAX, inventory};
use crate::history::HistoryHandle;

enum Attempt {
    Loaded(Box<Snapshot>),
    Damaged(BackupId),
}

/// Returns the newest snapshot with its journal applied. Fails unless that reaches the entry at `index_min`.
pub async fn load(
    archive: &Archive,
    history: &HistoryHandle,
    timeline: Timeline,
    index_min: u64,
) -> Result<Box<Snapshot>, BackupError> {
    let mut inventory = inventory(archive, history).await?;
    loop {
        let chain = inventory.chain(timeline);
        let index = chain.last().ok_or(BackupError::NoSnapshot)?.id.index;
        if index < index_min {
            return Err(BackupError::Stale(index));
        }
        match read(archive, history, chain).await? {
            Attempt::Loaded(snapshot) => return Ok(snapshot),
            Attempt::Damaged(id) => inventory.remove(&id),
        }
    }
}

/// Returns an object that was listed.
pub async fn read_part(archive: &Archive, name: &str) -> Result<Vec<u8>, ArchiveError> {
    archive.get(name).await?.ok_or_else(|| ArchiveError::damaged(name))
}

async fn read(
    archive: &Archive,
    history: &HistoryHandle,
    chain: Vec<&Backup>,
) -> Result<Attempt, BackupError> {
    let parts: Vec<_> =
        chain.iter().flat_map(|backup| backup.objects.iter().map(|name| (backup.id, name))).collect();
    let mut decoder = SnapshotDecoder::default();
    for batch in parts.chunks(CONCURRENT_OBJECTS_MAX) {
        let reading: Vec<_> = batch.iter().map(|(_, name)| read_part(archive, name)).collect();
        for (part, (id, object)) in join_all(reading).await.into_iter().zip(batch) {
            let damaged = |error: &dyn std::fmt::Display| {
                tracing::error!(%object, %error, "skipped a damaged snapshot or journal segment");
                Attempt::Damaged(*id)
            };
            let part = match part {
                Err(error @ ArchiveError::Damaged { .. }) => return Ok(damaged(&error)),
                part => part?,
            };
            decoder = match history.compute(move || decoder.read(&part)).await? {
                Ok(decoder) => decoder,
                Err(error) => return Ok(damaged(&error)),
            };
        }
    }
    let snapshot = history.compute(move || decoder.finish()).await?.map_err(ArchiveError::local)?;
    Ok(Attempt::Loaded(Box::new(snapshot)))
}
