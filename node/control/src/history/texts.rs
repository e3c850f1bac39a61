//! Reads earlier texts from the file of the history, and never waits long for its disk.

use std::time::Duration;

use crate::storage::history::StoreError;
use graticule_node_consensus::history::{
    ArchivedTexts, Completeness, KeptText, Response, TextArchive, TextQuery,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::file::HistoryFile;

/// Runs jobs on the thread that has the file, between its saves.
#[derive(Debug, Clone)]
pub(crate) struct FileReader(mpsc::Sender<FileJob>);

pub(crate) type FileJob = Box<dyn FnOnce(&mut HistoryFile) + Send>;

/// The reason why a node cannot return earlier texts.
#[derive(Debug, thiserror::Error)]
pub enum TextsError {
    #[error("this node is still copying earlier texts from others; try again, or call another node")]
    Copying,
    #[error("the disk with the earlier texts does not respond; call another node")]
    TimedOut,
    #[error("this node cannot read earlier texts from its disk; call another node")]
    Disk(#[from] StoreError),
    #[error("the history has stopped on this node; call another node")]
    Stopped,
}

impl FileReader {
    pub(super) fn new() -> (Self, mpsc::Receiver<FileJob>) {
        let (sender, jobs) = mpsc::channel(JOBS_MAX);
        (Self(sender), jobs)
    }

    /// Returns the texts of one document. It waits a little for those that are being copied, and leaves out lost ones.
    pub(super) async fn texts(&self, query: TextQuery) -> Result<Vec<KeptText>, TextsError> {
        let started_at = Instant::now();
        while started_at.elapsed() < READ_TIME_MAX {
            let query = query.clone();
            let reading = self.read(move |file| {
                let is_copying = file.archive.completeness(&query.path) == Completeness::Copying;
                if is_copying { Ok(Vec::new()) } else { file.texts(&[query]) }
            });
            if let Some(found) = reading.await?.pop() {
                return Ok(found.texts);
            }
            sleep(COPY_POLL_INTERVAL).await;
        }
        Err(TextsError::Copying)
    }

    /// Waits while texts of these documents are being copied, at most until `deadline`.
    pub(super) async fn until_copied(&self, queries: &[TextQuery], deadline: Instant) {
        while !queries.is_empty() && Instant::now() < deadline {
            let queries = queries.to_vec();
            let is_copying = self.run(move |file| {
                queries.iter().any(|query| file.archive.completeness(&query.path) == Completeness::Copying)
            });
            if !matches!(timeout_at(deadline, is_copying).await, Ok(Ok(true))) {
                return;
            }
            sleep(COPY_POLL_INTERVAL).await;
        }
    }

    /// Returns the encoded response with a page. It is encoded where it is read, so only one exists in both forms.
    pub(super) async fn respond(&self, queries: Vec<TextQuery>) -> Vec<u8> {
        let encoded = self.read(move |file| Ok(Response::Texts(file.texts(&queries)?).encode())).await;
        encoded.unwrap_or_else(|error| Response::unavailable(&error.to_string()).encode())
    }

    /// Answers the first queries, as many as fill a page.
    async fn page(&self, queries: Vec<TextQuery>) -> Result<Vec<ArchivedTexts>, TextsError> {
        self.read(move |file| file.texts(&queries)).await
    }

    /// Answers the first queries, until the disk fails. Unless they are for a snapshot, it hardly waits, because new
    /// changes matter more.
    pub(super) async fn available(&self, queries: &[TextQuery], is_snapshot: bool) -> Vec<ArchivedTexts> {
        let time = if is_snapshot { READ_TIME_MAX } else { JOURNAL_READ_TIME_MAX };
        let mut archived = Vec::new();
        while archived.len() < queries.len() {
            let next = queries[archived.len()..].iter().take(TextArchive::QUERIES_MAX).cloned().collect();
            match timeout(time, self.page(next)).await.unwrap_or(Err(TextsError::TimedOut)) {
                Ok(page) => archived.extend(page),
                Err(error) => {
                    tracing::debug!(?error, "sending records without their earlier texts");
                    break;
                }
            }
        }
        archived
    }

    /// Runs a job, however long the disk takes.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut HistoryFile) -> T + Send + 'static,
    ) -> Result<T, TextsError> {
        let (reply, result) = oneshot::channel();
        let job = move |file: &mut HistoryFile| {
            if !reply.is_closed() {
                drop(reply.send(job(file)));
            }
        };
        self.0.send(Box::new(job)).await.map_err(|_| TextsError::Stopped)?;
        result.await.map_err(|_| TextsError::Stopped)
    }

    async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut HistoryFile) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, TextsError> {
        let read = timeout(READ_TIME_MAX, self.run(job)).await.map_err(|_| TextsError::TimedOut)??;
        Ok(read.inspect_err(|error| tracing::debug!(%error, "cannot read earlier texts"))?)
    }
}

const JOBS_MAX: usize = 16;
const READ_TIME_MAX: Duration = Duration::from_secs(4);
/// How long new records of the journal wait for one page of texts.
const JOURNAL_READ_TIME_MAX: Duration = Duration::from_secs(1);
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use graticule_node_consensus::history::DocumentPath;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_from_a_hanging_disk_fail_even_if_the_queue_is_full() {
        let (reader, _jobs) = FileReader::new();
        for _ in 0..=JOBS_MAX {
            let query = TextQuery { path: DocumentPath::fleet(), versions: vec![1] };
            assert!(matches!(reader.texts(query).await, Err(TextsError::TimedOut)));
        }
    }
}
