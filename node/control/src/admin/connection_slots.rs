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

/// The slots for connections.
#[derive(Debug)]
pub(super) struct ConnectionSlots {
    connections_max: usize,
    per_address_max: usize,
    seats: RefCell<SlotTable>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct SlotTable {
    /// The slots in use, by connection number. Numbers only increase.
    taken: BTreeMap<u64, SlotEntry>,
    next: u64,
}

#[derive(Debug)]
struct SlotEntry {
    address: IpAddr,
    /// The order in which connections began to wait for a complete request head; `None` while a request
    /// is processed.
    waiting: Option<u64>,
    gone: Rc<Notify>,
}

/// The slot of a connection, which is released when this is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    places: Rc<ConnectionSlots>,
    number: u64,
    gone: Rc<Notify>,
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
        Rc::new(Self { connections_max, per_address_max, seats: RefCell::default(), freed: Notify::new() })
    }

    /// Acquires a slot for a connection from `address`. Waits while all connections are processing
    /// requests.
    pub(super) async fn take(self: &Rc<Self>, address: IpAddr) -> SlotOutcome {
        loop {
            let freed = self.freed.notified();
            let (own, all) = self.seats.borrow().counts(address);
            let limit = if own >= self.per_address_max { Some(address) } else { None };
            if limit.is_none() && all < self.connections_max {
                return SlotOutcome::Free(self.seat(address));
            }
            if self.seats.borrow_mut().dismiss(limit) {
                return SlotOutcome::Instead(self.seat(address));
            }
            if limit.is_some() {
                return SlotOutcome::Refused;
            }
            freed.await;
        }
    }

    fn seat(self: &Rc<Self>, address: IpAddr) -> ConnectionSlot {
        let mut seats = self.seats.borrow_mut();
        let number = seats.turn();
        let gone = Rc::new(Notify::new());
        let seat = SlotEntry { address, waiting: Some(number), gone: Rc::clone(&gone) };
        seats.taken.insert(number, seat);
        ConnectionSlot { places: Rc::clone(self), number, gone }
    }
}

impl SlotTable {
    fn turn(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Returns the number of connections from `address`, and of all connections.
    fn counts(&self, address: IpAddr) -> (usize, usize) {
        (self.taken.values().filter(|seat| seat.address == address).count(), self.taken.len())
    }

    /// Closes the connection that has been idle longest, of those from `address` if there is one.
    /// Returns whether any was idle.
    fn dismiss(&mut self, address: Option<IpAddr>) -> bool {
        let waiting = self.taken.iter().filter(|(_, seat)| address.is_none_or(|from| from == seat.address));
        let longest = waiting.filter_map(|(number, seat)| Some((seat.waiting?, *number))).min();
        let seat = longest.and_then(|(_, number)| self.taken.remove(&number));
        seat.inspect(|seat| seat.gone.notify_one()).is_some()
    }

    fn set_waiting(&mut self, number: u64, waits: bool) {
        let turn = waits.then(|| self.turn());
        if let Some(seat) = self.taken.get_mut(&number) {
            seat.waiting = turn;
        }
    }
}

impl ConnectionSlot {
    /// Completes when the connection must be closed to make room.
    pub(super) async fn evicted(&self) {
        self.gone.notified().await;
    }

    /// Records that a complete request head has arrived. The connection is not closed until the result
    /// is dropped.
    pub(super) fn begin_request(self: &Rc<Self>) -> RequestGuard {
        self.places.seats.borrow_mut().set_waiting(self.number, false);
        RequestGuard(Rc::clone(self))
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.places.seats.borrow_mut().taken.remove(&self.number);
        self.places.freed.notify_one();
    }
}

/// Keeps a connection open while its request is processed.
#[derive(Debug)]
pub(super) struct RequestGuard(Rc<ConnectionSlot>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.places.seats.borrow_mut().set_waiting(self.0.number, true);
        // A new connection may be waiting for an idle one that it can replace.
        self.0.places.freed.notify_one();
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

    fn take(places: &Rc<ConnectionSlots>, address: IpAddr) -> Rc<ConnectionSlot> {
        match now(places.take(address)) {
            Some(SlotOutcome::Free(place) | SlotOutcome::Instead(place)) => Rc::new(place),
            other => panic!("{other:?}"),
        }
    }

    fn is_gone(place: &ConnectionSlot) -> bool {
        now(place.evicted()).is_some()
    }

    #[test]
    fn longest_idle_connection_is_closed_and_busy_one_is_not() {
        let places = ConnectionSlots::new(3, 3);
        let first = take(&places, HOST);
        let second = take(&places, HOST);
        let third = take(&places, OTHER);
        let answering = first.begin_request();
        let _fourth = take(&places, OTHER);
        assert!(is_gone(&second) && !is_gone(&first) && !is_gone(&third));
        drop(answering);
        let _fifth = take(&places, OTHER);
        assert!(is_gone(&third) && !is_gone(&first), "it has been idle only since its response");
    }

    #[test]
    fn address_over_its_limit_replaces_only_its_own_connections() {
        let places = ConnectionSlots::new(10, 2);
        let other = take(&places, OTHER);
        let first = take(&places, HOST);
        let second = take(&places, HOST);
        let third = take(&places, HOST);
        assert!(is_gone(&first) && !is_gone(&other));
        let _answered = (second.begin_request(), third.begin_request());
        assert!(matches!(now(places.take(HOST)), Some(SlotOutcome::Refused)));
        assert!(matches!(now(places.take(OTHER)), Some(SlotOutcome::Free(_))));
    }

    #[test]
    fn new_connection_waits_while_all_others_are_busy() {
        let places = ConnectionSlots::new(1, 1);
        let place = take(&places, HOST);
        let answering = place.begin_request();
        let mut waiting = pin!(places.take(OTHER));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut cx).is_pending());
        drop((answering, place));
        assert!(waiting.as_mut().poll(&mut cx).is_ready());
    }
}
