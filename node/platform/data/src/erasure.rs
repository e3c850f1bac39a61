//! Passes requests to erase tenants from the data directory to the task that owns a store, and returns the result.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use graticule_node_runtime::task::Background;
use tokio::sync::{mpsc, oneshot};

use crate::kind::StoreKind;

/// One pass over the stores, which removes all tenants that are erased by now.
#[derive(Debug, Clone)]
pub struct ErasureRound {
    /// A thread with a low priority that nothing else waits for.
    pub thread: Arc<Background>,
    /// The ids that were erased since the last round. Some may have a successor.
    pub tenants: Arc<BTreeSet<String>>,
}

/// Why a store may still have data of an erased tenant.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", kind.path())]
pub struct ErasureError {
    pub kind: StoreKind,
    pub cause: io::Error,
}

/// The queue from which the task that owns a store receives requests to erase tenants.
#[derive(Debug)]
pub struct ErasureOrders(mpsc::Receiver<ErasureOrder>);

/// A request to remove the erased tenants from one store. Its owner reports the result with `finish`.
#[derive(Debug)]
pub struct ErasureOrder {
    pub round: ErasureRound,
    reply: oneshot::Sender<io::Result<()>>,
}

pub(crate) type Eraser = Arc<dyn Fn(ErasureRound) -> LocalBoxFuture<'static, io::Result<()>> + Send + Sync>;

impl ErasureRound {
    /// Runs a job that blocks on the thread of the round.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.thread.run(job).await.map_err(|_| io::Error::other("the thread that erases has panicked"))?
    }
}

impl ErasureOrders {
    pub(crate) fn new() -> (Self, Eraser) {
        let (sender, receiver) = mpsc::channel(1);
        let eraser: Eraser = Arc::new(move |round| {
            let sender = sender.clone();
            Box::pin(async move {
                let (reply, result) = oneshot::channel();
                sender.send(ErasureOrder { round, reply }).await.map_err(|_| not_open())?;
                result.await.map_err(|_| not_open())?
            })
        });
        (Self(receiver), eraser)
    }

    /// Waits for the next order. No order is lost if the future is dropped.
    pub async fn next(&mut self) -> ErasureOrder {
        match self.0.recv().await {
            Some(order) => order,
            None => std::future::pending().await,
        }
    }
}

impl ErasureOrder {
    pub fn finish(self, result: Result<(), impl Into<Box<dyn Error + Send + Sync>>>) {
        // The node may be stopping.
        drop(self.reply.send(result.map_err(io::Error::other)));
    }
}

pub(crate) fn not_open() -> io::Error {
    io::Error::other("it is not open, because the node is starting or stopping")
}
