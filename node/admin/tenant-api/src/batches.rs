//! Sends the changes of concurrent calls to the leader together. Every entry of the log costs each node a reload, so
//! this keeps the time for a call almost independent of the number of callers.

use std::sync::Arc;

use futures_util::future::join_all;
use graticule_node_consensus::history::{Change, Entry, Request, SubmitError};
use graticule_node_control::history::HistoryHandle;
use graticule_node_runtime::task;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};

/// The queue of changes.
#[derive(Debug)]
pub(super) struct Batches {
    sender: mpsc::Sender<Submission>,
    receiver: Mutex<mpsc::Receiver<Submission>>,
}

#[derive(Debug)]
struct Submission {
    change: Change,
    reply: oneshot::Sender<Result<u64, SubmitError>>,
}

impl Batches {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        Self { sender, receiver: Mutex::new(receiver) }
    }

    /// Publishes the documents of a change, and returns the index of the entry that has them.
    pub(super) async fn submit(&self, change: Change) -> Result<u64, SubmitError> {
        let stopping = || SubmitError::Unavailable("this node is stopping".to_owned());
        let (reply, result) = oneshot::channel();
        self.sender.send(Submission { change, reply }).await.map_err(|_| stopping())?;
        result.await.map_err(|_| stopping())?
    }

    /// Sends what has been queued while earlier batches were under way.
    pub(super) async fn run(&self, history: &HistoryHandle) {
        let mut receiver = self.receiver.lock().await;
        let rounds = Arc::new(Semaphore::new(ROUNDS_MAX));
        while let Ok(round) = Arc::clone(&rounds).acquire_owned().await {
            let mut queued = Vec::new();
            receiver.recv_many(&mut queued, QUEUED_MAX).await;
            let history = history.clone();
            task::spawn_detached("tenant changes", async move {
                join_all(batches(queued).into_iter().map(|batch| send(&history, batch))).await;
                drop(round);
            });
        }
    }
}

/// Groups the changes that can share an entry. Staged ones cannot, because one would roll back the others.
fn batches(queued: Vec<Submission>) -> Vec<Vec<Submission>> {
    let mut batches: Vec<Vec<Submission>> = Vec::new();
    for new in queued.into_iter().filter(|new| !new.reply.is_closed()) {
        let fits = |batch: &&mut Vec<Submission>| {
            let bytes: usize = batch.iter().chain([&new]).map(Submission::bytes).sum();
            let is_alike = |other: &Submission| {
                other.may_share()
                    && other.change.note == new.change.note
                    && other.change.forced == new.change.forced
            };
            new.may_share() && batch.iter().all(is_alike) && bytes <= BATCH_BYTES_MAX
        };
        match batches.iter_mut().find(fits) {
            Some(batch) => batch.push(new),
            None => batches.push(vec![new]),
        }
    }
    batches
}

/// Sends a batch. If the leader rejects it, each change gets its own verdict.
async fn send(history: &HistoryHandle, batch: Vec<Submission>) {
    let Some(first) = batch.first() else { return };
    let revisions = batch.iter().flat_map(|submission| submission.change.revisions.clone()).collect();
    let memos: Vec<_> =
        batch.iter().flat_map(|submission| submission.change.memos.iter().flatten()).cloned().collect();
    let memos = (!memos.is_empty()).then_some(memos);
    let result = submit(history, Change { revisions, memos, ..first.change.clone() }).await;
    let is_undecided = batch.len() > 1 && result.as_ref().is_err_and(SubmitError::is_rejection);
    let answers = batch.into_iter().map(async |Submission { change, reply }| {
        let result = if is_undecided { submit(history, change).await } else { result.clone() };
        // The caller may have stopped waiting.
        let _ = reply.send(result);
    });
    join_all(answers).await;
}

async fn submit(history: &HistoryHandle, change: Change) -> Result<u64, SubmitError> {
    history.request(Request::Submit(Entry::Change(change))).await.into_index()
}

impl Submission {
    fn may_share(&self) -> bool {
        self.change.immediate
            && !self.change.is_amendment()
            && self.change.documents().all(|new| new.path.is_tenant())
    }

    fn bytes(&self) -> usize {
        self.change.bytes()
    }
}

const QUEUED_MAX: usize = 64;

/// The number of times that the queue is emptied before the leader has responded.
const ROUNDS_MAX: usize = 2;

/// The maximum size of the texts in a batch of several changes.
const BATCH_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_immediate_changes_of_one_token_share_an_entry() {
        let mut waiting = Vec::new();
        let queued = [("a", true), ("a", false), ("b", true), ("a", true), ("a", false), ("gone", true)];
        let queued = queued.map(|(note, immediate)| {
            let (reply, result) = oneshot::channel();
            waiting.extend((note != "gone").then_some(result));
            let note = note.to_owned();
            Submission {
                change: Change {
                    accepted_ms: 0,
                    note,
                    revisions: Vec::new(),
                    immediate,
                    summary: None,
                    memos: None,
                    forced: None,
                },
                reply,
            }
        });
        assert_eq!(batches(queued.into()).iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 1]);
    }
}
