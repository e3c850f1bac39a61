//! A semaphore for the tasks of one thread, at which tenants take [turns](Turns).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use graticule_node_atomics::Moment;
use graticule_node_base::shares::{Lane, ShareLimits};
use graticule_node_base::turns::Turns;

#[derive(Debug)]
pub struct TurnQueue<T>(RefCell<State<T>>);

#[derive(Debug)]
struct State<T> {
    /// Its jobs are the numbers of tickets. All are due at once, so it needs no clock.
    turns: Turns<T, u64>,
    /// The tickets without a permit.
    waiting: BTreeMap<u64, Waker>,
    tickets_issued: u64,
}

/// A place in the queue, and later a permit. Dropping it gives up either.
#[derive(Debug)]
pub struct Turn<'q, T: Ord + Clone> {
    queue: &'q TurnQueue<T>,
    lane: Lane<T>,
    ticket: u64,
}

impl<T: Ord + Clone> TurnQueue<T> {
    pub fn new(limits: ShareLimits) -> Self {
        Self(RefCell::new(State { turns: Turns::new(limits), waiting: BTreeMap::new(), tickets_issued: 0 }))
    }

    /// Waits for a permit.
    pub async fn turn(&self, lane: Lane<T>) -> Turn<'_, T> {
        let ticket = self.0.borrow_mut().enter(&lane);
        let turn = Turn { queue: self, lane, ticket };
        poll_fn(|cx| {
            self.0.borrow_mut().waiting.get_mut(&ticket).map_or(Poll::Ready(()), |waker| {
                waker.clone_from(cx.waker());
                Poll::Pending
            })
        })
        .await;
        turn
    }
}

impl<T: Ord + Clone> State<T> {
    fn enter(&mut self, lane: &Lane<T>) -> u64 {
        self.tickets_issued += 1;
        self.waiting.insert(self.tickets_issued, Waker::noop().clone());
        self.turns.push(lane, Moment::default(), self.tickets_issued);
        self.grant();
        self.tickets_issued
    }

    fn grant(&mut self) {
        while let Some((_, ticket)) = self.turns.pop(Moment::default()) {
            if let Some(waker) = self.waiting.remove(&ticket) {
                waker.wake();
            }
        }
    }
}

impl<T: Ord + Clone> Drop for Turn<'_, T> {
    fn drop(&mut self) {
        let mut state = self.queue.0.borrow_mut();
        if state.waiting.remove(&self.ticket).is_some() {
            state.turns.remove(&self.lane, Moment::default(), self.ticket);
        } else {
            state.turns.finish(&self.lane);
            state.grant();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn lane(tenant: &str) -> Lane<&str> {
        Lane::of(tenant)
    }

    #[test]
    fn tenant_passes_the_backlog_of_another() {
        let queue = TurnQueue::new(ShareLimits { permits: 8, reserved: 4 });
        let mut backlog: Vec<_> = (0..100).map(|_| Box::pin(queue.turn(lane("stuck")))).collect();
        let held: Vec<_> = backlog.iter_mut().filter_map(FutureExt::now_or_never).collect();
        assert_eq!(held.len(), 2);
        assert!(queue.turn(lane("other")).now_or_never().is_some());
    }

    #[test]
    fn waiter_that_gives_up_before_or_after_its_turn_keeps_no_permit() {
        let queue = TurnQueue::new(ShareLimits { permits: 1, reserved: 0 });
        let held = queue.turn(lane("a")).now_or_never().unwrap();
        let mut waiters = ["b", "c", "d"].map(|tenant| Box::pin(queue.turn(lane(tenant))));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        let [early, late, patient] = waiters;
        drop(early);
        drop(held);
        drop(late);
        assert!(patient.now_or_never().is_some());
    }
}
