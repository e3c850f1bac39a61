//! Writes the log and the catalogue to disk while the node goes on with what it has in memory.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::Moment;
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::Clock;
use tokio::sync::oneshot;

use super::{Consensus, SharedConsensus};
use crate::history::file::HistoryFile;
use crate::history::saved;
use crate::history::store::{StoreError, Transaction};

/// What waits for the disk, besides the log of the replica.
#[derive(Debug, Default)]
pub(in crate::replication) struct SaveQueue {
    transactions: Vec<Transaction>,
    /// Whether the next save writes everything, because the file may contain anything.
    needs_rewrite: bool,
    /// Those who wait for the result of the next save.
    waiting: Vec<oneshot::Sender<bool>>,
    /// When the save in progress began.
    begun: Option<Moment>,
    has_failed: bool,
}

type Job = Box<dyn FnOnce(&mut HistoryFile) -> Result<(), StoreError> + Send>;

impl SaveQueue {
    /// Adds changes of the catalogue.
    pub(in crate::replication) fn push(&mut self, transaction: Transaction) {
        if !self.needs_rewrite {
            self.transactions.push(transaction);
        }
    }

    /// Makes the next save write everything as it is then.
    pub(in crate::replication) fn rewrite(&mut self) {
        self.needs_rewrite = true;
        self.transactions.clear();
    }

    /// Returns a receiver for whether the next save succeeds.
    pub(in crate::replication) fn next_result(&mut self) -> oneshot::Receiver<bool> {
        let (sender, result) = oneshot::channel();
        self.waiting.push(sender);
        result
    }

    /// Returns whether the disk reports errors, or does not respond.
    pub(in crate::replication) fn is_failing(&self, now: Moment) -> bool {
        self.has_failed || self.begun.is_some_and(|begun| now.since(begun) >= SAVE_TIME_MAX)
    }
}

impl Consensus {
    pub(in crate::replication) fn has_unsaved(&self) -> bool {
        self.saves.needs_rewrite || !self.saves.transactions.is_empty() || self.replica.has_unsaved()
    }

    /// Returns the job that saves everything that has changed. The catalogue is never on disk without the log that
    /// has led to it, nor a shortened log without the catalogue.
    fn begin_save(&mut self, now: Moment) -> Job {
        self.saves.begun = Some(now);
        let save = self.replica.begin_save(now);
        if std::mem::take(&mut self.saves.needs_rewrite) {
            let node = self.node.clone();
            let id = self.replica.id();
            let log = self.replica.whole_log();
            let catalogue = Arc::clone(&self.catalogue);
            return Box::new(move |file| file.rewrite(saved::save_whole(&node, id, log, &catalogue)));
        }
        let mut transactions = std::mem::take(&mut self.saves.transactions);
        Box::new(move |file| {
            let mut log = Transaction::default();
            saved::save_log(&mut log, save);
            transactions.push(log);
            file.write(transactions)
        })
    }

    fn finish_save(&mut self, result: &Result<(), StoreError>, now: Moment) {
        self.saves.begun = None;
        match (result, std::mem::replace(&mut self.saves.has_failed, result.is_err())) {
            (Err(error), false) => {
                tracing::error!(%error, "cannot save the history; keeping it in memory and trying again");
            }
            (Ok(()), true) => tracing::info!("the history is saved again"),
            _ => {}
        }
        match result {
            Ok(()) => self.replica.finish_save(now),
            Err(_) => self.saves.rewrite(),
        }
    }
}

/// Saves whatever is unsaved. Only returns if the thread has panicked.
pub(in crate::replication) async fn run(
    shared: &SharedConsensus,
    mut file: HistoryFile,
    thread: &Background,
    clock: &dyn Clock,
) {
    loop {
        while !shared.read(Consensus::has_unsaved) {
            shared.unsaved.notified().await;
        }
        let (job, waiting) = shared.change(|consensus| {
            (consensus.begin_save(clock.now()), std::mem::take(&mut consensus.saves.waiting))
        });
        let Some((result, returned)) = thread.run(move || (job(&mut file), file)).await else { return };
        file = returned;
        shared.change(|consensus| consensus.finish_save(&result, clock.now()));
        for sender in waiting {
            let _ = sender.send(result.is_ok());
        }
        if result.is_err() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// The pause after a failed save.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A leader whose disk takes longer than this lets another voter lead.
const SAVE_TIME_MAX: Duration = Duration::from_secs(10);
