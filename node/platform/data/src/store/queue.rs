//! Writes files in the background, for owners that must not wait for the disk. Failed writes are repeated.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Store;
use super::health::{RESPONSE_TIME_MAX, StoreFault};

/// What is to become of a file.
#[derive(PartialEq, Eq)]
pub enum Change {
    Replace(Vec<u8>),
    /// The present contents must go even if the disk is full, for example because they have a forbidden key.
    Redact(Vec<u8>),
    Remove,
}

impl Store {
    /// Queues a change in the place of any earlier one, so the queue has at most one entry for each file.
    pub fn queue(&self, name: &str, change: impl Into<Arc<Change>>) {
        self.state().queue.insert(name.to_owned(), change.into());
        self.0.queued.notify_one();
    }

    /// Returns whether the last queued change of a file is durable.
    pub fn is_saved(&self, name: &str) -> bool {
        !self.state().queue.contains_key(name)
    }

    /// Returns when all queued changes are durable. It does not wait for a disk that hangs.
    pub async fn flush(&self) -> io::Result<()> {
        let hanging = || io::Error::new(ErrorKind::TimedOut, StoreFault::Hanging);
        if self.state().queue.is_empty() {
            return Ok(());
        }
        if self.is_hanging() {
            return Err(hanging());
        }
        timeout(RESPONSE_TIME_MAX, self.run(Self::write_queue)).await.map_err(|_| hanging())?
    }

    /// Never returns.
    pub(crate) async fn keep_flushing(&self) {
        loop {
            self.0.queued.notified().await;
            while self.flush().await.is_err() {
                // A stream of changes must not turn a failing disk into a busy loop.
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    pub(crate) fn write_queue(&self) -> io::Result<()> {
        let _flushing = self.0.flushing.lock();
        let names: Vec<_> = self.state().queue.keys().cloned().collect();
        let mut result = Ok(());
        let mut failures = 0;
        for name in names {
            let Some(change) = self.state().queue.get(&name).cloned() else { continue };
            if failures >= FAILURES_MAX && matches!(*change, Change::Replace(_)) {
                continue;
            }
            if let Err(error) = self.apply(&name, &change) {
                failures += usize::from(error.kind() != ErrorKind::AlreadyExists);
                result = Err(error);
                continue;
            }
            let queue = &mut self.state().queue;
            if queue.get(&name).is_some_and(|latest| Arc::ptr_eq(latest, &change)) {
                queue.remove(&name);
            }
        }
        self.report(&result);
        result
    }

    fn apply(&self, name: &str, change: &Change) -> io::Result<()> {
        match change {
            Change::Replace(contents) => self.replace(name, contents),
            Change::Redact(contents) => self.replace(name, contents).or_else(|error| {
                // The owner has not seen a protected file, so only the rules for unreadable files delete it.
                if error.kind() != ErrorKind::AlreadyExists {
                    self.remove(name)?;
                }
                Err(error)
            }),
            Change::Remove => self.remove(name).map(drop),
        }
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// After this many failures of the disk, a pass attempts only the changes that delete something.
const FAILURES_MAX: usize = 32;
