//! Exchanges [`Credit`] with the peer, on one unidirectional stream in each direction.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::BodyError;
use graticule_node_mesh::framing::{Credit, StreamKind};
use quinn::{Connection, StreamId, VarInt};
use tokio::sync::Notify;

use super::written;
use crate::tunnel::gauges::PathGauges;
use crate::tunnel::kind;

/// The credit of the long bodies in one tunnel, in both directions.
#[derive(Debug)]
pub(in crate::tunnel) struct Credits {
    connection: Connection,
    gauges: Arc<PathGauges>,
    /// What the peer has granted, by stream.
    received: RefCell<BTreeMap<u64, Rc<Grant>>>,
    /// The limits that the peer has yet to be sent, by stream.
    unsent: RefCell<BTreeMap<u64, u64>>,
    has_unsent: Notify,
    is_closed: Cell<bool>,
}

#[derive(Debug)]
struct Grant {
    limit: Cell<u64>,
    raised: Notify,
}

/// Receives the credit for one stream until this is dropped.
#[derive(Debug)]
pub(in crate::tunnel) struct StreamCredit {
    credits: Rc<Credits>,
    stream: u64,
    grant: Rc<Grant>,
}

impl Credits {
    pub(super) fn new(connection: Connection, gauges: Arc<PathGauges>) -> Self {
        Self {
            connection,
            gauges,
            received: RefCell::default(),
            unsent: RefCell::default(),
            has_unsent: Notify::new(),
            is_closed: Cell::new(false),
        }
    }

    /// Begins to receive the credit for a stream that this node writes, and that has `limit` so far.
    pub(in crate::tunnel) fn expect(self: &Rc<Self>, stream: StreamId, limit: u64) -> StreamCredit {
        let stream = u64::from(stream);
        let grant = Rc::new(Grant { limit: Cell::new(limit), raised: Notify::new() });
        self.received.borrow_mut().insert(stream, Rc::clone(&grant));
        StreamCredit { credits: Rc::clone(self), stream, grant }
    }

    /// Allows the peer to write `stream` up to `limit`.
    pub(in crate::tunnel) fn grant(&self, stream: StreamId, limit: u64) {
        self.unsent.borrow_mut().insert(stream.into(), limit);
        self.has_unsent.notify_one();
    }

    /// Drops the credit for a stream that is no longer read, unless it has been sent.
    pub(in crate::tunnel) fn forget(&self, stream: StreamId) {
        self.unsent.borrow_mut().remove(&stream.into());
    }

    /// Returns the current round trip.
    pub(in crate::tunnel) fn rtt(&self) -> Duration {
        self.connection.rtt()
    }

    /// Sends and receives credit until that fails, and then closes the connection: its long bodies would stall.
    pub(super) async fn exchange(&self) {
        let ended = tokio::select! {
            biased;
            ended = self.receive() => ended,
            ended = self.send() => ended,
        };
        if let (Err(error), None) = (ended, self.connection.close_reason()) {
            tracing::warn!(%error, "cannot exchange credit with a peer; closing the tunnel");
            self.connection.close(CREDIT_FAILED, b"a stream of credit is invalid or has ended");
        }
    }

    /// Ends all waits, now and in the future.
    pub(super) fn close(&self) {
        self.is_closed.set(true);
        for grant in self.received.borrow().values() {
            grant.raised.notify_one();
        }
    }

    async fn receive(&self) -> Result<(), BodyError> {
        let mut stream = self.connection.accept_uni().await?;
        let kind = kind(&mut stream).await?;
        if kind != StreamKind::Credit {
            return Err(format!("unexpected kind {kind:?} of a unidirectional stream").into());
        }
        let mut bytes = [0; Credit::BYTES];
        loop {
            stream.read_exact(&mut bytes).await?;
            self.gauges.received();
            let credit = Credit::decode(bytes);
            // Other streams have ended in the meantime.
            if let Some(grant) = self.received.borrow().get(&credit.stream) {
                grant.limit.set(grant.limit.get().max(credit.limit));
                grant.raised.notify_one();
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn send(&self) -> Result<(), BodyError> {
        self.has_unsent.notified().await;
        let mut stream = self.connection.open_uni().await?;
        stream.set_priority(PRIORITY)?;
        let mut buffer = StreamKind::Credit.preface().to_vec();
        loop {
            buffer.extend(
                self.unsent.take().into_iter().flat_map(|(stream, limit)| Credit { stream, limit }.encode()),
            );
            written(&self.connection, true, stream.write_all(&buffer)).await?;
            self.gauges.written(buffer.len());
            buffer.clear();
            self.has_unsent.notified().await;
        }
    }
}

impl StreamCredit {
    /// Returns how far the body may be written.
    pub(in crate::tunnel) fn limit(&self) -> u64 {
        if self.credits.is_closed.get() { u64::MAX } else { self.grant.limit.get() }
    }

    /// Waits until the body may be written beyond `offset`.
    pub(in crate::tunnel) async fn beyond(&self, offset: u64) {
        let _waiting = Waiting::new(&self.credits.gauges);
        while self.limit() <= offset {
            self.grant.raised.notified().await;
        }
    }
}

impl Drop for StreamCredit {
    fn drop(&mut self) {
        self.credits.received.borrow_mut().remove(&self.stream);
    }
}

/// Counts a stream that waits for credit.
struct Waiting<'a>(&'a PathGauges);

impl<'a> Waiting<'a> {
    fn new(gauges: &'a PathGauges) -> Self {
        gauges.count_without_credit(true);
        Self(gauges)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.count_without_credit(false);
    }
}

/// Credit is sent before heads and bodies, which have a priority of at most 0.
const PRIORITY: i32 = 1;
/// The close code for a peer that has broken a stream of credit.
const CREDIT_FAILED: VarInt = VarInt::from_u32(0x109);
