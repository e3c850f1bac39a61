//! What is wrong with a store. Asking for it never waits for the disk.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::Store;

/// Why a store needs the operator. The messages have no names of files, because those name tenants.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreFault {
    #[error("the disk has not responded for {} s", RESPONSE_TIME_MAX.as_secs())]
    Hanging,
    #[error("a file has a newer format, and is kept unchanged; install the release that wrote it")]
    Newer,
    #[error("a file cannot be read, and is kept unchanged: {0}; repair the disk, and restart the node")]
    Unreadable(String),
    #[error("cannot save: {0}")]
    Unwritable(String),
    #[error("damaged data was put aside; move {} out of the data directory", .0.display())]
    Damaged(PathBuf),
    #[error("another node's data was put aside; export {} if the node was renamed, then remove it", .0.display())]
    Foreign(PathBuf),
}

/// An operation in progress, which also ends with a panic.
struct Operation<'s> {
    store: &'s Store,
    began: Moment,
}

impl Store {
    /// Returns the most urgent fault.
    pub fn fault(&self) -> Option<StoreFault> {
        if self.is_hanging() {
            return Some(StoreFault::Hanging);
        }
        let state = self.state();
        let protected = state.protected.values().next().cloned();
        protected
            .or_else(|| state.failure.clone().map(StoreFault::Unwritable))
            .or_else(|| state.aside.clone())
    }

    /// Runs an operation that waits for the disk, so that it is a fault if it hangs.
    pub fn watch<T>(&self, operation: impl FnOnce() -> T) -> T {
        let began = self.0.volume.clock.now();
        self.state().operations.push(began);
        let _operation = Operation { store: self, began };
        operation()
    }

    /// Records the result of an attempt to save. A failure is a fault until the next success.
    pub fn report<T>(&self, result: &Result<T, impl Display>) {
        if let Err(error) = result {
            return self.report_failure(error);
        }
        let failure = self.state().failure.take();
        if failure.is_some() {
            tracing::info!("saving {} works again", self.0.kind.row().description);
        }
    }

    /// Like [`report`](Self::report). Only the first of consecutive failures is logged as an error.
    pub fn report_failure(&self, error: &dyn Display) {
        let earlier = self.state().failure.replace(error.to_string());
        let description = self.0.kind.row().description;
        if earlier.is_none() {
            tracing::error!(path = %self.path("").display(), %error, "cannot save {description}; retrying");
        } else {
            tracing::debug!(%error, "saving {description} has failed again");
        }
    }

    /// Returns whether the last attempt to save has failed, or the present one hangs.
    pub fn is_failing(&self) -> bool {
        self.is_hanging() || self.state().failure.is_some()
    }

    pub(crate) fn is_hanging(&self) -> bool {
        let now = self.0.volume.clock.now();
        self.state().operations.iter().any(|began| now.since(*began) >= RESPONSE_TIME_MAX)
    }

    /// Keeps a file from being overwritten, until it is loaded or deleted.
    pub(super) fn protect(&self, name: &str, fault: StoreFault) {
        let error = fault.to_string();
        let earlier = self.state().protected.insert(name.to_owned(), fault);
        if earlier.is_none() {
            tracing::error!(path = %self.path(name).display(), error, "cannot read {}", self.0.kind.row().description);
            self.0.volume.has_news.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        let operations = &mut self.store.state().operations;
        if let Some(at) = operations.iter().position(|began| *began == self.began) {
            operations.swap_remove(at);
        }
    }
}

/// An operation that takes longer hangs.
pub(super) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
