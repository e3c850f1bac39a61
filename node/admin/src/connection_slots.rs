//! Chooses the connection that is closed to make room for a new one when too many are open.
//!
//! It is the one that has been idle longest. Otherwise, one host that only opens connections could keep
//! health probes out.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use tokio::sync::Notify;

#[derive(Debug)]
pub(super) struct ConnectionSlots {
    connections_max: usize,
    per_address_max: usize,
    table: RefCell<SlotTable>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct SlotTable {
    /// The slots in use, by connection number. Numbers only increase.
    occupied: BTreeMap<u64, SlotEntry>,
    next: u64,
}

#[derive(Debug)]
struct SlotEntry {
    address: IpAddr,
    /// The order in which connections began to wait for a complete request head; `None` while a request
    /// is processed.
    waiting: Option<u64>,
    eviction: Rc<Notify>,
}

/// The slot of a connection, which is released when this is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    slots: Rc<ConnectionSlots>,
    number: u64,
    eviction: Rc<Notify>,
}

/// The result of acquiring a slot for a new connection.
#[derive(Debug)]
pub(super) enum SlotOutcome {
    /// A slot was free.
    Free(ConnectionSlot),
    /// Another connection was closed to free the slot.
    Instead(ConnectionSlot),
    /// The address has the maximum number of connections, and all of them are processing requests.
    Refused,
}

impl ConnectionSlots {
    pub(super) fn new(connections_max: usize, per_address_max: usize) -> Rc<Self> {
        Rc::new(Self { connections_max, per_address_max, table: RefCell::default(), freed: Notify::new() })
    }

    /// Acquires a slot for a connection from `address`. Waits while all connections are processing
    /// requests.
    pub(super) async fn take(self: &Rc<Self>, address: IpAddr) -> SlotOutcome {
        loop {
            let freed = self.freed.notified();
            let (own, all) = self.table.borrow().counts(address);
            let limit = if own >= self.per_address_max { Some(address) } else { None };
            if limit.is_none() && all < self.connections_max {
                return SlotOutcome::Free(self.slot_entry(address));
            }
            if self.table.borrow_mut().evict(limit) {
                return SlotOutcome::Instead(self.slot_entry(address));
            }
            if limit.is_some() {
                return SlotOutcome::Refused;
            }
            freed.await;
        }
    }

    fn slot_entry(self: &Rc<Self>, address: IpAddr) -> ConnectionSlot {
        let mut table = self.table.borrow_mut();
        let number = table.turn();
        let eviction = Rc::new(Notify::new());
        let slot_entry = SlotEntry { address, waiting: Some(number), eviction: Rc::clone(&eviction) };
        table.occupied.insert(number, slot_entry);
        ConnectionSlot { slots: Rc::clone(self), number, eviction }
    }
}

impl SlotTable {
    fn turn(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Returns the number of connections from `address`, and of all connections.
    fn counts(&self, address: IpAddr) -> (usize, usize) {
        (
            self.occupied.values().filter(|slot_entry| slot_entry.address == address).count(),
            self.occupied.len(),
        )
    }

    /// Closes the connection that has been idle longest, of those from `address` if there is one.
    /// Returns whether any was idle.
    fn evict(&mut self, address: Option<IpAddr>) -> bool {
        let waiting = self
            .occupied
            .iter()
            .filter(|(_, slot_entry)| address.is_none_or(|from| from == slot_entry.address));
        let longest = waiting.filter_map(|(number, slot_entry)| Some((slot_entry.waiting?, *number))).min();
        let slot_entry = longest.and_then(|(_, number)| self.occupied.remove(&number));
        slot_entry.inspect(|slot_entry| slot_entry.eviction.notify_one()).is_some()
    }

    fn set_waiting(&mut self, number: u64, waits: bool) {
        let turn = waits.then(|| self.turn());
        if let Some(slot_entry) = self.occupied.get_mut(&number) {
            slot_entry.waiting = turn;
        }
    }
}

impl ConnectionSlot {
    /// Completes when the connection must be closed to make room.
    pub(super) async fn evicted(&self) {
        self.eviction.notified().await;
    }

    /// Records that a complete request head has arrived. The connection is not closed until the result
    /// is dropped.
    pub(super) fn begin_request(self: &Rc<Self>) -> RequestGuard {
        self.slots.table.borrow_mut().set_waiting(self.number, false);
        RequestGuard(Rc::clone(self))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.table.borrow_mut().occupied.remove(&self.number);
        self.slots.freed.notify_one();
    }
}

/// Keeps a connection open while its request is processed.
#[derive(Debug)]
pub(super) struct RequestGuard(Rc<ConnectionSlot>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.slots.table.borrow_mut().set_waiting(self.0.number, true);
        // A new connection may be waiting for an idle one that it can replace.
        self.0.slots.freed.notify_one();
    }
}

/// A response body that keeps its connection open until it is dropped.
pub(super) struct GuardedBody<B> {
    body: B,
    _answering: RequestGuard,
}

impl<B> GuardedBody<B> {
    pub(super) fn new(body: B, answering: RequestGuard) -> Self {
        Self { body, _answering: answering }
    }
}

impl<B: Body + Unpin> Body for GuardedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::Waker;

    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    /// Polls a future once and returns its output if it is ready.
    fn now<F: Future>(future: F) -> Option<F::Output> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    fn take(slots: &Rc<ConnectionSlots>, address: IpAddr) -> Rc<ConnectionSlot> {
        match now(slots.take(address)) {
            Some(SlotOutcome::Free(slot) | SlotOutcome::Instead(slot)) => Rc::new(slot),
            other => panic!("{other:?}"),
        }
    }

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        now(slot.evicted()).is_some()
    }

    #[test]
    fn longest_idle_connection_is_closed_and_busy_one_is_not() {
        let slots = ConnectionSlots::new(3, 3);
        let first = take(&slots, HOST);
        let second = take(&slots, HOST);
        let third = take(&slots, OTHER);
        let answering = first.begin_request();
        let _fourth = take(&slots, OTHER);
        assert!(is_evicted(&second) && !is_evicted(&first) && !is_evicted(&third));
        drop(answering);
        let _fifth = take(&slots, OTHER);
        assert!(is_evicted(&third) && !is_evicted(&first), "it has been idle only since its response");
    }

    #[test]
    fn address_over_its_limit_replaces_only_its_own_connections() {
        let slots = ConnectionSlots::new(10, 2);
        let other = take(&slots, OTHER);
        let first = take(&slots, HOST);
        let second = take(&slots, HOST);
        let third = take(&slots, HOST);
        assert!(is_evicted(&first) && !is_evicted(&other));
        let _answered = (second.begin_request(), third.begin_request());
        assert!(matches!(now(slots.take(HOST)), Some(SlotOutcome::Refused)));
        assert!(matches!(now(slots.take(OTHER)), Some(SlotOutcome::Free(_))));
    }

    #[test]
    fn new_connection_waits_while_all_others_are_busy() {
        let slots = ConnectionSlots::new(1, 1);
        let slot = take(&slots, HOST);
        let answering = slot.begin_request();
        let mut waiting = pin!(slots.take(OTHER));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut cx).is_pending());
        drop((answering, slot));
        assert!(waiting.as_mut().poll(&mut cx).is_ready());
    }
}
