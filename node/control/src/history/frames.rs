//! Encodes a snapshot frame by frame, so that a node never holds all of it.

use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::MeshName;
use graticule_node_consensus::history::{Catalogue, FrameEncoder};
use tokio::time::Instant;

use super::{BackupError, HistoryHandle};

/// The remaining frames of a snapshot or journal segment.
#[derive(Debug)]
pub struct Frames {
    history: HistoryHandle,
    catalogue: Arc<Catalogue>,
    encoder: Option<Box<FrameEncoder>>,
    is_snapshot: bool,
    /// A backup without some earlier texts is better than none.
    skips_texts: bool,
    /// Until when a snapshot waits for the earlier texts that a new node is still copying.
    copy_deadline: Instant,
}

impl Frames {
    /// Begins with the records that were modified after the entry at `since`.
    pub async fn new(
        history: &HistoryHandle,
        catalogue: &Arc<Catalogue>,
        since: u64,
        mesh: MeshName,
        saved_ms: u64,
    ) -> Result<Self, BackupError> {
        if catalogue.complete_until() < catalogue.index() {
            return Err(BackupError::Incomplete);
        }
        let own = Arc::clone(catalogue);
        let encoder =
            history.compute(move || Box::new(FrameEncoder::first(&own, since, mesh, saved_ms))).await?;
        Ok(Self {
            history: history.clone(),
            catalogue: Arc::clone(catalogue),
            encoder: Some(encoder),
            is_snapshot: since == 0,
            skips_texts: false,
            copy_deadline: Instant::now() + COPY_WAIT_MAX,
        })
    }

    pub fn is_finished(&self) -> bool {
        self.encoder.is_none()
    }

    /// Returns the next frames, until they have at least `bytes` or are finished.
    pub async fn read(&mut self, bytes: usize) -> Result<Vec<u8>, BackupError> {
        let mut frames = Vec::new();
        while frames.len() < bytes
            && let Some(encoder) = self.encoder.take()
        {
            let queries = if self.skips_texts { &[] } else { encoder.queries() };
            if self.is_snapshot {
                self.history.reader.until_copied(queries, self.copy_deadline).await;
            }
            let texts = self.history.reader.available(queries, self.is_snapshot).await;
            self.skips_texts |= texts.len() < queries.len();
            let catalogue = Arc::clone(&self.catalogue);
            let encoding = self.history.compute(move || {
                let (frame, next) = encoder.encode(&catalogue, texts);
                frames.extend(frame);
                (frames, next.map(Box::new))
            });
            (frames, self.encoder) = encoding.await?;
        }
        Ok(frames)
    }
}

/// It is short, because the journal waits for its first snapshot.
const COPY_WAIT_MAX: Duration = Duration::from_secs(4);
