//! Removes the entries of erased tenants from the log, and then moves the history to a file that has never had them.
//!
//! The new file is written on another thread while changes go on. Those wait only while it gets what it has missed.

use std::sync::Arc;
use std::time::Duration;

use crate::storage::history::{StoreCopy, StoreError, Transaction};
use graticule_node_consensus::raft::{SavedLog, VoterId};
use graticule_node_consensus::replication::Discarding;
use graticule_node_data::ErasureOrders;
use graticule_node_runtime::task::Background;
use tokio::time::sleep;

use super::context::Context;
use crate::history::file::{HistoryFile, merge_copied};
use crate::history::saved;

/// Why the file of the history still has erased entries. Each message continues a sentence about the history.
#[derive(Debug, thiserror::Error)]
enum ErasureError {
    #[error("its log cannot be shortened until it hears from a leader")]
    NoLeader,
    #[error("its log cannot be replaced")]
    NoNewLog,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the thread that copies the history has panicked")]
    Panicked,
}

/// Never returns.
pub(super) async fn run(context: &Context, mut orders: ErasureOrders) {
    let control = &context.mesh.shared().erasure;
    loop {
        let order = orders.next().await;
        let result = match discard_entries(context, control.erasures().last_entry()).await {
            Ok(()) => replace_file(context, &order.round.thread).await,
            failed => failed,
        };
        order.finish(result);
    }
}

async fn discard_entries(context: &Context, last: u64) -> Result<(), ErasureError> {
    let started_at = context.now();
    loop {
        match context.consensus.change(|consensus| consensus.discard_entries(last)) {
            Discarding::Done => return Ok(()),
            _ if context.now().since(started_at) < LEADER_WAIT_MAX => sleep(POLL_INTERVAL).await,
            Discarding::NeedsLeader => return Err(ErasureError::NoLeader),
            Discarding::NeedsNewLog => {
                // A voter that has forgotten entries must not vote again under the same number.
                let replica = context.new_replica(VoterId(context.random()), &SavedLog::default());
                let replica = replica.ok_or(ErasureError::NoNewLog)?;
                let catalogue = context.consensus.read(|consensus| Arc::clone(consensus.catalogue()));
                context.consensus.set_catalogue(
                    catalogue,
                    Some(replica),
                    Transaction::default(),
                    Vec::new(),
                    context.now(),
                );
                return Ok(());
            }
        }
    }
}

async fn replace_file(context: &Context, thread: &Background) -> Result<(), ErasureError> {
    let beginning = context.consensus.after_save(|consensus| {
        let node = consensus.node().clone();
        let id = consensus.replica().id();
        let log = consensus.replica().whole_log();
        let catalogue = Arc::clone(consensus.catalogue());
        move |file: &mut HistoryFile| {
            file.begin_copy().map(move |(disk, base)| {
                move || {
                    let first = saved::save_without_records(&node, id, log, &catalogue);
                    StoreCopy::write(disk, &base, first, catalogue.encode_each(), &mut merge_copied)
                }
            })
        }
    });
    let write_copy = beginning.await.ok_or(ErasureError::Panicked)??;
    let copy = thread.run(write_copy).await.map_err(|_| ErasureError::Panicked)?;
    let finishing =
        context.consensus.after_save(move |_| move |file: &mut HistoryFile| file.finish_copy(copy));
    let former = finishing.await.ok_or(ErasureError::Panicked)??;
    let _ = thread.run(move || drop(former)).await;
    Ok(())
}

/// Also long enough for a node that is becoming a voter to hear that its entries are committed.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
