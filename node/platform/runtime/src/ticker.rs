//! Cheap timeouts: one coarse clock for the tasks of one runtime.
//!
//! Each timer of the runtime must be registered and removed, which is too expensive for timeouts that
//! are set for every request and almost never expire. Here, setting a deadline writes one number, and
//! the clock checks all of them ten times a second.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::ops::Add;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::task;

/// A coarse clock. Clones share the same clock. It runs only while there are alarms.
#[derive(Debug, Clone)]
pub struct Ticker(Rc<State>);

#[derive(Debug)]
struct State {
    tick: Duration,
    now: Cell<u32>,
    running: Cell<bool>,
    slots: RefCell<Slots>,
}

#[derive(Debug, Default)]
struct Slots {
    slots: Vec<Slot>,
    free: Vec<usize>,
}

#[derive(Debug)]
struct Slot {
    deadline: u32,
    due: bool,
    waker: Option<Waker>,
}

/// A duration in ticks of the clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticks(u32);

/// An instant of the clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(u32);

/// The deadline of one task, which is initially not set.
#[derive(Debug)]
pub struct Alarm {
    clock: Rc<State>,
    at: usize,
}

impl Ticks {
    /// A duration of at least one tick and less than two.
    pub const ONE: Self = Self(2);

    /// Returns a duration that is at least `span`, and less than two ticks longer.
    pub fn at_least(span: Duration) -> Self {
        let ticks = span.as_millis().div_ceil(TICK.as_millis()) + 1;
        Self(u32::try_from(ticks).unwrap_or(NEVER))
    }
}

impl Add<Ticks> for Tick {
    type Output = Self;

    fn add(self, span: Ticks) -> Self {
        Self(self.0.saturating_add(span.0))
    }
}

impl Ticker {
    /// Creates a clock with ticks of this length.
    pub fn new(tick: Duration) -> Self {
        let now = Cell::default();
        let running = Cell::default();
        let slots = RefCell::default();
        Self(Rc::new(State { tick, now, running, slots }))
    }

    /// Returns the current instant.
    pub fn now(&self) -> Tick {
        Tick(self.0.now.get())
    }

    /// Creates an alarm for the current task.
    pub fn alarm(&self) -> Alarm {
        if !self.0.running.replace(true) {
            task::spawn_detached("ticker", Rc::clone(&self.0).run());
        }
        let mut slots = self.0.slots.borrow_mut();
        let slot = Slot { deadline: NEVER, due: false, waker: None };
        let at = slots.free.pop().unwrap_or(slots.slots.len());
        match slots.slots.get_mut(at) {
            Some(free) => *free = slot,
            None => slots.slots.push(slot),
        }
        Alarm { clock: Rc::clone(&self.0), at }
    }
}

impl Default for Ticker {
    /// Creates a clock with the ticks that [`Ticks::at_least`] assumes.
    fn default() -> Self {
        Self::new(TICK)
    }
}

impl State {
    /// Ticks until there are no alarms left.
    async fn run(self: Rc<Self>) {
        let mut ticks = tokio::time::interval(self.tick);
        while self.slots.borrow().is_used() {
            ticks.tick().await;
            self.tick();
        }
        self.running.set(false);
    }

    fn tick(&self) {
        let now = self.now.get().saturating_add(1);
        self.now.set(now);
        for slot in self.slots.borrow_mut().slots.iter_mut().filter(|slot| slot.deadline <= now) {
            (slot.deadline, slot.due) = (NEVER, true);
            // Wakes by reference, because dropping the waker here could drop the task and its alarm.
            slot.waker.iter().for_each(Waker::wake_by_ref);
        }
    }
}

impl Slots {
    fn is_used(&self) -> bool {
        self.free.len() < self.slots.len()
    }
}

impl Alarm {
    /// Sets the deadline to `span` from now, replacing an earlier one.
    pub fn set(&self, span: Ticks) {
        self.change(self.clock.now.get().saturating_add(span.0));
    }

    /// Sets the deadline, replacing an earlier one. If it has passed, the alarm is due at the next tick.
    pub fn set_at(&self, deadline: Tick) {
        self.change(deadline.0);
    }

    /// Returns the current instant of the alarm's clock.
    #[inline]
    pub fn now(&self) -> Tick {
        Tick(self.clock.now.get())
    }

    /// Removes the deadline.
    pub fn clear(&self) {
        self.change(NEVER);
    }

    /// Waits for the deadline. Only one task may wait at a time.
    pub async fn due(&self) {
        poll_fn(|cx| self.poll_due(cx)).await;
    }

    /// Returns whether the deadline has passed. If not, the task is woken when it does.
    pub fn poll_due(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut slots = self.clock.slots.borrow_mut();
        let slot = &mut slots.slots[self.at];
        if std::mem::take(&mut slot.due) {
            return Poll::Ready(());
        }
        if !slot.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            let old = slot.waker.replace(cx.waker().clone());
            drop(slots);
            drop(old);
        }
        Poll::Pending
    }

    /// Returns the seconds that the clock has counted, for computing rates.
    pub fn second(&self) -> u32 {
        self.clock.now.get() / TICKS_PER_SECOND
    }

    fn change(&self, deadline: u32) {
        let slot = &mut self.clock.slots.borrow_mut().slots[self.at];
        (slot.deadline, slot.due) = (deadline, false);
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        let mut slots = self.clock.slots.borrow_mut();
        let waker = slots.slots[self.at].waker.take();
        slots.slots[self.at].deadline = NEVER;
        slots.free.push(self.at);
        drop(slots);
        drop(waker);
    }
}

/// The resolution of the default clock.
const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_SECOND: u32 = 10;
const NEVER: u32 = u32::MAX;

#[cfg(test)]
mod tests;
