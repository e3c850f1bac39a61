//! A list of the whole fleet, which is collected as long as it is watched.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use graticule_node_telemetry_core::change_log::{ChangeLog, Delta, LogPosition};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::super::AdminState;
use super::ListKey;

/// Identifies a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FleetKey {
    pub(super) list: ListKey,
    pub(super) reader: Reader,
}

/// For whom a list is collected.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// Other nodes check the token themselves, so that their reports are only for clients that have it.
    Client(Option<Token>),
    /// The metric of problems, whose scraper may have no token. No client sees these lists.
    Metrics,
}

/// A token, which debug output does not contain.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Token(pub(super) Arc<str>);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

/// One list. It is collected as long as there are references to it.
#[derive(Debug)]
pub(crate) struct FleetList {
    /// Only the background thread takes the lock.
    log: Mutex<ChangeLog>,
    /// Changes when there may be new data; `false` until there is any data.
    published: watch::Sender<bool>,
    /// The number of times that all nodes have been queried.
    rounds: watch::Sender<u64>,
}

impl FleetList {
    pub(super) fn new(state: &AdminState) -> Self {
        let id = state.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        Self {
            log: Mutex::new(ChangeLog::new(id)),
            published: watch::Sender::new(false),
            rounds: watch::Sender::new(0),
        }
    }

    /// Changes the list. Call this on the background thread.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut ChangeLog) -> T) -> T {
        // A panic leaves entries that the next round corrects.
        change(&mut self.log.lock())
    }

    /// Returns all items. Call this on the background thread.
    pub(crate) fn items<T: DeserializeOwned>(&self) -> Vec<T> {
        self.update(|log| log.entries().filter_map(|(_, item)| serde_json::from_str(item).ok()).collect())
    }

    /// Returns what has changed since `after`. Call this on the background thread.
    pub(super) fn since(&self, after: Option<LogPosition>, bytes_max: usize) -> Delta {
        self.update(|log| log.since(after, bytes_max))
    }

    /// Notifies readers that there may be new data.
    pub(super) fn publish(&self) {
        self.published.send_replace(true);
    }

    /// Returns a receiver that changes when there may be new data. Its value is `false` until there is
    /// any data.
    pub(super) fn published(&self) -> watch::Receiver<bool> {
        self.published.subscribe()
    }

    /// Records that all nodes have been queried once more.
    pub(super) fn finish_round(&self) {
        self.publish();
        self.rounds.send_modify(|rounds| *rounds += 1);
    }

    /// Returns a receiver that changes when all nodes have been queried once more.
    pub(crate) fn rounds(&self) -> watch::Receiver<u64> {
        self.rounds.subscribe()
    }
}
